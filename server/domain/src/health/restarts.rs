//! Finds gateways that keep restarting, by themselves or with their node.

use super::{FleetHealthCheck, HealthFinding, HealthSymptom};
use crate::series::{TieredWindowKey, WindowTier};
use crate::{Millis, NodeId, NodeState};

const MAX_FINDINGS: usize = 10;

impl FleetHealthCheck<'_> {
    pub(super) fn check_restarts(&self, out: &mut Vec<HealthFinding>) {
        let (mut restarting, mut has_stable_node) = (Vec::new(), false);
        // A node in a crash loop is unreachable for much of the time.
        let nodes = self.state.nodes_of(self.fleet);
        for node in
            nodes.filter(|it| matches!(it.state, NodeState::Active | NodeState::Unreachable))
        {
            let (restarts, since_ms) = self.recent_restarts(node.id);
            let is_drained = self.state.draining(node.id).is_some();
            if self.limits.restarts > 0 && restarts >= self.limits.restarts {
                restarting.push((node.id, restarts, since_ms, is_drained));
            } else {
                has_stable_node |= !is_drained;
            }
        }
        for (id, restarts, since_ms, is_drained) in restarting.into_iter().take(MAX_FINDINGS) {
            let symptom = HealthSymptom::Restarts {
                id,
                restarts,
                is_fleet_wide: !has_stable_node && !is_drained,
            };
            out.push(self.finding(since_ms, None, symptom));
        }
    }

    /// Returns the number of a node's restarts in the lookback period, and the minute of the first.
    fn recent_restarts(&self, id: NodeId) -> (u64, Millis) {
        let (mut restarts, mut first) = (0, self.minute);
        for start in self.minutes() {
            let key = TieredWindowKey::for_node(WindowTier::NodeMinute, start, self.fleet, id);
            let count = self.state.series(&key).map_or(0, |it| it.header().restarts);
            if count > 0 {
                (restarts, first) = (restarts + count, start);
            }
        }
        (restarts, first)
    }
}
