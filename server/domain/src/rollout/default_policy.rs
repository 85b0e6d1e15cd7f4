//! The policy of a fleet that has stored none, and the stored opt-out from it.

use super::{BatchSizes, CanarySelector, LowTrafficAction, PolicyViolation, RolloutPolicy};
use crate::{
    ClusterState, Command, FleetName, NodeCountOrPercent, NodeRecord, NodeState,
    SAFE_DEFAULTS_LEVEL,
};

const DEFAULT_WINDOW_S: u64 = 60;
/// A node is idle if its samples have had no request for this long.
const IDLE_AFTER_MS: u64 = 60_000;
/// A node's traffic is unknown once its next sample is this overdue.
const MAX_SAMPLE_DELAY_MS: u64 = 20_000;

impl RolloutPolicy {
    /// One canary for one minute, which needs no requests to pass.
    pub fn fleet_default() -> Self {
        Self {
            canary: Some(CanarySelector::Size(NodeCountOrPercent::Nodes(1))),
            verify_s: Some(DEFAULT_WINDOW_S),
            when_quiet: Some(LowTrafficAction::Proceed),
            ..Self::default()
        }
    }

    /// The opt-out from the default. It is an ordinary policy, so that a group can store it before
    /// the default begins to apply.
    pub fn opt_out() -> Self {
        Self {
            canary: Some(CanarySelector::Size(NodeCountOrPercent::Nodes(0))),
            batches: Some(BatchSizes::UpTo(Vec::new())),
            verify_s: Some(0),
            ..Self::default()
        }
    }

    /// Whether it chooses a rollout's steps, in which case it replaces the default as a whole.
    pub(crate) fn sets_steps(&self) -> bool {
        self.recommended
            || self.canary.is_some()
            || self.batches.is_some()
            || self.verify_s.is_some()
            || self.approval == Some(true)
    }

    /// Rejects options that would judge a version for less time than the default policy does.
    pub(crate) fn check_against_default(&self) -> Result<(), PolicyViolation> {
        if self.sets_steps() && self.rules(0, false).verify_ms < DEFAULT_WINDOW_S * 1_000 {
            let option = match self.verify_s {
                Some(_) => "--verify",
                None => "--canary",
            };
            return Err(PolicyViolation::Option(option.into()));
        }
        Ok(())
    }
}

impl Command {
    /// For tests and simulations whose versions must go to all nodes at once.
    pub fn opt_out_of_default_policy(fleet: FleetName) -> Self {
        Self::SetPolicy {
            fleet,
            policy: Some(RolloutPolicy::opt_out()),
            by: "admin".into(),
        }
    }
}

impl ClusterState {
    /// The stored policy, unless it is the opt-out.
    pub fn own_policy(&self, fleet: &FleetName) -> Option<&RolloutPolicy> {
        let stored = self.policy(fleet)?;
        if self.meta.feature_level >= SAFE_DEFAULTS_LEVEL && *stored == RolloutPolicy::opt_out() {
            return None;
        }
        Some(stored)
    }

    pub fn has_default_policy(&self, fleet: &FleetName) -> bool {
        self.meta.feature_level >= SAFE_DEFAULTS_LEVEL && self.policy(fleet).is_none()
    }

    /// The policy that a rollout which began now would follow. The default spares a fleet without
    /// traffic its wait, because no canary could be judged there.
    pub fn current_policy(&self, fleet: &FleetName) -> Option<RolloutPolicy> {
        if !self.has_default_policy(fleet) {
            return self.own_policy(fleet).cloned();
        }
        let mut running = self
            .nodes_of(fleet)
            .filter(|node| matches!(node.state, NodeState::Active | NodeState::Unreachable));
        if running.all(|node| self.is_known_idle(node)) {
            return None;
        }
        Some(RolloutPolicy::fleet_default())
    }

    fn is_known_idle(&self, node: &NodeRecord) -> bool {
        let Some(samples) = self.recent_samples(node.id) else {
            return false;
        };
        let Some(newest) = samples.back() else {
            return false;
        };
        let period_ms = newest.end_ms.saturating_sub(newest.start_ms);
        let overdue_ms = newest
            .end_ms
            .saturating_add(period_ms + MAX_SAMPLE_DELAY_MS);
        let since_ms = newest.end_ms.saturating_sub(IDLE_AFTER_MS);
        let mut recent = samples.iter().filter(|sample| sample.end_ms > since_ms);
        self.meta.time_ms <= overdue_ms && recent.all(|sample| sample.requests == 0)
    }
}
