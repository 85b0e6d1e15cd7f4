//! The labels and status marks of node and manager states, so that they are the same on every page.

use krakend_api::{ManagerRole, Node, NodeState};

use super::event::StatusMark;
use super::rollout::ApplyStatus;

/// Returns the status mark and label of a node: its state, or a more urgent condition such as a duplicate id.
#[must_use]
pub fn for_node(node: &Node) -> (StatusMark, &'static str) {
    match node.state {
        NodeState::Active if node.duplicate_since.is_some() => {
            (StatusMark::Unreachable, "duplicate id")
        }
        _ if node.cut_off_until.is_some() => (StatusMark::Unreachable, "no contact"),
        NodeState::Active if !node.conditions.is_empty() => (
            StatusMark::Unreachable,
            condition_label(&node.conditions[0].kind),
        ),
        NodeState::Active if node.draining_since.is_some() => (StatusMark::Held, "drained"),
        NodeState::Active if node.ready == Some(false) => (StatusMark::Unreachable, "not ready"),
        state => for_node_state(state),
    }
}

fn condition_label(kind: &str) -> &'static str {
    match kind {
        "no-session" => "no session",
        "version-behind" | "access-behind" => "behind",
        "not-accepting" => "not accepting",
        "clock-off" => "wrong clock",
        _ => "impaired",
    }
}

/// Returns the status mark and label of a node state.
#[must_use]
pub fn for_node_state(state: NodeState) -> (StatusMark, &'static str) {
    match state {
        NodeState::Active => (StatusMark::Active, "active"),
        NodeState::Unreachable => (StatusMark::Unreachable, "unreachable"),
        NodeState::Down => (StatusMark::Down, "down"),
        NodeState::Removed => (StatusMark::Removed, "removed"),
    }
}

/// Returns the status mark and label of a manager's role.
#[must_use]
pub fn for_manager(role: ManagerRole) -> (StatusMark, &'static str) {
    match role {
        ManagerRole::Leader => (StatusMark::Leader, "leader"),
        ManagerRole::Follower => (StatusMark::Follower, "follower"),
        ManagerRole::Learner => (StatusMark::Learner, "learner"),
        ManagerRole::Unreachable => (StatusMark::ManagerUnreachable, "unreachable"),
    }
}

/// Returns the status mark for a node's progress in applying a version.
#[must_use]
pub fn apply_status_mark(status: ApplyStatus) -> StatusMark {
    match status {
        ApplyStatus::Applied => StatusMark::Applied,
        ApplyStatus::Applying => StatusMark::Applying,
        ApplyStatus::Refused => StatusMark::Refused,
        ApplyStatus::Pending | ApplyStatus::None => StatusMark::Pending,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pure::rollout::tests::node;

    #[test]
    fn a_drained_node_is_not_called_active() {
        let mut drained = node("a");
        assert_eq!(for_node(&drained), (StatusMark::Active, "active"));
        drained.draining_since = Some("2026-11-17T13:00:00Z".to_owned());
        assert_eq!(for_node(&drained), (StatusMark::Held, "drained"));
        drained.state = NodeState::Down;
        assert_eq!(for_node(&drained), (StatusMark::Down, "down"));
    }
}
