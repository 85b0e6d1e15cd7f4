//! Reports nodes whose lease expired while they were out of contact, and which have therefore fallen back to the free version.

use std::collections::BTreeSet;

use super::{ApplyTransaction, ClusterState};
use crate::{EventKind, Millis, NodeId, NodeRecord, NodeState};

/// Lease expiries older than this are not reported. Within this window, the event history shows which ones were already reported,
/// so no separate record is needed.
const REPORT_WINDOW_MS: Millis = 6 * 3_600_000;
/// A node may leave gossip up to this long before its lease expires by the group's clock, because the node measures the elapsed
/// lease time conservatively.
const EARLY_LEAVE_MARGIN_MS: Millis = 120_000;

impl ClusterState {
    /// Returns the time since which an out-of-contact node presumably serves with the free limits, which is the expiry of its
    /// lease. Returns `None` if the node is active, if its lease is still valid, or if it was removed before the expiry, since it
    /// was then stopped and serves nothing.
    pub fn free_version_since(&self, node: &NodeRecord, now: Millis) -> Option<Millis> {
        let end_ms = node.lease_until_ms;
        let expired = end_ms > 0 && end_ms <= self.decision_time(now);
        let serves = match node.state {
            NodeState::Active => false,
            NodeState::Unreachable | NodeState::Down => true,
            NodeState::Removed => {
                node.state_since_ms.saturating_add(EARLY_LEAVE_MARGIN_MS) >= end_ms
            }
        };
        (expired && serves).then_some(end_ms)
    }
}

impl ApplyTransaction<'_> {
    /// Emits one event for each expired lease. Runs on every tick, so at least once a minute.
    pub(super) fn report_expired_leases(&mut self) {
        if self.state.is_forming() {
            return;
        }
        let now = self.now;
        let cutoff = self
            .state
            .decision_time(now)
            .saturating_sub(REPORT_WINDOW_MS);
        let expired = self.state.nodes.values().filter(|node| {
            let since = self.state.free_version_since(node, now);
            since.is_some_and(|since| since > cutoff)
        });
        let expired: Vec<NodeRecord> = expired.cloned().collect();
        if expired.is_empty() {
            return;
        }
        let reported = self.reported_lease_expiries(cutoff);
        for node in expired {
            if !reported.contains(&(node.id, node.lease_until_ms)) {
                let text = self.state.text_for_level(format!("{}: its lease has ended and it is out of contact: it serves with the free version's limits",
                    node.name
                ), format!(
                    "{}: its lease has ended and nobody has heard of it: it serves with the limits of the free version",
                    node.name
                ));
                self.emit(EventKind::NodeLeaseEnded, text).node(&node);
            }
        }
    }

    /// Returns the lease expiries that an event has reported since `cutoff`. If a node's current lease ends later than its event,
    /// the event was about an earlier lease and does not count.
    fn reported_lease_expiries(&self, cutoff: Millis) -> BTreeSet<(NodeId, Millis)> {
        let events = self.state.events.iter().rev().map(|(_, event)| event);
        let events = events.take_while(|event| event.time_ms >= cutoff);
        let reported = events.filter(|event| event.kind == EventKind::NodeLeaseEnded);
        reported
            .filter_map(|event| {
                let node = self.state.nodes.get(&NodeId(event.subject_id?))?;
                (node.lease_until_ms <= event.time_ms).then_some((node.id, node.lease_until_ms))
            })
            .collect()
    }

    /// Returns the suffix for a returning node's event message if the node had fallen back to the free version, or else an empty
    /// string.
    pub(super) fn free_version_suffix(&self, before: &NodeRecord) -> &'static str {
        let since = self.state.free_version_since(before, self.now);
        match since {
            Some(_) if !self.state.is_forming() => {
                ": its lease had ended, and it served with the limits of the free version"
            }
            _ => "",
        }
    }
}
