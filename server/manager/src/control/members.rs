//! The leader keeps the group's membership in order: it promotes, moves, removes, and finishes what was left half done.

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

use super::Control;
use crate::propose::propose;

/// A learner may be so many entries behind and still count as caught up.
const CAUGHT_UP_WITHIN: u64 = 250;
/// A joint membership that stands for so long was left by somebody else.
const JOINT_AFTER: Duration = Duration::from_secs(3);

/// A manager that was not reached for so long is worth a line in the log.
const SILENT_MS: u64 = 5_000;

/// What one leader has seen of the members, and the change that it is making.
#[derive(Default)]
pub struct Keeper {
    /// When each was reached last; until then, when it was first seen here.
    reached: HashMap<Uuid, Instant>,
    stable: HashMap<Uuid, Instant>,
    joint: Option<Instant>,
    /// Of whom the log tells that they do not answer.
    silent: HashSet<Uuid>,
    change: Option<JoinHandle<()>>,
}

impl Keeper {
    /// Looks once, and begins at most one change.
    pub fn step(&mut self, control: &Arc<Control>) {
        let busy = self.change.as_ref().is_some_and(|it| !it.is_finished());
        let status = control.group.status();
        let observed = self.observe(control, &status, Instant::now(), busy);
        for (name, answers) in self.news(&observed.managers, &status.members) {
            match answers {
                true => tracing::info!("{name} answers again"),
                false => tracing::warn!("{name} does not answer this leader"),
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

    /// Who answers again, and who (`false`) has fallen silent: each once, by name.
    fn news(
        &mut self,
        observed: &[ManagerObservation],
        members: &[MemberStatus],
    ) -> Vec<(String, bool)> {
        self.silent
            .retain(|id| observed.iter().any(|it| it.id == *id));
        let mut news = Vec::new();
        for (manager, member) in observed.iter().zip(members) {
            let name = &member.node.name;
            if manager.reachable && self.silent.remove(&manager.id) {
                news.push((name.clone(), true));
            }
            if manager.silent_ms >= SILENT_MS && self.silent.insert(manager.id) {
                news.push((name.clone(), false));
            }
        }
        news
    }

    fn observe(
        &mut self,
        control: &Control,
        status: &GroupStatus,
        now: Instant,
        busy: bool,
    ) -> GroupObservation {
        let is_member = |id: &Uuid| status.members.iter().any(|it| it.id == *id);
        self.reached.retain(|id, _| is_member(id));
        self.stable.retain(|id, _| is_member(id));
        if !status.joint || busy {
            self.joint = None;
        } else {
            self.joint.get_or_insert(now);
        }
        let last = status.last_log_index.unwrap_or(0);
        let state = control.group.stale().state;
        let managers = status.members.iter().map(|member| {
            let told = state.manager(member.id).map(node_of);
            self.observe_one(member, told, last, now)
        });
        let managers = managers.collect();
        GroupObservation {
            joint: self.joint.is_some_and(|at| now - at >= JOINT_AFTER),
            managers,
        }
    }

    fn observe_one(
        &mut self,
        member: &MemberStatus,
        told: Option<ManagerNode>,
        last: u64,
        now: Instant,
    ) -> ManagerObservation {
        let reachable = member.reachable == Some(true);
        if reachable {
            self.reached.insert(member.id, now);
        }
        let caught_up = member
            .matched
            .is_some_and(|matched| matched + CAUGHT_UP_WITHIN >= last);
        if !(reachable && caught_up) {
            self.stable.remove(&member.id);
        }
        let stable_ms = match reachable && caught_up {
            true => millis(now - *self.stable.entry(member.id).or_insert(now)),
            false => 0,
        };
        let reached = *self.reached.entry(member.id).or_insert(now);
        ManagerObservation {
            id: member.id,
            voter: member.voter,
            raft_address: member.node.raft_address.clone(),
            moved: new_node(member, told).is_some(),
            reachable,
            stable_ms,
            silent_ms: millis(now.saturating_duration_since(reached)),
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
fn new_node(member: &MemberStatus, told: Option<ManagerNode>) -> Option<ManagerNode> {
    let registered = told.filter(|it| it.raft_address == member.node.raft_address);
    let newest = member.moved.clone().or(registered)?;
    (newest != member.node && !member.is_move_unverified).then_some(newest)
}

async fn execute(control: Arc<Control>, step: MembershipStep, members: Vec<MemberStatus>) {
    let find = |id: Uuid| members.iter().find(|it| it.id == id);
    let name = |id: Uuid| find(id).map_or_else(|| id.to_string(), |it| it.node.name.clone());
    let deadline = Instant::now() + MEMBERSHIP_CHANGE_TIMEOUT;
    let (done, told) = match step {
        MembershipStep::FinishJoint => {
            tracing::warn!("finishing a change of voters that was left half done");
            (control.group.finish_joint().await, None)
        }
        MembershipStep::Promote(id) => {
            tracing::info!("{} has caught up: promoting it to voter", name(id));
            let told = (id, ManagerChange::Promoted, "caught up and stable".into());
            (control.group.promote(id, deadline).await, Some(told))
        }
        MembershipStep::Move(id) => {
            let told = control.group.stale().state.manager(id).map(node_of);
            let Some(node) = find(id).and_then(|member| new_node(member, told)) else {
                return;
            };
            tracing::info!("{} is now at {}", name(id), node.raft_address);
            let told = (id, ManagerChange::Moved, node.raft_address.clone());
            (control.group.move_member(id, node).await, Some(told))
        }
        MembershipStep::Remove { id, reason } => {
            tracing::warn!("removing {}: {reason}", name(id));
            let told = (id, ManagerChange::Removed, reason);
            (control.group.remove(id, deadline).await, Some(told))
        }
    };
    match (done, told) {
        (Ok(()), Some((id, change, by))) => tell(&control, changed(id, name(id), change, by)).await,
        (Ok(()), None) => {}
        (Err(MembershipError::NoLeader), _) => {}
        (Err(error), _) => tracing::warn!("cannot change the membership: {error}"),
    }
}

/// The entry that tells of a change.
pub fn changed(id: Uuid, name: String, change: ManagerChange, by: String) -> Command {
    Command::ChangeManager {
        id,
        name,
        change,
        by,
    }
}

/// Puts a change into the event trail, and into the audit trail.
async fn tell(control: &Control, command: Command) {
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
        let mut keeper = Keeper::default();
        let mut news = |reachable, silent_ms| {
            let seen = ManagerObservation {
                id,
                voter: true,
                raft_address: String::new(),
                moved: false,
                reachable,
                stable_ms: 0,
                silent_ms,
            };
            keeper.news(&[seen], std::slice::from_ref(&member))
        };
        assert!(news(false, 4_999).is_empty(), "an election or a restart");
        assert_eq!(news(false, 5_000), [("manager-2".to_owned(), false)]);
        assert!(news(false, 60_000).is_empty());
        assert_eq!(news(true, 0), [("manager-2".to_owned(), true)]);
        assert!(news(true, 0).is_empty());
    }
}
