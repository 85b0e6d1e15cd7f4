//! Events of past days, for pages that draw a history.

use std::cmp::Reverse;
use std::sync::Arc;

use krakend_api::{Event, EventList};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::api;
use super::store::{Remote, Store};
use crate::pure::clock;
use crate::pure::order::Ordered;

const DAY_MS: i64 = 86_400_000;
/// Events of one answer, and how many answers are asked for at most when the page opens.
const PAGE: usize = 1_000;
const MAX_PAGES: usize = 20;

/// Which events are kept.
type Wanted = Arc<dyn Fn(&Event) -> bool + Send + Sync>;

/// The `wanted` events of the last `days`, newest first: all of them once, then what is new with every beat.
pub fn events(store: Store, days: i64, wanted: Wanted) -> RwSignal<Remote<EventList>> {
    let into = RwSignal::new(Remote::<EventList>::default());
    Effect::new(move |before: Option<()>| {
        store.beat.track();
        let since = store.now_ms() - days * DAY_MS;
        let pages = if before.is_none() { MAX_PAGES } else { 1 };
        spawn_local(read(into, Arc::clone(&wanted), since, pages));
    });
    into
}

/// Newest first; only what is wanted is kept.
async fn read(into: RwSignal<Remote<EventList>>, wanted: Wanted, since: i64, pages: usize) {
    let mut cursor = String::new();
    for _ in 0..pages {
        let path = format!("/v1/events?history=true&limit={PAGE}&consistency=stale{cursor}");
        let list = api::get::<EventList>(&path).await;
        // The page may be gone by now.
        let next = into.try_update(|into| match list {
            Ok(mut list) => {
                let last = list.events.last().and_then(|e| clock::parse(&e.time));
                let more = last.is_none_or(|at| at >= since);
                let next = list.next_cursor.take().filter(|_| more);
                list.events.retain(|e| wanted(e));
                into.failure = None;
                merge(into.value.get_or_insert_with(none), list);
                next
            }
            Err(failure) => {
                into.failure = Some(failure);
                None
            }
        });
        match next.flatten() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return,
        }
    }
}

fn none() -> EventList {
    EventList {
        events: Vec::new(),
        oldest_index: 0,
        next_cursor: None,
    }
}

/// Answers may come in any order, and overlap.
fn merge(all: &mut EventList, more: EventList) {
    all.events.extend(more.events);
    all.events.order_by_key(|e| Reverse((e.index, e.position)));
    all.events.dedup_by_key(|e| (e.index, e.position));
}
