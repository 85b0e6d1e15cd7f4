//! Detects that the group is running without this manager, because it was removed or only gossip reaches it. Such a manager sees
//! no leader, and would otherwise report that the whole group is down.

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_gossip::{ClusterHint, GossipHandle, GossipMember, MemberState};
use krakend_raft::{GroupHandle, StateView};
use uuid::Uuid;

use crate::clock;

/// After this long without a leader, any election has finished and gossip has spread the result.
const LEADER_SILENCE_MS: u64 = 10_000;

pub const REMOVED_MESSAGE: &str = "this manager was removed from the group, and serves no request: use another manager, and stop this one. To add it again, empty its `data_dir` and run `managers add`";

/// Returns a message that names the leader running without this manager, with advice. `None` while a leader is in contact, or if
/// gossip knows of no live leader.
pub fn left_out_reason(
    group: &GroupHandle,
    gossip: &GossipHandle,
    view: &StateView,
) -> Option<String> {
    if group.is_removed() {
        return Some(REMOVED_MESSAGE.into());
    }
    let silent = view.leader.is_none() && view.staleness_ms >= LEADER_SILENCE_MS;
    if !silent || view.state.meta().group_id.is_none() {
        return None;
    }
    let me = group.identity().manager_id;
    let leader = live_leader(me, &gossip.hint().borrow(), &gossip.members())?;
    let known = group.status().members;
    let known = known.into_iter().find(|member| member.id == leader);
    let name = known.map_or_else(|| leader.to_string(), |member| member.node.name);
    Some(format!(
        "{name} leads the group according to gossip, but does not contact this manager: port 7001 may be closed, or DNS may still have this manager's old address"
    ))
}

/// Returns the message of `left_out_reason` as an alarm.
pub fn alarm(group: &GroupHandle, gossip: &GossipHandle, view: &StateView) -> Option<ActiveAlarm> {
    Some(ActiveAlarm::new(
        AlarmKind::LeftOut,
        clock::now_ms().saturating_sub(view.staleness_ms),
        left_out_reason(group, gossip, view)?,
    ))
}

fn live_leader(me: Uuid, hint: &ClusterHint, members: &[GossipMember]) -> Option<Uuid> {
    let leader = hint.leader.as_ref()?.id;
    let is_alive =
        |member: &GossipMember| member.id == leader && member.state == MemberState::Alive;
    (leader != me && members.iter().any(is_alive)).then_some(leader)
}

#[cfg(test)]
mod tests {
    use krakend_gossip::{LeaderHint, MemberRole};

    use super::*;

    #[test]
    fn only_another_manager_that_lives_is_said_to_lead() {
        let [me, other] = [1, 2].map(Uuid::from_u128);
        let hint = |id| ClusterHint {
            leader: Some(LeaderHint {
                id,
                term: 3,
                node_addr: String::new(),
            }),
            ..ClusterHint::default()
        };
        let member = |state| GossipMember {
            id: other,
            role: MemberRole::Manager,
            addr: ([127, 0, 0, 1], 7000).into(),
            state,
        };
        let [alive, down] = [MemberState::Alive, MemberState::Down].map(member);
        let alive = [alive];
        assert_eq!(live_leader(me, &hint(other), &alive), Some(other));
        assert_eq!(live_leader(me, &hint(other), &[down]), None);
        assert_eq!(live_leader(me, &hint(me), &alive), None);
        assert_eq!(live_leader(me, &ClusterHint::default(), &alive), None);
    }
}
