//! Paginates the audit trail. The newest records are polled. Older ones are filtered by the managers and fetched when the user
//! reaches them.

use super::EventsPageState;
use crate::data::api;
use crate::data::store::{AppStore, RemoteData};
use crate::pure::activity_log::{ActivityLogFilter, ActivityLogTab};
use crate::pure::{clock, route};
use krakend_api::{AuditList, AuditRecord};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// The part of the audit trail that has been loaded.
#[derive(Clone, Copy)]
pub struct LoadedAuditTrail {
    pub newest: RwSignal<RemoteData<AuditList>>,
    /// The older records that match the filter, appended to a copy of `newest` from when the first of them were fetched.
    pub older: RwSignal<Option<AuditList>>,
}

impl LoadedAuditTrail {
    /// Returns all loaded records, newest first.
    pub fn records(&self) -> Vec<AuditRecord> {
        let newest = |a: &RemoteData<AuditList>| a.value.as_ref().map(|a| a.records.clone());
        let mut all = self.newest.with(newest).unwrap_or_default();
        let last = all.last().map_or(0, |r| r.index);
        self.older.with(|o| {
            let older = o.iter().flat_map(|o| &o.records);
            all.extend(older.filter(|r| r.index < last).cloned());
        });
        all
    }

    /// Returns the log index below which records have not been loaded yet, or `None` if there are no more.
    pub fn next_cursor(&self) -> Option<u64> {
        let cursor = |list: &AuditList| list.next_cursor.as_ref()?.parse().ok();
        match self.older.with(|o| o.as_ref().map(cursor)) {
            Some(next_cursor) => next_cursor,
            None => self.newest.with(|a| a.value.as_ref().and_then(cursor)),
        }
    }

    fn append_page(&self, more: AuditList) {
        let newest = || self.newest.with_untracked(|a| a.value.clone());
        self.older.update(|older| {
            if let Some(mut loaded) = older.take().or_else(newest) {
                loaded.records.extend(more.records);
                loaded.next_cursor = more.next_cursor;
                *older = Some(loaded);
            }
        });
    }
}

/// Fetches the next page whenever the visible rows reach the end of the loaded records.
pub fn load_more_on_demand(store: AppStore, page: EventsPageState) {
    let requested_url = StoredValue::new(String::new());
    // The older records were filtered by the server, so discard them when the filter changes.
    Effect::new(move |_| {
        page.filter.with(|_| ());
        requested_url.update_value(String::clear);
        page.trail.older.set(None);
    });
    Effect::new(move |_| {
        let Some(cursor) = page.trail.next_cursor() else {
            return;
        };
        let last = page.row_limit.get() - 1;
        let last_visible_index = page.rows.with(|r| r.get(last).map_or(0, |r| r.index));
        let path = page.filter.with(|f| page_url(f, cursor));
        if last_visible_index > cursor
            || path.is_empty()
            || requested_url.with_value(|a| *a == path)
        {
            return;
        }
        requested_url.update_value(|a| a.clone_from(&path));
        spawn_local(async move {
            let response = api::get::<AuditList>(&path).await;
            // The filter may have changed, or the user may have left the page, during the request.
            if requested_url.try_update_value(|a| *a == path) != Some(true) {
                return;
            }
            match response {
                Ok(more) => page.trail.append_page(more),
                Err(failure) => {
                    requested_url.update_value(String::clear);
                    store.show_toast(failure.message(), true);
                }
            }
        });
    });
}

/// Returns the URL of the matching records below a log index. It is empty if the filter needs no older records.
fn page_url(filter: &ActivityLogFilter, below: u64) -> String {
    if filter.tab == ActivityLogTab::Events
        || (filter.tab == ActivityLogTab::All && filter.kind.is_some())
    {
        return String::new();
    }
    let since = filter.since_ms.map(clock::rfc3339).unwrap_or_default();
    route::build_url(
        "/v1/audit",
        &[
            ("trail", filter.tab.trails()),
            ("q", &filter.text),
            ("actor", filter.actor.as_deref().unwrap_or_default()),
            ("from", &since),
            ("cursor", &below.to_string()),
            ("limit", "500"),
            ("consistency", "stale"),
        ],
    )
}
