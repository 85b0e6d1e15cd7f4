//! Store methods for the selected fleet and time range, which persist in local storage, and for the user's permissions.

use krakend_api::{Event, Fleet};
use leptos::prelude::*;

use super::browser;
use super::store::{AppStore, LoginState, RemoteData, ToastMessage};
use crate::pure::catalog::TimeContext;
use crate::pure::config_status::FleetConfigStatus;
use crate::pure::route::NavSection;
use crate::pure::scope::{PRESET_RANGES, PresetRange};
use crate::pure::series::LiveMetrics;
use crate::pure::{chart::ChartAnnotation, requirement::Requirement};
use crate::pure::{event, route};

/// Returns the `step` query parameter for a range. It is empty unless the managers' default step would be too coarse.
pub fn step_param(range_s: u32) -> &'static str {
    if range_s <= PRESET_RANGES[0].seconds {
        "10s"
    } else {
        ""
    }
}

/// Returns the URL of the statistics for a time range, for one node or, if `node` is empty, for the whole fleet.
pub fn statistics_url(fleet: &str, node: &str, range_s: u32) -> String {
    // The fleet-wide charts do not use the per-endpoint rows, so request as few as possible.
    let top = if node.is_empty() { "1" } else { "" };
    route::build_url(
        "/v1/statistics",
        &[
            ("fleet", fleet),
            ("node", node),
            ("range_s", &range_s.to_string()),
            ("step", step_param(range_s)),
            ("top", top),
            ("consistency", "stale"),
        ],
    )
}

impl AppStore {
    /// Saves the selected fleet as the default for URLs that name no fleet.
    pub fn save_selected_fleet(self) {
        browser::storage_set("fleet", &self.fleet_name.get_untracked());
    }

    /// Switches to the fleet that the URL names, and reloads its data.
    pub(super) fn select_fleet(self, name: String) {
        if self.fleet_name.get_untracked() == name {
            return;
        }
        self.fleet_name.set(name);
        self.save_selected_fleet();
        self.fleet.set(RemoteData::default());
        self.newest.set(RemoteData::default());
        self.nodes.set(RemoteData::default());
        self.statistics.set(RemoteData::default());
        self.live_metrics.set(LiveMetrics::default());
        self.fetch_all();
        super::stream::open(self);
    }

    /// Returns the fleet's configuration status. All views use this, so that they agree.
    #[must_use]
    pub fn config_status(&self) -> Option<FleetConfigStatus> {
        let (number, reported) = self.newest.with(|n| {
            let newest = n.value.as_ref()?.as_ref()?;
            Some((newest.number, newest.rollout.clone()))
        })?;
        let fleet = self.with_fleet(|fleet| Some(fleet.clone()));
        Some(self.nodes.with(|n| {
            FleetConfigStatus::new(number, &reported, fleet.as_ref(), n.value.as_deref())
        }))
    }

    /// Applies `read` to the selected fleet. Returns `None` until the fleet has loaded.
    pub fn with_fleet<T>(&self, read: impl FnOnce(&Fleet) -> Option<T>) -> Option<T> {
        self.fleet.with(|f| read(f.value.as_ref()?.as_ref()?))
    }

    /// Returns the API path of a resource of the selected fleet.
    #[must_use]
    pub fn fleet_path(&self, rest: &str) -> String {
        format!(
            "/v1/fleets/{}/{rest}",
            route::encode(&self.fleet_name.get())
        )
    }

    /// Whether a rollout is currently switching nodes.
    #[must_use]
    pub fn is_publishing(&self) -> bool {
        self.config_status()
            .is_some_and(|status| status.is_switching())
    }

    /// Returns the events that are annotated on the selected fleet's charts.
    #[must_use]
    pub fn chart_annotations(&self) -> Vec<ChartAnnotation> {
        let fleet = self.fleet_name.get();
        let annotate = |events: &[Event]| event::chart_annotations(events, &fleet);
        self.events
            .with(|e| annotate(e.value.as_deref().unwrap_or_default()))
    }

    /// Selects the time range of all charts, in place of any custom range.
    pub fn select_range(self, range: PresetRange) {
        browser::storage_set("range_s", &range.seconds.to_string());
        super::navigation::update_query(self, &[("range", range.name), ("from", ""), ("to", "")]);
    }

    /// Follows the range in the URL.
    pub(super) fn apply_range(self, range_s: u32) {
        if self.range_s.get_untracked() != range_s {
            self.range_s.set(range_s);
            self.fetch_statistics();
        }
    }

    /// A parameter of the URL, or an empty string.
    #[must_use]
    pub fn query_param(&self, key: &str) -> String {
        self.location.read().get(key).unwrap_or_default().to_owned()
    }

    /// The selected fleet, if the current page belongs to one.
    #[must_use]
    pub fn page_fleet(&self) -> Option<String> {
        let section = self.location.read_untracked().section();
        section
            .is_some_and(NavSection::is_for_fleet)
            .then(|| self.fleet_name.get_untracked())
    }

    #[must_use]
    pub fn time_context(&self) -> TimeContext {
        TimeContext {
            now_ms: self.now_ms(),
            zone: self.zone(),
        }
    }

    /// Returns a message for the user if they lack a permission.
    #[must_use]
    pub fn missing_permission_reason(&self, needs: &Requirement) -> Option<String> {
        match &*self.login.read() {
            LoginState::SignedIn(session) => needs.refusal(session, &self.fleet_name.read()),
            _ => Some("Sign in first.".to_owned()),
        }
    }

    /// The line `team=…` for a form's labels, if the user has the permission only for teams. Otherwise empty.
    #[must_use]
    pub fn required_team_label(&self, permission: krakend_api::Permission) -> String {
        let LoginState::SignedIn(session) = &*self.login.read_untracked() else {
            return String::new();
        };
        let fleet = self.fleet_name.get_untracked();
        if session.may(permission, Some(&fleet), None) {
            return String::new();
        }
        let held = session
            .held(permission)
            .filter(|held| held.covers(Some(&fleet)));
        let teams = Vec::from_iter(held.filter_map(|held| held.team.clone()));
        let selected = untrack(|| self.query_param("team"));
        let team = teams
            .iter()
            .find(|team| **team == selected)
            .or(teams.first());
        team.map_or_else(String::new, |team| format!("team={team}\n"))
    }

    /// Returns a message for the user if a write is not possible right now.
    #[must_use]
    pub fn write_blocked_reason(&self, needs: &Requirement) -> Option<String> {
        if let Some(reason) = self.missing_permission_reason(needs) {
            return Some(reason);
        }
        if self.is_stale() {
            return Some("No response from the manager.".to_owned());
        }
        let no_leader = self
            .status
            .with(|s| s.value.as_ref().is_some_and(|s| s.leader_id.is_none()));
        no_leader.then(|| "No leader: changes are blocked.".to_owned())
    }

    /// Shows the result of an action in a toast, and schedules a refresh.
    pub fn show_toast(self, text: String, failed: bool) {
        self.toast.set(Some(ToastMessage { text, failed }));
        self.refresh_soon();
    }

    /// Selects the next longer or shorter time range.
    pub fn step_range(self, longer: bool) {
        let current = self.range_s.get_untracked();
        let found = if longer {
            PRESET_RANGES.iter().find(|range| range.seconds > current)
        } else {
            PRESET_RANGES
                .iter()
                .rev()
                .find(|range| range.seconds < current)
        };
        if let Some(range) = found {
            self.select_range(*range);
        }
    }
}
