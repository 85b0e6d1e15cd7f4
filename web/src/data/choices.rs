//! What the reader chooses and may do, and what the page remembers of it.

use krakend_api::{Event, Fleet, Role};
use leptos::prelude::*;

use super::browser;
use super::store::{Login, Newest, Remote, Store, Toast};
use crate::pure::chart::Moment;
use crate::pure::series::Now;
use crate::pure::standing::Standing;
use crate::pure::{event, route};

/// Ranges of the charts, in seconds.
pub const RANGES: [(u32, &str); 6] = [
    (600, "10 min"),
    (3_600, "1 h"),
    (21_600, "6 h"),
    (86_400, "24 h"),
    (604_800, "7 d"),
    (2_592_000, "30 d"),
];

/// Length of a range's points, where the managers would choose a longer one.
pub fn step(range_s: u32) -> &'static str {
    match range_s <= RANGES[0].0 {
        true => "10s",
        false => "",
    }
}

/// Address of a range's windows, of a fleet or of one node.
pub fn statistics(fleet: &str, node: &str, range_s: u32) -> String {
    // Where a whole fleet is drawn, nobody looks at rows.
    let top = if node.is_empty() { "1" } else { "" };
    route::address(
        "/v1/statistics",
        &[
            ("fleet", fleet),
            ("node", node),
            ("range_s", &range_s.to_string()),
            ("step", step(range_s)),
            ("top", top),
            ("consistency", "stale"),
        ],
    )
}

impl Store {
    /// The fleet that a page opens with whose address names none.
    pub fn remember_fleet(self) {
        browser::remember("fleet", &self.fleet_name.get_untracked());
    }

    /// Shows the fleet that the address names.
    pub(super) fn show_fleet(self, name: String) {
        if self.fleet_name.get_untracked() == name {
            return;
        }
        self.fleet_name.set(name);
        self.remember_fleet();
        self.fleet.set(Remote::default());
        self.newest.set(Remote::default());
        self.nodes.set(Remote::default());
        self.statistics.set(Remote::default());
        self.now.set(Now::default());
        self.read_all();
        super::stream::open(self);
    }

    /// Where the fleet stands with its configuration: the same wherever it is told.
    #[must_use]
    pub fn standing(&self) -> Option<Standing> {
        let (number, told) = self.newest.with(|n| {
            let newest = n.value.as_ref()?.as_ref()?;
            Some((newest.number, newest.rollout.clone()))
        })?;
        let fleet = self.of_fleet(|fleet| Some(fleet.clone()));
        Some(
            self.nodes
                .with(|n| Standing::of(number, &told, fleet.as_ref(), n.value.as_deref())),
        )
    }

    /// Something of the fleet that is shown, once that has been read.
    pub fn of_fleet<T>(&self, read: impl FnOnce(&Fleet) -> Option<T>) -> Option<T> {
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
    pub fn newest_version(&self) -> String {
        let newest = |n: &Remote<Option<Newest>>| Some(n.value.as_ref()?.as_ref()?.number);
        let fleet = route::encode(&self.fleet_name.get());
        self.newest.with(newest).map_or_else(String::new, |number| {
            format!("/v1/fleets/{fleet}/versions/{number}?consistency=stale")
        })
    }

    /// True while nodes switch.
    #[must_use]
    pub fn is_publishing(&self) -> bool {
        self.standing().is_some_and(|now| now.is_moving())
    }

    /// What the charts of the fleet mark.
    #[must_use]
    pub fn moments(&self) -> Vec<Moment> {
        let fleet = self.fleet_name.get();
        let of = |events: &[Event]| event::moments(events, &fleet);
        self.events
            .with(|e| of(e.value.as_deref().unwrap_or_default()))
    }

    /// Another range for all charts.
    pub fn choose_range(self, range_s: u32) {
        browser::remember("range_s", &range_s.to_string());
        self.range_s.set(range_s);
        self.read_statistics();
        // A range ends now: a stretch that the address names does not go with it.
        if self
            .place
            .with_untracked(|place| place.get("from").is_some())
        {
            super::navigation::change(self, &[("from", ""), ("to", "")]);
        }
    }

    /// What the reader's role does not allow, in words.
    #[must_use]
    pub fn lacks(&self, need: Role) -> Option<String> {
        let role = match self.login.get() {
            Login::In(session) => session.role,
            _ => return Some("Sign in first.".to_owned()),
        };
        (role < need).then(|| {
            let word = crate::pure::format::role(need);
            format!("This needs the {word} role.")
        })
    }

    /// Why a write is not possible now, in words.
    #[must_use]
    pub fn hindrance(&self, need: Role) -> Option<String> {
        if let Some(lacking) = self.lacks(need) {
            return Some(lacking);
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
    pub fn say(self, text: String, failed: bool) {
        self.toast.set(Some(Toast { text, failed }));
        self.refresh_soon();
    }

    /// The next longer or shorter range.
    pub fn step_range(self, longer: bool) {
        let now = self.range_s.get_untracked();
        let found = match longer {
            true => RANGES.iter().find(|r| r.0 > now),
            false => RANGES.iter().rev().find(|r| r.0 < now),
        };
        if let Some((range_s, _)) = found {
            self.choose_range(*range_s);
        }
    }
}
