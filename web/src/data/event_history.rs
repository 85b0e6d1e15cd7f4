//! Loads the events of past days, for pages that draw a history.

use std::cmp::Reverse;
use std::sync::Arc;

use krakend_api::{Event, EventList};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::api;
use super::store::{AppStore, RemoteData};
use crate::pure::clock;
use crate::pure::sort::SortExt;

const DAY_MS: i64 = 86_400_000;
/// The number of events per response, and the maximum number of requests for the initial load.
const PAGE_SIZE: usize = 1_000;
const MAX_PAGES: usize = 20;

/// Selects the events to retain.
type EventPredicate = Arc<dyn Fn(&Event) -> bool + Send + Sync>;

/// Returns the events of the last `days` that match `predicate`, newest first. Loads the whole history once, then only the newest
/// page on every refresh.
pub fn events(
    store: AppStore,
    days: i64,
    predicate: EventPredicate,
) -> RwSignal<RemoteData<EventList>> {
    let target = RwSignal::new(RemoteData::<EventList>::default());
    Effect::new(move |previous_run: Option<()>| {
        store.refresh_count.track();
        let since = store.now_ms() - days * DAY_MS;
        let pages = if previous_run.is_none() { MAX_PAGES } else { 1 };
        spawn_local(fetch_pages(target, Arc::clone(&predicate), since, pages));
    });
    target
}

/// Fetches up to `pages` pages of events, newest first, and merges those that match `predicate` into `target`.
async fn fetch_pages(
    target: RwSignal<RemoteData<EventList>>,
    predicate: EventPredicate,
    since: i64,
    pages: usize,
) {
    let mut cursor = String::new();
    for _ in 0..pages {
        let path = format!("/v1/events?history=true&limit={PAGE_SIZE}&consistency=stale{cursor}");
        let list = api::get::<EventList>(&path).await;
        // The component may have been unmounted during the request.
        let next = target.try_update(|target| match list {
            Ok(mut list) => {
                let last = list.events.last().and_then(|e| clock::parse(&e.time));
                let more = last.is_none_or(|at| at >= since);
                let next = list.next_cursor.take().filter(|_| more);
                list.events.retain(|e| predicate(e));
                target.failure = None;
                merge(target.value.get_or_insert_with(empty_list), list);
                next
            }
            Err(failure) => {
                target.failure = Some(failure);
                None
            }
        });
        match next.flatten() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return,
        }
    }
}

fn empty_list() -> EventList {
    EventList {
        events: Vec::new(),
        oldest_index: 0,
        next_cursor: None,
    }
}

/// Sorts and deduplicates the events, because responses may overlap and arrive in any order.
fn merge(all: &mut EventList, more: EventList) {
    all.events.extend(more.events);
    all.events.order_by_key(|e| Reverse((e.index, e.position)));
    all.events.dedup_by_key(|e| (e.index, e.position));
}
