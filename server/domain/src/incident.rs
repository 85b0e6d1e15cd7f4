//! Alarms and silent managers as events: when one begins and when it ends.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ClusterState, Command, FleetName, ManagerId, Millis};

/// The feature level that brought these events.
pub const INCIDENT_LEVEL: u32 = 11;
/// More at a time get no events; they are alarms all the same.
pub(crate) const MAX_INCIDENTS: usize = 1_000;

/// Something that is wrong for a while. Append at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClusterIncident {
    /// All alarms of one kind in one fleet. Their texts change with every figure, so those cannot tell them apart.
    Alarm {
        kind: String,
        fleet: Option<FleetName>,
    },
    /// The leader does not reach this manager.
    UnreachableManager(ManagerId),
}

impl ClusterIncident {
    /// How long it must be present, or absent, before that is an event.
    fn debounce_ms(&self, is_present: bool) -> Millis {
        match (self, is_present) {
            (Self::Alarm { .. }, true) => 0,
            // A new leader hears the other managers' alarms within ten seconds.
            (Self::Alarm { .. }, false) => 15_000,
            // A restart is quicker.
            (Self::UnreachableManager(_), true) => 5_000,
            (Self::UnreachableManager(_), false) => 1_000,
        }
    }
}

/// One leader's memory: since when a trouble has been present (`true`) or absent, unlike in the state.
#[derive(Debug, Default)]
pub struct IncidentTracker(BTreeMap<(ClusterIncident, bool), Millis>);

impl IncidentTracker {
    /// What to propose. `present` has each trouble's description; `now` is of any steady clock.
    pub fn plan(
        &mut self,
        state: &ClusterState,
        present: &BTreeMap<ClusterIncident, String>,
        now: Millis,
    ) -> Vec<Command> {
        let open = &state.incidents;
        let started = present.keys().filter(|it| !open.contains(*it));
        let started = started.take(MAX_INCIDENTS.saturating_sub(open.len()));
        let ended = open.iter().filter(|it| !present.contains_key(it));
        let since = |it: &ClusterIncident| {
            let change = (it.clone(), present.contains_key(it));
            let since = self.0.get(&change).copied().unwrap_or(now);
            (change, since)
        };
        self.0 = started.chain(ended).map(since).collect();
        let settled = self.0.iter().filter_map(|((incident, is_present), since)| {
            let message = present.get(incident).cloned();
            let is_due = now.saturating_sub(*since) >= incident.debounce_ms(*is_present);
            is_due.then(|| Command::ReportIncident {
                incident: incident.clone(),
                message,
            })
        });
        settled.collect()
    }
}
