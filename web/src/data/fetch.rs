//! The API requests that fill the store's signals.

use std::time::Duration;

use super::store::LoginState;
use crate::pure::scope::{self, PresetRange};
use krakend_api::{
    EventList, Fleet, FleetList, GroupStatus, License, ManagerList, NodeList, Permission,
    Statistics, VersionList,
};
use serde::de::DeserializeOwned;

use super::api::{self, RequestError};
use super::model::{NewestVersion, RemoteData};
use super::store::AppStore;
use super::{browser, selection};
use crate::pure::series::LiveMetrics;
use crate::pure::{clock, event, route};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// The maximum number of pages of the node list that are fetched, with 1,000 nodes each.
const MAX_NODE_PAGES: usize = 20;
/// The delay before a failed initial fetch is retried.
const RETRY_DELAY: Duration = Duration::from_secs(2);

impl AppStore {
    /// Fetches `path`. Returns `None` if the user selected another fleet in the meantime, because everything is refetched for
    /// that fleet.
    async fn get<T: DeserializeOwned>(self, path: &str) -> Option<Result<T, RequestError>> {
        let fleet = self.fleet_name.get_untracked();
        let response = api::get(path).await;
        (self.fleet_name.get_untracked() == fleet).then_some(response)
    }

    /// Fetches `path` in the background and passes the value to `on_success`. An error is recorded in `target`.
    fn fetch<T, W>(
        self,
        target: RwSignal<RemoteData<T>>,
        path: String,
        on_success: impl FnOnce(W) + 'static,
    ) where
        T: Send + Sync + 'static,
        W: DeserializeOwned + 'static,
    {
        spawn_local(async move {
            match self.get(&path).await {
                Some(Ok(value)) => on_success(value),
                Some(Err(failure)) => self.record_failure(target, &failure),
                None => {}
            }
        });
    }

    /// Fetches all nodes of the fleet, page by page.
    pub(super) fn fetch_nodes(self) {
        spawn_local(async move {
            let fleet = self.fleet_name.get_untracked();
            let (mut all, mut cursor) = (Vec::new(), String::new());
            for _ in 0..MAX_NODE_PAGES {
                let pairs = [
                    ("fleet", fleet.as_str()),
                    ("consistency", "stale"),
                    ("cursor", &cursor),
                ];
                let path = route::build_url("/v1/nodes", &pairs);
                let list = match self.get::<NodeList>(&path).await {
                    Some(Ok(list)) => list,
                    Some(Err(failure)) => return self.record_failure(self.nodes, &failure),
                    None => return,
                };
                all.extend(list.nodes);
                match list.next_cursor {
                    Some(next) => cursor = next,
                    None => break,
                }
            }
            self.set_nodes(all);
        });
    }

    /// Fetches the fleet's newest version, if it has one.
    pub(super) fn fetch_newest_version(self) {
        let fleet = route::encode(&self.fleet_name.get_untracked());
        let path = format!("/v1/fleets/{fleet}/versions?consistency=stale&limit=1");
        self.fetch(self.newest, path, move |list: VersionList| {
            let Some(version) = list.versions.into_iter().next() else {
                return self.newest.set(RemoteData::loaded(None));
            };
            let path = format!(
                "/v1/fleets/{fleet}/versions/{}?consistency=stale",
                version.number
            );
            self.fetch(self.newest, path, move |newest: NewestVersion| {
                self.newest.set(RemoteData::loaded(Some(newest)));
            });
        });
    }

    pub(super) fn fetch_managers(self) {
        let path = "/v1/managers?consistency=stale".to_owned();
        self.fetch(self.managers, path, move |list: ManagerList| {
            self.managers.set(RemoteData::loaded(list.managers));
        });
    }

    pub(super) fn fetch_fleets(self) {
        let path = "/v1/fleets?consistency=stale".to_owned();
        self.fetch(self.fleet, path, move |list: FleetList| {
            if self.is_first_visit.get_untracked() {
                self.is_first_visit.set(false);
                self.open_own_scope(&list.fleets);
            }
            let name = self.fleet_name.get_untracked();
            let selected = list.fleets.iter().find(|f| f.name == name).cloned();
            if self.fleets.with_untracked(|old| *old != list.fleets) {
                self.fleets.set(list.fleets);
            }
            self.fleet.set(RemoteData::loaded(selected));
        });
    }

    /// Opens a fleet that has nodes, a member's own team, and the range that was chosen last.
    fn open_own_scope(self, fleets: &[Fleet]) {
        let selected = self.fleet_name.get_untracked();
        let other_fleet = scope::better_first_fleet(fleets, &selected);
        let mut params = Vec::from_iter(other_fleet.map(|name| ("fleet", name)));
        let login = self.login.get_untracked();
        let location = self.location.get_untracked();
        if let LoginState::SignedIn(session) = &login
            && location.get("team").is_none()
            && let Some(team) =
                session.only_team(Permission::Publish, other_fleet.unwrap_or(&selected))
        {
            params.push(("team", team));
        }
        if browser::storage_get("range_s").is_some()
            && let Some(range) = PresetRange::of_seconds(self.range_s.get_untracked())
        {
            params.push(("range", range.name));
        }
        super::navigation::update_query(self, &params);
    }

    pub(super) fn fetch_status(self) {
        let path = "/v1/status?consistency=stale".to_owned();
        self.fetch(self.status, path, move |status: GroupStatus| {
            self.set_status(status);
        });
    }

    /// Fetches the statistics for the selected time range.
    pub fn fetch_statistics(self) {
        let fleet = self.fleet_name.get_untracked();
        let path = selection::statistics_url(&fleet, "", self.range_s.get_untracked());
        self.fetch(self.statistics, path, move |statistics: Statistics| {
            self.adjust_initial_range(&statistics);
            self.live_metrics.set(LiveMetrics {
                requests_per_s: statistics.now_requests_per_s,
                errors_per_s: statistics.now_errors_per_s,
                latency: statistics.now_latency,
            });
            self.statistics.set(RemoteData::loaded(statistics));
        });
    }

    /// Selects the 10-minute range if there is less history than that, unless the user has chosen a range.
    fn adjust_initial_range(self, statistics: &Statistics) {
        let first = statistics
            .points
            .first()
            .and_then(|p| clock::parse(&p.start));
        let is_new_group = first.is_none_or(|first| self.now_ms() - first < 600_000);
        if is_new_group
            && self.statistics.with_untracked(|s| s.value.is_none())
            && browser::storage_get("range_s").is_none()
            && self.location.read_untracked().get("range").is_none()
        {
            self.range_s.set(600);
        }
    }

    pub(super) fn fetch_events(self) {
        let path = "/v1/events?history=true&limit=200&consistency=stale".to_owned();
        self.fetch(self.events, path, move |list: EventList| {
            let visible = list.events.into_iter().filter(event::is_visible);
            self.events.set(RemoteData::loaded(visible.collect()));
        });
    }

    pub(super) fn fetch_license(self) {
        let path = "/v1/license?consistency=stale".to_owned();
        self.fetch(self.license, path, move |license: License| {
            self.license.set(RemoteData::loaded(license));
        });
    }

    /// Records a failed fetch in `target`, which retains its previous value.
    pub(super) fn record_failure<T: Send + Sync + 'static>(
        self,
        target: RwSignal<RemoteData<T>>,
        failure: &RequestError,
    ) {
        if let Some(failure) = self.handle_expired_session(failure) {
            // If there is nothing to show yet, retry once without waiting for the next periodic refresh.
            let first = target.with_untracked(|r| r.value.is_none() && r.failure.is_none());
            if first && !failure.is_forbidden() {
                self.refresh_in(RETRY_DELAY);
            }
            target.update(|remote| remote.failure = Some(failure));
        }
    }

    /// Returns to the sign-in page if the session has expired. Any other error is returned for the caller to record.
    fn handle_expired_session(self, failure: &RequestError) -> Option<RequestError> {
        if matches!(failure, RequestError::SignedOut(_)) {
            self.on_signed_out();
            return None;
        }
        Some(failure.clone())
    }
}
