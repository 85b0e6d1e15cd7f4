//! Turns alarms and unreachable managers into debounced start and end events.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ClusterState, Command, FleetName, ManagerId, Millis};

/// Maximum number of raised alarms. Further ones emit no events, but still appear as alarms.
pub(crate) const MAX_RAISED_ALARMS: usize = 1_000;

/// An ongoing problem whose start and end are reported as events. Append variants at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlarmEventKey {
    /// All alarms of one kind in one fleet, which count as one. Individual alarms cannot be tracked, because their
    /// messages contain changing numbers.
    Alarm {
        kind: String,
        fleet: Option<FleetName>,
    },
    /// The leader cannot reach this manager.
    UnreachableManager(ManagerId),
}

impl AlarmEventKey {
    /// How long the alarm must be present, or absent, before an event is emitted.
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

/// The leader's local debounce state. For each alarm whose observed status differs from the replicated state, it records since
/// when the alarm has been present (`true`) or absent.
#[derive(Debug, Default)]
pub struct AlarmEventTracker(BTreeMap<(AlarmEventKey, bool), Millis>);

impl AlarmEventTracker {
    /// Returns the reports that the leader should propose. `present` maps each current alarm to its description, and `now` may
    /// come from any monotonic clock.
    pub fn plan(
        &mut self,
        state: &ClusterState,
        present: &BTreeMap<AlarmEventKey, String>,
        now: Millis,
    ) -> Vec<Command> {
        let open = &state.raised_alarms;
        let started = present.keys().filter(|it| !open.contains(*it));
        let started = started.take(MAX_RAISED_ALARMS.saturating_sub(open.len()));
        let ended = open.iter().filter(|it| !present.contains_key(it));
        let since = |it: &AlarmEventKey| {
            let change = (it.clone(), present.contains_key(it));
            let since = self.0.get(&change).copied().unwrap_or(now);
            (change, since)
        };
        self.0 = started.chain(ended).map(since).collect();
        let settled = self.0.iter().filter_map(|((key, is_present), since)| {
            let message = present.get(key).cloned();
            let is_due = now.saturating_sub(*since) >= key.debounce_ms(*is_present);
            is_due.then(|| Command::ReportAlarmEvent {
                key: key.clone(),
                message,
            })
        });
        settled.collect()
    }
}
