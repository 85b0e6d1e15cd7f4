//! The audit trail: the newest records follow the group, older ones are searched by the managers and read as the reader comes to them.

use super::View;
use crate::data::api;
use crate::data::store::{Remote, Store};
use crate::pure::trail::{Filter, Tab};
use crate::pure::{clock, route};
use krakend_api::{AuditList, AuditRecord};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// What was read of it.
#[derive(Clone, Copy)]
pub struct Trail {
    pub newest: RwSignal<Remote<AuditList>>,
    /// Older ones that fit the filter, behind what was the newest when they were read.
    pub older: RwSignal<Option<AuditList>>,
}

impl Trail {
    /// All of it, newest first.
    pub fn records(&self) -> Vec<AuditRecord> {
        let newest = |a: &Remote<AuditList>| a.value.as_ref().map(|a| a.records.clone());
        let mut all = self.newest.with(newest).unwrap_or_default();
        let last = all.last().map_or(0, |r| r.index);
        self.older.with(|o| {
            let older = o.iter().flat_map(|o| &o.records);
            all.extend(older.filter(|r| r.index < last).cloned());
        });
        all
    }

    /// Index below which there are records that were not read.
    pub fn rest(&self) -> Option<u64> {
        let cursor = |list: &AuditList| list.next_cursor.as_ref()?.parse().ok();
        match self.older.with(|o| o.as_ref().map(cursor)) {
            Some(rest) => rest,
            None => self.newest.with(|a| a.value.as_ref().and_then(cursor)),
        }
    }

    fn add(&self, more: AuditList) {
        let newest = || self.newest.with_untracked(|a| a.value.clone());
        self.older.update(|older| {
            if let Some(mut known) = older.take().or_else(newest) {
                known.records.extend(more.records);
                known.next_cursor = more.next_cursor;
                *older = Some(known);
            }
        });
    }
}

/// Reads on whenever the rows that are shown reach the end of what was read.
pub fn read_on(store: Store, page: View) {
    let asked = StoredValue::new(String::new());
    // Another filter finds others among those that were not read.
    Effect::new(move |_| {
        page.filter.with(|_| ());
        asked.update_value(String::clear);
        page.trail.older.set(None);
    });
    Effect::new(move |_| {
        let Some(rest) = page.trail.rest() else {
            return;
        };
        let last = page.shown.get() - 1;
        let reaches = page.rows.with(|r| r.get(last).map_or(0, |r| r.index));
        let path = page.filter.with(|f| address(f, rest));
        if reaches > rest || path.is_empty() || asked.with_value(|a| *a == path) {
            return;
        }
        asked.update_value(|a| a.clone_from(&path));
        spawn_local(async move {
            let answer = api::get::<AuditList>(&path).await;
            // Another filter may hold by now, or another page.
            if asked.try_update_value(|a| *a == path) != Some(true) {
                return;
            }
            match answer {
                Ok(more) => page.trail.add(more),
                Err(failure) => {
                    asked.update_value(String::clear);
                    store.say(failure.text(), true);
                }
            }
        });
    });
}

/// Of the records below an index that fit; empty where the filter wants none.
fn address(filter: &Filter, below: u64) -> String {
    if filter.tab == Tab::Events || (filter.tab == Tab::All && filter.kind.is_some()) {
        return String::new();
    }
    let since = filter.since_ms.map(clock::rfc3339).unwrap_or_default();
    route::address(
        "/v1/audit",
        &[
            ("q", &filter.text),
            ("actor", filter.who.as_deref().unwrap_or_default()),
            ("from", &since),
            ("cursor", &below.to_string()),
            ("limit", "500"),
            ("consistency", "stale"),
        ],
    )
}
