//! Turns incidents (alarms and unreachable managers) into debounced start and end events.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ClusterState, Command, FleetName, ManagerId, Millis};

/// The feature level that introduced incident events.
pub const INCIDENT_LEVEL: u32 = 11;
/// Maximum number of open incidents. Further ones emit no events, but still appear as alarms.
pub(crate) const MAX_INCIDENTS: usize = 1_000;

/// An ongoing problem whose start and end are reported as events. Append variants at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClusterIncident {
    /// All alarms of one kind in one fleet, which count as a single incident. Individual alarms cannot be tracked, because their
    /// messages contain changing numbers.
    Alarm {
        kind: String,
        fleet: Option<FleetName>,
    },
    /// The leader cannot reach this manager.
    UnreachableManager(ManagerId),
}

impl ClusterIncident {
    /// How long the incident must be present, or absent, before an event is emitted.
    fn debounce_ms(&self, is_present: bool) -> Millis {
        match (self, is_present) {
            (Self::Alarm { .. }, true) => 0,
            // A new leader needs up to ten seconds to receive the other managers' alarms.
            (Self::Alarm { .. }, false) => 15_000,
            // Wait longer than a manager's normal restart takes, so that a restart emits no event.
            (Self::UnreachableManager(_), true) => 5_000,
            (Self::UnreachableManager(_), false) => 1_000,
        }
    }
}

/// The leader's local debounce state. For each incident whose observed status differs from the replicated state, it records since
/// when the incident has been present (`true`) or absent.
#[derive(Debug, Default)]
pub struct IncidentTracker(BTreeMap<(ClusterIncident, bool), Millis>);

impl IncidentTracker {
    /// Returns the reports that the leader should propose. `present` maps each current incident to its description, and `now` may
    /// come from any monotonic clock.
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
