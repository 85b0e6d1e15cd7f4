//! What a state is called, and the mark beside it: the same on every page.

use krakend_api::{ManagerRole, Node, NodeState};

use super::event::Mark;
use super::rollout::Step;

/// Mark and word of a node: its state, or what is more urgent about it.
#[must_use]
pub fn of(node: &Node) -> (Mark, &'static str) {
    match node.state {
        NodeState::Active if node.duplicate_since.is_some() => (Mark::Unreachable, "duplicate id"),
        NodeState::Active if node.draining_since.is_some() => (Mark::Held, "drained"),
        NodeState::Active if node.ready == Some(false) => (Mark::Unreachable, "not ready"),
        state => of_node(state),
    }
}

/// Mark and word of a node's state.
#[must_use]
pub fn of_node(state: NodeState) -> (Mark, &'static str) {
    match state {
        NodeState::Active => (Mark::Active, "active"),
        NodeState::Unreachable => (Mark::Unreachable, "unreachable"),
        NodeState::Down => (Mark::Down, "down"),
        NodeState::Removed => (Mark::Removed, "removed"),
    }
}

/// Mark and word of a manager's role.
#[must_use]
pub fn of_manager(role: ManagerRole) -> (Mark, &'static str) {
    match role {
        ManagerRole::Leader => (Mark::Leader, "leader"),
        ManagerRole::Follower => (Mark::Follower, "follower"),
        ManagerRole::Learner => (Mark::Learner, "learner"),
        ManagerRole::Unreachable => (Mark::ManagerUnreachable, "unreachable"),
    }
}

/// Mark of a step of publishing.
#[must_use]
pub fn of_step(step: Step) -> Mark {
    match step {
        Step::Applied => Mark::Applied,
        Step::Applying => Mark::Applying,
        Step::Refused => Mark::Refused,
        Step::Pending | Step::None => Mark::Pending,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pure::rollout::tests::node;

    #[test]
    fn a_drained_node_is_not_called_active() {
        let mut drained = node("a");
        assert_eq!(of(&drained), (Mark::Active, "active"));
        drained.draining_since = Some("2026-11-17T13:00:00Z".to_owned());
        assert_eq!(of(&drained), (Mark::Held, "drained"));
        drained.state = NodeState::Down;
        assert_eq!(of(&drained), (Mark::Down, "down"));
    }
}
