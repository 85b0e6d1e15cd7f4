//! Computes the nodes' progress in applying the newest version.

use krakend_api::{Node, NodeState, RolloutProgress};

use super::format;
use super::sort::SortExt;

/// A node's status in applying its desired version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyStatus {
    /// The node has no desired version yet.
    None,
    Applied,
    Applying,
    /// The node cannot receive the version, because it is not active.
    Pending,
    Refused,
}

impl ApplyStatus {
    /// Returns the label next to the status mark.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::None => "no version",
            Self::Applied => "applied",
            Self::Applying => "applying",
            Self::Pending => "pending",
            Self::Refused => "refused",
        }
    }
}

/// Returns the status of `node` in applying its desired version.
#[must_use]
pub fn apply_status(node: &Node) -> ApplyStatus {
    match node.desired_version {
        None => ApplyStatus::None,
        desired if node.applied_version == desired => ApplyStatus::Applied,
        _ if node.refusal.is_some() => ApplyStatus::Refused,
        _ if node.state == NodeState::Active => ApplyStatus::Applying,
        _ => ApplyStatus::Pending,
    }
}

/// Formats a node's version as `v42`, as `to v42` while it is being applied, or as `no version`.
#[must_use]
pub fn version_text(node: &Node) -> String {
    match (
        apply_status(node),
        node.applied_version,
        node.desired_version,
    ) {
        (ApplyStatus::Applying, _, Some(v)) => format!("to v{v}"),
        (_, Some(v), _) => format!("v{v}"),
        _ => "no version".to_owned(),
    }
}

/// Returns the nodes that a new version is sent to. This matches how the managers count them.
pub fn target_nodes(nodes: &[Node]) -> impl Iterator<Item = &Node> {
    let is_target = |n: &&Node| matches!(n.state, NodeState::Active | NodeState::Unreachable);
    nodes.iter().filter(is_target)
}

/// Returns the number of target nodes that run `version`, and the total number of target nodes.
#[must_use]
pub fn count_on_version(nodes: &[Node], version: u64) -> (u32, u32) {
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let running = target_nodes(nodes).filter(|n| n.applied_version == Some(version));
    (count(running.count()), count(target_nodes(nodes).count()))
}

/// Computes the current progress of `version` from the node list. `reported` is the progress according to a manager, which may be
/// seconds old.
#[must_use]
pub fn progress(nodes: &[Node], version: u64, reported: &RolloutProgress) -> RolloutProgress {
    let (applied, total) = count_on_version(nodes, version);
    let refused = target_nodes(nodes)
        .filter(|n| n.desired_version == Some(version) && apply_status(n) == ApplyStatus::Refused)
        .count();
    let refused = u32::try_from(refused).unwrap_or(u32::MAX);
    RolloutProgress {
        applied,
        refused,
        pending: total.saturating_sub(applied + refused),
        total,
        took_ms: reported.took_ms.filter(|_| applied == total),
    }
}

/// True while some node that could apply the version has not.
#[must_use]
pub fn is_running(progress: &RolloutProgress) -> bool {
    progress.total > 0 && progress.applied + progress.refused < progress.total
}

/// Formats progress as `7 of 12 applied`.
#[must_use]
pub fn progress_text(progress: &RolloutProgress) -> String {
    let applied = format::n_of_m(progress.applied.into(), progress.total.into());
    applied + " applied"
}

/// Formats progress as `7 of 12 applied, 4 pending, 1 refused`.
#[must_use]
pub fn detailed_progress_text(progress: &RolloutProgress) -> String {
    let mut text = progress_text(progress);
    for (count, label) in [(progress.pending, "pending"), (progress.refused, "refused")] {
        if count > 0 {
            text += &format!(", {} {label}", format::integer(count.into()));
        }
    }
    text
}

/// Returns the error ratio (0 to 1) and the highest p99 in milliseconds, first for the nodes that run `version` and then for the
/// others. Returns `None` unless both groups have traffic.
#[must_use]
pub fn compare_metrics(nodes: &[Node], version: u64) -> Option<[(f64, f64); 2]> {
    let side = |on_version: bool| {
        let (mut requests, mut errors, mut p99) = (0.0, 0.0, 0.0);
        for node in nodes.iter().filter(|n| n.state == NodeState::Active) {
            if (node.applied_version == Some(version)) == on_version {
                requests += node.requests_per_s.unwrap_or_default();
                errors += node.errors_per_s.unwrap_or_default();
                p99 = node.latency_p99_ms.unwrap_or_default().max(p99);
            }
        }
        (requests > 0.0).then(|| (errors / requests, p99))
    };
    Some([side(true)?, side(false)?])
}

/// Sorts unhealthy nodes first, then by name.
pub fn sort_unhealthy_first(nodes: &mut [Node]) {
    nodes.order_by(|a, b| rank(a).cmp(&rank(b)).then_with(|| a.name.cmp(&b.name)));
}

fn rank(node: &Node) -> u8 {
    match (node.state, apply_status(node)) {
        (NodeState::Down, _) => 0,
        (NodeState::Unreachable, _) => 1,
        (NodeState::Active, ApplyStatus::Refused) => 2,
        (NodeState::Active, _) if node.ready == Some(false) => 3,
        (NodeState::Active, _) => 4,
        (NodeState::Removed, _) => 5,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use krakend_api::GatewayKind;

    /// An active node that runs version 1.
    pub(crate) fn node(name: &str) -> Node {
        Node {
            id: format!("{name}-id"),
            name: name.to_owned(),
            fleet: "default".to_owned(),
            state: NodeState::Active,
            state_since: "2026-11-17T13:00:00Z".to_owned(),
            removal_reason: None,
            down_at: None,
            gateway_address: "127.0.0.1:8080".to_owned(),
            gossip_address: "127.0.0.1:7000".to_owned(),
            gateway: GatewayKind::Embedded,
            gateway_version: "0.1.0".to_owned(),
            version: "0.1.0".to_owned(),
            joined_at: "2026-11-17T12:00:00Z".to_owned(),
            labels: std::collections::BTreeMap::new(),
            capabilities: Vec::new(),
            ephemeral: false,
            overrides: std::collections::BTreeMap::new(),
            ejected_hosts: Vec::new(),
            desired_version: Some(1),
            applied_version: Some(1),
            applied_digest: None,
            applied_generation: Some(1),
            applied_at: None,
            refusal: None,
            ready: Some(true),
            holds_seat: true,
            gossip_blocked_since: None,
            lease_expires_at: None,
            free_version_since: None,
            requests_per_s: Some(10.0),
            errors_per_s: Some(0.0),
            latency_p99_ms: Some(5.0),
            recent_requests_per_s: Vec::new(),
            memory_bytes: None,
            cpu_percent: None,
            connections: None,
            draining_since: None,
            drift: None,
            duplicate_since: None,
            duplicate_addresses: Vec::new(),
            moved: None,
            session_manager: None,
            heard_at: None,
            relayed_by: None,
            conditions: Vec::new(),
            cut_off_until: None,
            gossip: None,
        }
    }

    #[test]
    fn a_node_behind_is_applying_only_while_it_answers() {
        let mut behind = node("a");
        behind.desired_version = Some(2);
        assert_eq!(apply_status(&behind), ApplyStatus::Applying);
        assert_eq!(version_text(&behind), "to v2");
        behind.state = NodeState::Unreachable;
        assert_eq!(apply_status(&behind), ApplyStatus::Pending);
        assert_eq!(version_text(&behind), "v1");
        behind.refusal = Some("port in use".to_owned());
        assert_eq!(apply_status(&behind), ApplyStatus::Refused);
        // An earlier refusal is irrelevant once the node runs the desired version.
        behind.applied_version = Some(2);
        assert_eq!(apply_status(&behind), ApplyStatus::Applied);
    }

    #[test]
    fn a_version_is_compared_with_the_previous_one_while_both_serve() {
        let mut nodes = vec![node("a"), node("b"), node("c")];
        assert_eq!(compare_metrics(&nodes, 2), None);
        nodes[0].applied_version = Some(2);
        nodes[0].errors_per_s = Some(1.0);
        nodes[2].latency_p99_ms = Some(80.0);
        assert_eq!(compare_metrics(&nodes, 2), Some([(0.1, 5.0), (0.0, 80.0)]));
        nodes[0].state = NodeState::Unreachable;
        assert_eq!(compare_metrics(&nodes, 2), None);
    }

    #[test]
    fn nodes_sort_by_health_and_then_by_name() {
        let mut nodes = vec![node("b"), node("a"), node("z"), node("y")];
        nodes[2].state = NodeState::Unreachable;
        nodes[3].state = NodeState::Down;
        sort_unhealthy_first(&mut nodes);
        let names: Vec<_> = nodes.iter().map(|n| n.name.as_str()).collect();
        assert_eq!(names, ["y", "z", "a", "b"]);
    }

    #[test]
    fn nodes_that_are_down_or_removed_are_in_no_count_of_a_version() {
        let mut nodes = vec![node("a"), node("b"), node("c"), node("d")];
        nodes[0].state = NodeState::Down;
        nodes[1].state = NodeState::Removed;
        nodes[2].state = NodeState::Unreachable;
        assert_eq!(count_on_version(&nodes, 1), (2, 2));
        nodes[3].desired_version = Some(2);
        nodes[3].refusal = Some("port in use".to_owned());
        let current = progress(&nodes, 2, &RolloutProgress::default());
        assert_eq!(
            (
                current.applied,
                current.refused,
                current.pending,
                current.total
            ),
            (0, 1, 1, 2)
        );
    }

    #[test]
    fn a_rollout_that_some_refused_is_not_running() {
        let progress = RolloutProgress {
            applied: 2,
            refused: 1,
            total: 3,
            ..Default::default()
        };
        assert!(!is_running(&progress));
        assert!(is_running(&RolloutProgress {
            total: 3,
            ..Default::default()
        }));
        assert!(!is_running(&RolloutProgress::default()));
    }
}
