//! Finds fleets whose ephemeral nodes die, and whose replacements die too. Each replacement has a new id, so no node counts
//! restarts, and it may join before its predecessor is found unreachable, so the fleet never seems empty.

use std::collections::BTreeMap;

use super::{FleetHealthCheck, HealthFinding, HealthSymptom, LOOKBACK_MINUTES};
use crate::{EventKind, Incident, MINUTE_MS, Millis, NodeId};

/// A dead node is usually found unreachable within this time.
const DETECTION_DELAY_MS: u64 = 30_000;
/// Nodes that join or die closer together than this are taken to do so at once.
const SIMULTANEOUS_MS: u64 = 5_000;
/// A crash loop is over after this time without a crash.
const QUIET_PERIOD_MS: u64 = 5 * MINUTE_MS;

#[derive(Clone, Copy, Debug)]
struct NodeLifetime {
    /// 0 if the node joined before the lookback period.
    joined_ms: Millis,
    /// When the node left or was found unreachable. `Millis::MAX` while it runs.
    ended_ms: Millis,
    /// Whether the node is ephemeral, and vanished without a goodbye.
    has_crashed: bool,
}

impl NodeLifetime {
    const RUNNING: Self = Self {
        joined_ms: 0,
        ended_ms: Millis::MAX,
        has_crashed: false,
    };

    fn may_have_replaced(&self, earlier: &Self) -> bool {
        self.joined_ms + DETECTION_DELAY_MS >= earlier.ended_ms
            && self.joined_ms >= earlier.joined_ms + SIMULTANEOUS_MS
            && self.ended_ms >= earlier.ended_ms + SIMULTANEOUS_MS
    }

    fn served_during_crash_of(&self, other: &Self) -> bool {
        self.joined_ms + DETECTION_DELAY_MS < other.ended_ms
            && self.ended_ms >= other.ended_ms + SIMULTANEOUS_MS
    }
}

impl FleetHealthCheck<'_> {
    pub(super) fn check_crash_loop(&self) -> Option<HealthFinding> {
        let lifetimes = self.recent_lifetimes();
        let incident = self.latest_incident(&HealthSymptom::CrashLoop {
            crashes: 0,
            is_fleet_wide: false,
        });
        let mut crashes = successive_crashes(&lifetimes);
        // The crashes of an incident that has ended must not open the next one.
        crashes.retain(|it| incident.and_then(Incident::ended_ms) < Some(it.ended_ms));
        let outages = crashes
            .iter()
            .filter(|crash| !lifetimes.iter().any(|it| it.served_during_crash_of(crash)));
        let symptom = HealthSymptom::CrashLoop {
            crashes: crashes.len() as u64,
            is_fleet_wide: outages.count() > 1,
        };
        let min_crashes = if incident.is_some_and(Incident::is_open) {
            2
        } else {
            self.limits.restarts.max(2)
        };
        let since_ms = crashes.first()?.ended_ms;
        let is_recent = self.now < crashes.last()?.ended_ms + QUIET_PERIOD_MS;
        (self.limits.restarts > 0 && is_recent && crashes.len() as u64 >= min_crashes)
            .then(|| self.finding(since_ms, None, symptom))
    }

    /// Reads the events, because an ephemeral node's record is deleted soon after its end.
    fn recent_lifetimes(&self) -> Vec<NodeLifetime> {
        let in_traffic = self.state.undrained_nodes(self.fleet);
        let mut lifetimes: BTreeMap<_, _> = in_traffic
            .map(|it| (it.id, NodeLifetime::RUNNING))
            .collect();
        let events: Vec<_> = self
            .state
            .events()
            .take_while(|it| it.time_ms + LOOKBACK_MINUTES * MINUTE_MS > self.now)
            .filter(|it| it.fleet.as_ref() == Some(self.fleet))
            .filter_map(|it| Some((NodeId(it.subject_id?), it)))
            .filter(|(id, _)| self.state.draining(*id).is_none())
            .collect();
        for (id, event) in events.into_iter().rev() {
            let mut lifetime = lifetimes.get(&id).copied().unwrap_or(NodeLifetime::RUNNING);
            match event.kind {
                EventKind::NodeJoined => {
                    lifetime = NodeLifetime {
                        joined_ms: event.time_ms,
                        ..NodeLifetime::RUNNING
                    }
                }
                EventKind::NodeActive => {
                    (lifetime.ended_ms, lifetime.has_crashed) = (Millis::MAX, false)
                }
                EventKind::NodeUnreachable => {
                    lifetime.ended_ms = event.time_ms;
                    lifetime.has_crashed =
                        self.state.node(id).is_none() || self.state.is_ephemeral(id);
                }
                EventKind::NodeRemoved => lifetime.ended_ms = lifetime.ended_ms.min(event.time_ms),
                _ => continue,
            }
            lifetimes.insert(id, lifetime);
        }
        lifetimes.into_values().collect()
    }
}

/// The crashes of nodes that may each have replaced the previous one, oldest first. Many nodes that die together count once.
fn successive_crashes(lifetimes: &[NodeLifetime]) -> Vec<NodeLifetime> {
    let mut crashes: Vec<_> = lifetimes
        .iter()
        .copied()
        .filter(|it| it.has_crashed)
        .collect();
    crashes.sort_by_key(|it| it.ended_ms);
    crashes.dedup_by(|later, earlier| !later.may_have_replaced(earlier));
    crashes
}
