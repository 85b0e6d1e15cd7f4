//! The leader reconciles the Raft membership: it promotes learners, updates addresses, removes dead managers and completes
//! interrupted changes.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_domain::{
    Command, GroupObservation, ManagerChange, ManagerObservation, MembershipStep, plan_managers,
};
use krakend_raft::{
    GroupStatus, MEMBERSHIP_CHANGE_TIMEOUT, ManagerNode, MemberStatus, MembershipError,
};
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::ControlLoopContext;
use crate::propose::propose;

/// A learner may lag by this many entries and still count as caught up.
const MAX_LAG_ENTRIES: u64 = 250;
/// A joint membership that lasts this long was abandoned by the change that started it, and must be completed here.
const JOINT_CONSENSUS_TIMEOUT: Duration = Duration::from_secs(3);

/// A warning is logged when a manager has been unreachable for this long.
const SILENCE_WARNING_MS: u64 = 5_000;

/// The current leader's observations of the members, and its membership change in progress.
#[derive(Default)]
pub struct MembershipReconciler {
    /// When each member was last reachable, or when it was first observed if it never was.
    last_reached: HashMap<Uuid, Instant>,
    stable_since: HashMap<Uuid, Instant>,
    joint_since: Option<Instant>,
    /// The members that have already been logged as unreachable.
    logged_silent: HashSet<Uuid>,
    change: Option<JoinHandle<()>>,
}

impl MembershipReconciler {
    /// Observes the members once and starts at most one membership change.
    pub fn step(&mut self, control: &Arc<ControlLoopContext>) {
        let busy = self.change.as_ref().is_some_and(|it| !it.is_finished());
        let status = control.group.status();
        let observed = self.observe(control, &status, Instant::now(), busy);
        for (name, is_reachable) in self.reachability_changes(&observed.managers, &status.members) {
            if is_reachable {
                tracing::info!("{name} answers again")
            } else {
                tracing::warn!("{name} does not answer this leader")
            }
        }
        if busy {
            return;
        }
        if let Some(step) = plan_managers(&observed, &control.settings.managers) {
            let change = execute(control.clone(), step, status.members);
            self.change = Some(tokio::spawn(change));
        }
    }

    /// Returns the names of the members that became reachable (`true`) or silent (`false`). Each transition is returned once.
    fn reachability_changes(
        &mut self,
        observed: &[ManagerObservation],
        members: &[MemberStatus],
    ) -> Vec<(String, bool)> {
        self.logged_silent
            .retain(|id| observed.iter().any(|it| it.id == *id));
        let mut reachability_changes = Vec::new();
        for (manager, member) in observed.iter().zip(members) {
            let name = &member.node.name;
            if manager.reachable && self.logged_silent.remove(&manager.id) {
                reachability_changes.push((name.clone(), true));
            }
            if manager.silent_ms >= SILENCE_WARNING_MS && self.logged_silent.insert(manager.id) {
                reachability_changes.push((name.clone(), false));
            }
        }
        reachability_changes
    }

    fn observe(
        &mut self,
        control: &ControlLoopContext,
        status: &GroupStatus,
        now: Instant,
        busy: bool,
    ) -> GroupObservation {
        let is_member = |id: &Uuid| status.members.iter().any(|it| it.id == *id);
        self.last_reached.retain(|id, _| is_member(id));
        self.stable_since.retain(|id, _| is_member(id));
        if !status.joint || busy {
            self.joint_since = None;
        } else {
            self.joint_since.get_or_insert(now);
        }
        let last_index = status.last_log_index.unwrap_or(0);
        let state = control.group.stale().state;
        let managers = status.members.iter().map(|member| {
            let record = state.manager(member.id).map(node_of);
            self.observe_one(member, record, last_index, now)
        });
        let managers = managers.collect();
        GroupObservation {
            joint: self
                .joint_since
                .is_some_and(|at| now - at >= JOINT_CONSENSUS_TIMEOUT),
            managers,
        }
    }

    fn observe_one(
        &mut self,
        member: &MemberStatus,
        record: Option<ManagerNode>,
        last_index: u64,
        now: Instant,
    ) -> ManagerObservation {
        let reachable = member.reachable == Some(true);
        if reachable {
            self.last_reached.insert(member.id, now);
        }
        let caught_up = member
            .matched
            .is_some_and(|matched| matched + MAX_LAG_ENTRIES >= last_index);
        if !(reachable && caught_up) {
            self.stable_since.remove(&member.id);
        }
        let stable_ms = if reachable && caught_up {
            millis(now - *self.stable_since.entry(member.id).or_insert(now))
        } else {
            0
        };
        let last_reached = *self.last_reached.entry(member.id).or_insert(now);
        ManagerObservation {
            id: member.id,
            voter: member.voter,
            raft_address: member.node.raft_address.clone(),
            moved: updated_node(member, record).is_some(),
            reachable,
            stable_ms,
            silent_ms: millis(now.saturating_duration_since(last_reached)),
        }
    }
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis() as u64
}

fn node_of(record: &krakend_domain::ManagerRecord) -> ManagerNode {
    ManagerNode {
        name: record.name.clone(),
        raft_address: record.raft_address.clone(),
        node_address: record.node_address.clone(),
        http_address: record.http_address.clone(),
    }
}

/// The addresses that the membership should hold. A registration is unverified, so it changes only the name and the other ports.
fn updated_node(member: &MemberStatus, record: Option<ManagerNode>) -> Option<ManagerNode> {
    let registered = record.filter(|it| it.raft_address == member.node.raft_address);
    let newest = member.moved.clone().or(registered)?;
    (newest != member.node && !member.is_move_unverified).then_some(newest)
}

async fn execute(
    control: Arc<ControlLoopContext>,
    step: MembershipStep,
    members: Vec<MemberStatus>,
) {
    let find = |id: Uuid| members.iter().find(|it| it.id == id);
    let name = |id: Uuid| find(id).map_or_else(|| id.to_string(), |it| it.node.name.clone());
    let deadline = Instant::now() + MEMBERSHIP_CHANGE_TIMEOUT;
    let (result, details) = match step {
        MembershipStep::FinishJoint => {
            tracing::warn!("finishing a change of voters that was left half done");
            (control.group.finish_joint().await, None)
        }
        MembershipStep::Promote(id) => {
            tracing::info!("{} has caught up: promoting it to voter", name(id));
            let details = (id, ManagerChange::Promoted, "caught up and stable".into());
            (control.group.promote(id, deadline).await, Some(details))
        }
        MembershipStep::Move(id) => {
            let details = control.group.stale().state.manager(id).map(node_of);
            let Some(node) = find(id).and_then(|member| updated_node(member, details)) else {
                return;
            };
            tracing::info!("{} is now at {}", name(id), node.raft_address);
            let details = (id, ManagerChange::Moved, node.raft_address.clone());
            (control.group.move_member(id, node).await, Some(details))
        }
        MembershipStep::Remove { id, reason } => {
            tracing::warn!("removing {}: {reason}", name(id));
            let details = (id, ManagerChange::Removed, reason);
            (control.group.remove(id, deadline).await, Some(details))
        }
    };
    match (result, details) {
        (Ok(()), Some((id, change, by))) => {
            record_change(&control, change_command(id, name(id), change, by)).await
        }
        (Ok(()), None) => {}
        (Err(MembershipError::NoLeader), _) => {}
        (Err(error), _) => tracing::warn!("cannot change the membership: {error}"),
    }
}

/// Builds the command that records a membership change.
pub fn change_command(id: Uuid, name: String, change: ManagerChange, by: String) -> Command {
    Command::ChangeManager {
        id,
        name,
        change,
        by,
    }
}

/// Puts a change into the event trail, and into the audit trail.
async fn record_change(control: &ControlLoopContext, command: Command) {
    if let Err(error) = propose(&control.group, command).await {
        tracing::warn!("cannot record the membership change as an event: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_tells_once_who_is_silent_and_once_that_it_is_back() {
        let id = Uuid::from_u128(2);
        let member = MemberStatus {
            id,
            node: ManagerNode {
                name: "manager-2".into(),
                ..ManagerNode::default()
            },
            voter: true,
            matched: None,
            reachable: None,
            moved: None,
            is_move_unverified: false,
            wrong_address: None,
            last_error: None,
        };
        let mut reconciler = MembershipReconciler::default();
        let mut reachability_changes = |reachable, silent_ms| {
            let observation = ManagerObservation {
                id,
                voter: true,
                raft_address: String::new(),
                moved: false,
                reachable,
                stable_ms: 0,
                silent_ms,
            };
            reconciler.reachability_changes(&[observation], std::slice::from_ref(&member))
        };
        assert!(
            reachability_changes(false, 4_999).is_empty(),
            "an election or a restart"
        );
        assert_eq!(
            reachability_changes(false, 5_000),
            [("manager-2".to_owned(), false)]
        );
        assert!(reachability_changes(false, 60_000).is_empty());
        assert_eq!(
            reachability_changes(true, 0),
            [("manager-2".to_owned(), true)]
        );
        assert!(reachability_changes(true, 0).is_empty());
    }
}
