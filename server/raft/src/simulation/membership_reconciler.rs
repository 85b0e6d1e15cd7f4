//! A reduced version of the manager's membership control loop. It feeds the leader's observations to the same planner.

use std::{collections::BTreeMap, time::Duration};

use krakend_domain::{
    AutopilotSettings, GroupObservation, ManagerObservation, MembershipStep, plan_managers,
};
use uuid::Uuid;

use crate::{
    group::{GroupHandle, MEMBERSHIP_CHANGE_TIMEOUT},
    rt::Instant,
};

const MAX_CAUGHT_UP_LAG: u64 = 250;
const JOINT_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Shorter delays than in production, so that promotions and removals happen within a run.
const SETTINGS: AutopilotSettings = AutopilotSettings {
    promote_after_ms: 800,
    dead_after_ms: Some(6_000),
    min_voters: 3,
};

pub(super) struct MembershipReconciler {
    last_reached: BTreeMap<Uuid, Instant>,
    stable_since: BTreeMap<Uuid, Instant>,
    joint_since: Option<Instant>,
}

impl MembershipReconciler {
    pub(super) fn new() -> Self {
        Self {
            last_reached: BTreeMap::new(),
            stable_since: BTreeMap::new(),
            joint_since: None,
        }
    }

    /// Observes the group once, and makes at most one membership change.
    pub(super) async fn step(&mut self, group: &GroupHandle) {
        let observed = self.observe(group);
        let Some(step) = plan_managers(&observed, &SETTINGS) else {
            return;
        };
        let deadline = Instant::now() + MEMBERSHIP_CHANGE_TIMEOUT;
        // A failed change is planned again in the next step.
        let _ = match step {
            MembershipStep::FinishJoint => group.finish_joint().await,
            MembershipStep::Promote(id) => group.promote(id, deadline).await,
            MembershipStep::Remove { id, .. } => group.remove(id, deadline).await,
            MembershipStep::Move(_) => Ok(()),
        };
    }

    fn observe(&mut self, group: &GroupHandle) -> GroupObservation {
        let status = group.status();
        let now = Instant::now();
        if status.joint {
            self.joint_since.get_or_insert(now);
        } else {
            self.joint_since = None;
        }
        let last = status.last_log_index.unwrap_or(0);
        let managers = status.members.iter().map(|member| {
            let reachable = member.reachable == Some(true);
            if reachable {
                self.last_reached.insert(member.id, now);
            }
            let matched = member.matched.unwrap_or(0);
            let is_stable = reachable && matched + MAX_CAUGHT_UP_LAG >= last;
            if !is_stable {
                self.stable_since.remove(&member.id);
            }
            let stable_ms = if is_stable {
                millis(now - *self.stable_since.entry(member.id).or_insert(now))
            } else {
                0
            };
            let last_reached = *self.last_reached.entry(member.id).or_insert(now);
            ManagerObservation {
                id: member.id,
                voter: member.voter,
                raft_address: member.node.raft_address.clone(),
                moved: false,
                reachable,
                stable_ms,
                silent_ms: millis(now - last_reached),
            }
        });
        let managers = managers.collect();
        GroupObservation {
            joint: self.joint_since.is_some_and(|at| now - at >= JOINT_TIMEOUT),
            managers,
        }
    }
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis() as u64
}
