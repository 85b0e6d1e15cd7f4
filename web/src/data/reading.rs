//! How the store's signals are filled by requests.

use std::time::Duration;

use krakend_api::{
    EventList, FleetList, GroupStatus, License, ManagerList, NodeList, Statistics, VersionList,
};
use serde::de::DeserializeOwned;

use super::api::{self, Failure};
use super::model::{Newest, Remote};
use super::store::Store;
use super::{browser, choices};
use crate::pure::series::Now;
use crate::pure::{clock, event, route};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// Pages of a thousand nodes that are read.
const MAX_NODE_PAGES: usize = 20;
/// What could not be read at all is asked for again after this.
const RETRY: Duration = Duration::from_secs(2);

impl Store {
    /// Reads an address. Nothing where another fleet is shown when the answer comes: all is read again for that one.
    async fn get<T: DeserializeOwned>(self, path: &str) -> Option<Result<T, Failure>> {
        let fleet = self.fleet_name.get_untracked();
        let answer = api::get(path).await;
        (self.fleet_name.get_untracked() == fleet).then_some(answer)
    }

    /// Reads an address; `take` gets what came, unless it could not be read: that `into` is told.
    fn fetch<T, W>(self, into: RwSignal<Remote<T>>, path: String, take: impl FnOnce(W) + 'static)
    where
        T: Send + Sync + 'static,
        W: DeserializeOwned + 'static,
    {
        spawn_local(async move {
            match self.get(&path).await {
                Some(Ok(value)) => take(value),
                Some(Err(failure)) => self.failed(into, &failure),
                None => {}
            }
        });
    }

    /// All nodes of the fleet, page by page.
    pub(super) fn read_nodes(self) {
        spawn_local(async move {
            let fleet = self.fleet_name.get_untracked();
            let (mut all, mut cursor) = (Vec::new(), String::new());
            for _ in 0..MAX_NODE_PAGES {
                let pairs = [
                    ("fleet", fleet.as_str()),
                    ("consistency", "stale"),
                    ("cursor", &cursor),
                ];
                let path = route::address("/v1/nodes", &pairs);
                let list = match self.get::<NodeList>(&path).await {
                    Some(Ok(list)) => list,
                    Some(Err(failure)) => return self.failed(self.nodes, &failure),
                    None => return,
                };
                all.extend(list.nodes);
                match list.next_cursor {
                    Some(next) => cursor = next,
                    None => break,
                }
            }
            self.take_nodes(all);
        });
    }

    /// The newest version of the fleet, if there is one.
    pub(super) fn read_newest(self) {
        let fleet = route::encode(&self.fleet_name.get_untracked());
        let path = format!("/v1/fleets/{fleet}/versions?consistency=stale&limit=1");
        self.fetch(self.newest, path, move |list: VersionList| {
            let Some(version) = list.versions.into_iter().next() else {
                return self.newest.set(Remote::of(None));
            };
            let path = format!(
                "/v1/fleets/{fleet}/versions/{}?consistency=stale",
                version.number
            );
            self.fetch(self.newest, path, move |newest: Newest| {
                self.newest.set(Remote::of(Some(newest)));
            });
        });
    }

    pub(super) fn read_managers(self) {
        let path = "/v1/managers?consistency=stale".to_owned();
        self.fetch(self.managers, path, move |list: ManagerList| {
            self.managers.set(Remote::of(list.managers));
        });
    }

    pub(super) fn read_fleets(self) {
        let path = "/v1/fleets?consistency=stale".to_owned();
        self.fetch(self.fleet, path, move |list: FleetList| {
            let name = self.fleet_name.get_untracked();
            let shown = list.fleets.iter().find(|f| f.name == name).cloned();
            if self.fleets.with_untracked(|old| *old != list.fleets) {
                self.fleets.set(list.fleets);
            }
            self.fleet.set(Remote::of(shown));
        });
    }

    pub(super) fn read_status(self) {
        let path = "/v1/status?consistency=stale".to_owned();
        self.fetch(self.status, path, move |status: GroupStatus| {
            self.take_status(status);
        });
    }

    /// Reads the windows of the chosen range.
    pub fn read_statistics(self) {
        let fleet = self.fleet_name.get_untracked();
        let path = choices::statistics(&fleet, "", self.range_s.get_untracked());
        self.fetch(self.statistics, path, move |statistics: Statistics| {
            self.suit_range(&statistics);
            self.now.set(Now {
                requests_per_s: statistics.now_requests_per_s,
                errors_per_s: statistics.now_errors_per_s,
                latency: statistics.now_latency,
            });
            self.statistics.set(Remote::of(statistics));
        });
    }

    /// A group that has just begun is shown closely, unless the reader chose a range.
    fn suit_range(self, statistics: &Statistics) {
        let first = statistics
            .points
            .first()
            .and_then(|p| clock::parse(&p.start));
        let young = first.is_none_or(|first| self.now_ms() - first < 600_000);
        if young
            && self.statistics.with_untracked(|s| s.value.is_none())
            && browser::recall("range_s").is_none()
        {
            self.range_s.set(600);
        }
    }

    pub(super) fn read_events(self) {
        let path = "/v1/events?history=true&limit=200&consistency=stale".to_owned();
        self.fetch(self.events, path, move |list: EventList| {
            let shown = list.events.into_iter().filter(event::is_shown);
            self.events.set(Remote::of(shown.collect()));
        });
    }

    pub(super) fn read_license(self) {
        let path = "/v1/license?consistency=stale".to_owned();
        self.fetch(self.license, path, move |license: License| {
            self.license.set(Remote::of(license));
        });
    }

    /// Old data stays; only the cell says that it could not be read again.
    pub(super) fn failed<T: Send + Sync + 'static>(
        self,
        cell: RwSignal<Remote<T>>,
        failure: &Failure,
    ) {
        if let Some(failure) = self.noted(failure) {
            // Where nothing has been shown yet, the next beat is too far away; once.
            let first = cell.with_untracked(|r| r.value.is_none() && r.failure.is_none());
            if first && !failure.is_refusal() {
                self.refresh_in(RETRY);
            }
            cell.update(|remote| remote.failure = Some(failure));
        }
    }

    /// What a cell is told, unless the session is over: then the page ends.
    fn noted(self, failure: &Failure) -> Option<Failure> {
        if matches!(failure, Failure::SignedOut(_)) {
            self.signed_out();
            return None;
        }
        Some(failure.clone())
    }
}
