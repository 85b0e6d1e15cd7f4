//! What the reader chooses and may do, and what the page remembers of it.

use krakend_api::{Event, Fleet, Role};
use leptos::prelude::*;

use super::browser;
use super::store::{AppStore, LoginState, NewestVersion, RemoteData, ToastMessage};
use crate::pure::chart::ChartAnnotation;
use crate::pure::config_status::FleetConfigStatus;
use crate::pure::series::LiveMetrics;
use crate::pure::{event, route};

/// Ranges of the charts, in seconds.
pub const TIME_RANGES: [(u32, &str); 6] = [
    (600, "10 min"),
    (3_600, "1 h"),
    (21_600, "6 h"),
    (86_400, "24 h"),
    (604_800, "7 d"),
    (2_592_000, "30 d"),
];

/// Length of a range's points, where the managers would choose a longer one.
pub fn step_param(range_s: u32) -> &'static str {
    match range_s <= TIME_RANGES[0].0 {
        true => "10s",
        false => "",
    }
}

/// Address of a range's windows, of a fleet or of one node.
pub fn statistics_url(fleet: &str, node: &str, range_s: u32) -> String {
    // Where a whole fleet is drawn, nobody looks at rows.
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
    /// The fleet that a page opens with whose address names none.
    pub fn save_selected_fleet(self) {
        browser::storage_set("fleet", &self.fleet_name.get_untracked());
    }

    /// Shows the fleet that the address names.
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

    /// Where the fleet stands with its configuration: the same wherever it is told.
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

    /// Something of the fleet that is shown, once that has been read.
    pub fn with_fleet<T>(&self, read: impl FnOnce(&Fleet) -> Option<T>) -> Option<T> {
        self.fleet.with(|f| read(f.value.as_ref()?.as_ref()?))
    }

    /// An address below that fleet.
    #[must_use]
    pub fn fleet_path(&self, rest: &str) -> String {
        format!(
            "/v1/fleets/{}/{rest}",
            route::encode(&self.fleet_name.get())
        )
    }

    /// Address of the newest version with its document; empty while there is none.
    #[must_use]
    pub fn newest_version_url(&self) -> String {
        let newest =
            |n: &RemoteData<Option<NewestVersion>>| Some(n.value.as_ref()?.as_ref()?.number);
        let fleet = route::encode(&self.fleet_name.get());
        self.newest.with(newest).map_or_else(String::new, |number| {
            format!("/v1/fleets/{fleet}/versions/{number}?consistency=stale")
        })
    }

    /// True while nodes switch.
    #[must_use]
    pub fn is_publishing(&self) -> bool {
        self.config_status()
            .is_some_and(|status| status.is_switching())
    }

    /// What the charts of the fleet mark.
    #[must_use]
    pub fn chart_annotations(&self) -> Vec<ChartAnnotation> {
        let fleet = self.fleet_name.get();
        let annotate = |events: &[Event]| event::chart_annotations(events, &fleet);
        self.events
            .with(|e| annotate(e.value.as_deref().unwrap_or_default()))
    }

    /// Another range for all charts.
    pub fn select_range(self, range_s: u32) {
        browser::storage_set("range_s", &range_s.to_string());
        self.range_s.set(range_s);
        self.fetch_statistics();
        // A range ends now: a stretch that the address names does not go with it.
        if self
            .location
            .with_untracked(|location| location.get("from").is_some())
        {
            super::navigation::update_query(self, &[("from", ""), ("to", "")]);
        }
    }

    /// What the reader's role does not allow, in words.
    #[must_use]
    pub fn missing_role_reason(&self, required: Role) -> Option<String> {
        let role = match self.login.get() {
            LoginState::SignedIn(session) => session.role,
            _ => return Some("Sign in first.".to_owned()),
        };
        (role < required).then(|| {
            let role_name = crate::pure::format::role(required);
            format!("This needs the {role_name} role.")
        })
    }

    /// Why a write is not possible now, in words.
    #[must_use]
    pub fn write_blocked_reason(&self, required: Role) -> Option<String> {
        if let Some(reason) = self.missing_role_reason(required) {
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

    /// Says what came of something.
    pub fn show_toast(self, text: String, failed: bool) {
        self.toast.set(Some(ToastMessage { text, failed }));
        self.refresh_soon();
    }

    /// The next longer or shorter range.
    pub fn step_range(self, longer: bool) {
        let current = self.range_s.get_untracked();
        let found = match longer {
            true => TIME_RANGES.iter().find(|r| r.0 > current),
            false => TIME_RANGES.iter().rev().find(|r| r.0 < current),
        };
        if let Some((range_s, _)) = found {
            self.select_range(*range_s);
        }
    }
}
