//! Filters, sorts and totals the rows of the node table.

use std::cmp::Ordering;

use krakend_api::{Manager, Node, NodeState};

use super::clock;
pub use super::columns::NodeColumn;
use super::rollout::{self, ApplyStatus};
use super::sort::SortExt;
use super::stable_order::StableRowOrder;

/// The columns to sort by, primary key first. `true` means descending.
pub type NodeSortOrder = Vec<(NodeColumn, bool)>;

/// Sorts unhealthy nodes first, then by descending p99 latency.
#[must_use]
pub fn default_order() -> NodeSortOrder {
    vec![(NodeColumn::State, true), (NodeColumn::P99, true)]
}

/// Returns the sort order after a click on a column header. The column becomes the primary key, and the previous one the
/// secondary key. A click on the primary key reverses its direction.
#[must_use]
pub fn order_after_click(order: &NodeSortOrder, column: NodeColumn) -> NodeSortOrder {
    match order.first() {
        Some((first, descending)) if *first == column => {
            let mut reversed = order.clone();
            reversed[0] = (column, !descending);
            reversed
        }
        first => {
            let mut out = vec![(column, column.descending_by_default())];
            out.extend(first.copied());
            out
        }
    }
}

/// The user's filter for the node table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFilter {
    /// Lower-case text to search for in the id, host, addresses and labels (`zone=ams`).
    pub text: String,
    pub state: Option<NodeState>,
    pub configuration: VersionStatusFilter,
    /// The key of the label to group rows by, or an empty string for no grouping.
    pub group: String,
}

/// Filters nodes by their status relative to their desired version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VersionStatusFilter {
    #[default]
    Any,
    Newest,
    Behind,
    Refused,
    Drifted,
}

impl VersionStatusFilter {
    /// All options, with their names in the URL.
    pub const ALL: [(Self, &'static str); 5] = [
        (Self::Any, "any"),
        (Self::Newest, "newest"),
        (Self::Behind, "behind"),
        (Self::Refused, "refused"),
        (Self::Drifted, "drifted"),
    ];
}

impl NodeFilter {
    /// Whether the node passes the filter.
    #[must_use]
    pub fn matches(&self, node: &Node) -> bool {
        self.state.is_none_or(|state| state == node.state)
            && self.matches_configuration(node)
            && (self.text.is_empty() || self.matches_text(node))
    }

    fn matches_text(&self, node: &Node) -> bool {
        let id = format!("krakend_{}", node.id);
        [&id, &node.name, &node.gateway_address, &node.gossip_address]
            .into_iter()
            .chain(&labels(node))
            .any(|field| field.to_lowercase().contains(&self.text))
    }

    fn matches_configuration(&self, node: &Node) -> bool {
        let step = rollout::apply_status(node);
        match self.configuration {
            VersionStatusFilter::Any => true,
            VersionStatusFilter::Newest => step == ApplyStatus::Applied,
            VersionStatusFilter::Behind => {
                matches!(step, ApplyStatus::Applying | ApplyStatus::Pending)
            }
            VersionStatusFilter::Refused => step == ApplyStatus::Refused,
            VersionStatusFilter::Drifted => node.drift.is_some(),
        }
    }
}

/// The node ids in display order, with the inputs that determine it: the filter, the sort order and each node's severity.
pub type NodeRowOrder = StableRowOrder<String, (NodeFilter, NodeSortOrder), Vec<(String, u8)>>;

/// Computes the rows that follow `previous`. Rows do not move if only metrics changed, or while the user is `busy` with the
/// table.
#[must_use]
pub fn stable_rows(
    previous: Option<&NodeRowOrder>,
    nodes: &[Node],
    criteria: (NodeFilter, NodeSortOrder),
    busy: bool,
) -> NodeRowOrder {
    let sorted = rows(nodes, &criteria.0, &criteria.1);
    let sorted = sorted.into_iter().map(|at| nodes[at].id.clone()).collect();
    let mut states: Vec<_> = nodes.iter().map(|n| (n.id.clone(), severity(n))).collect();
    states.order_by(Ord::cmp);
    StableRowOrder::next(previous, sorted, criteria, states, busy)
}

/// Returns the indexes of the matching nodes, in sorted order.
#[must_use]
pub fn rows(nodes: &[Node], filter: &NodeFilter, order: &NodeSortOrder) -> Vec<usize> {
    let mut out: Vec<usize> = (0..nodes.len())
        .filter(|at| filter.matches(&nodes[*at]))
        .collect();
    out.order_by(|a, b| {
        let (a, b) = (&nodes[*a], &nodes[*b]);
        let (group_a, group_b) = (a.labels.get(&filter.group), b.labels.get(&filter.group));
        // Nodes without the grouping label come last.
        let grouped = (group_a.is_none(), group_a).cmp(&(group_b.is_none(), group_b));
        let sorted = order
            .iter()
            .map(|(column, descending)| compare(a, b, *column, *descending));
        std::iter::once(grouped)
            .chain(sorted)
            .find(|o| *o != Ordering::Equal)
            .unwrap_or_else(|| a.name.cmp(&b.name).then_with(|| a.id.cmp(&b.id)))
    });
    out
}

fn compare(a: &Node, b: &Node, column: NodeColumn, descending: bool) -> Ordering {
    let directed = |o: Ordering| if descending { o.reverse() } else { o };
    match column {
        NodeColumn::State => directed(severity(a).cmp(&severity(b))),
        NodeColumn::Node => directed(a.id.cmp(&b.id)),
        NodeColumn::Host => directed(a.name.cmp(&b.name)),
        NodeColumn::Configuration => directed(a.applied_version.cmp(&b.applied_version)),
        NodeColumn::Generation => directed(a.applied_generation.cmp(&b.applied_generation)),
        NodeColumn::Requests => compare_optional(a.requests_per_s, b.requests_per_s, descending),
        NodeColumn::Errors => compare_optional(error_ratio(a), error_ratio(b), descending),
        NodeColumn::P99 => compare_optional(a.latency_p99_ms, b.latency_p99_ms, descending),
        NodeColumn::Cpu => compare_optional(a.cpu_percent, b.cpu_percent, descending),
        NodeColumn::Memory => directed(a.memory_bytes.cmp(&b.memory_bytes)),
        NodeColumn::Runtime => directed(a.gateway_version.cmp(&b.gateway_version)),
        NodeColumn::Lease => directed(a.lease_expires_at.cmp(&b.lease_expires_at)),
        NodeColumn::Connections => directed(a.connections.cmp(&b.connections)),
        NodeColumn::Address => directed(a.gateway_address.cmp(&b.gateway_address)),
        NodeColumn::NodeVersion => directed(a.version.cmp(&b.version)),
        NodeColumn::Manager => directed(a.session_manager.cmp(&b.session_manager)),
        NodeColumn::Labels => directed(a.labels.cmp(&b.labels)),
        NodeColumn::Joined => directed(a.joined_at.cmp(&b.joined_at)),
    }
}

/// Compares optional numbers. Missing values sort last in both directions.
fn compare_optional(a: Option<f64>, b: Option<f64>, descending: bool) -> Ordering {
    match (a, b) {
        (Some(a), Some(b)) if descending => b.total_cmp(&a),
        (Some(a), Some(b)) => a.total_cmp(&b),
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
        (None, None) => Ordering::Equal,
    }
}

/// Ranks how urgently a node needs attention. Higher is more urgent, and removed nodes rank lowest.
#[must_use]
pub fn severity(node: &Node) -> u8 {
    match (node.state, rollout::apply_status(node)) {
        (NodeState::Down, _) => 6,
        (NodeState::Unreachable, _) => 5,
        (NodeState::Active, ApplyStatus::Refused) => 4,
        (NodeState::Active, _) if !node.conditions.is_empty() => 4,
        (NodeState::Active, _) if node.ready == Some(false) || node.duplicate_since.is_some() => 3,
        (NodeState::Active, _) if node.drift.is_some() || node.draining_since.is_some() => 2,
        (NodeState::Active, _) => 1,
        (NodeState::Removed, _) => 0,
    }
}

/// Returns the fraction of requests that failed, or `None` if there were no requests.
#[must_use]
pub fn error_ratio(node: &Node) -> Option<f64> {
    let requests = node.requests_per_s.filter(|r| *r > 0.0)?;
    Some((node.errors_per_s? / requests).clamp(0.0, 1.0))
}

/// Appends the node's removal reason, if any, to a formatted time: `12 Nov, 09:14, stopped by its operator`.
#[must_use]
pub fn with_removal_reason(node: &Node, when: String) -> String {
    match &node.removal_reason {
        Some(reason) => when + ", " + reason,
        None => when,
    }
}

/// Formats each of a node's labels like `zone=ams`.
#[must_use]
pub fn labels(node: &Node) -> Vec<String> {
    node.labels
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect()
}

/// Keys of labels that rows can be grouped by.
#[must_use]
pub fn label_keys(nodes: &[Node]) -> Vec<String> {
    const MAX_KEYS: usize = 32;
    let mut keys: Vec<String> = Vec::new();
    for key in nodes.iter().flat_map(|n| n.labels.keys()) {
        if let (Err(at), true) = (keys.binary_search(key), keys.len() < MAX_KEYS) {
            keys.insert(at, key.clone());
        }
    }
    keys
}

/// Counts the nodes that have not been removed from the fleet.
#[must_use]
pub fn count_members(nodes: &[Node]) -> usize {
    let count_members = |n: &&Node| n.state != NodeState::Removed;
    nodes.iter().filter(count_members).count()
}

/// Returns the shortest remaining lease among the nodes that hold a seat, in milliseconds.
#[must_use]
pub fn shortest_lease(nodes: &[Node], now_ms: i64) -> Option<i64> {
    let seated = nodes.iter().filter(|n| n.holds_seat);
    let leases = seated.filter_map(|n| n.lease_expires_at.as_deref().and_then(clock::parse));
    leases.map(|at| at - now_ms).min()
}

/// The values of the totals row at the top of the node table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FleetTotals {
    /// The number of nodes that have not been removed.
    pub total: usize,
    /// The number of nodes that currently report a request rate.
    pub reporting: usize,
    pub requests_per_s: Option<f64>,
    pub error_ratio: Option<f64>,
    pub cpu_percent: Option<f64>,
    pub memory_bytes: Option<u64>,
    /// The time left on the shortest lease.
    pub lease_left_ms: Option<i64>,
}

/// Aggregates the nodes' metrics. Percentiles cannot be added up, so the fleet's come from merged sketches instead.
#[must_use]
pub fn totals(nodes: &[Node], now_ms: i64) -> FleetTotals {
    let members: Vec<&Node> = nodes
        .iter()
        .filter(|n| n.state != NodeState::Removed)
        .collect();
    let reported = |of: fn(&Node) -> Option<f64>| -> Vec<f64> {
        members.iter().filter_map(|n| of(n)).collect()
    };
    let requests = reported(|n| n.requests_per_s);
    let errors: f64 = reported(|n| n.errors_per_s).iter().sum();
    let cpu = reported(|n| n.cpu_percent);
    let memory: Vec<u64> = members.iter().filter_map(|n| n.memory_bytes).collect();
    let total_rate: f64 = requests.iter().sum();
    FleetTotals {
        total: members.len(),
        reporting: requests.len(),
        requests_per_s: (!requests.is_empty()).then_some(total_rate),
        error_ratio: (total_rate > 0.0).then(|| (errors / total_rate).clamp(0.0, 1.0)),
        cpu_percent: (!cpu.is_empty()).then(|| cpu.iter().sum::<f64>() / cpu.len() as f64),
        memory_bytes: (!memory.is_empty()).then(|| memory.iter().sum()),
        lease_left_ms: shortest_lease(nodes, now_ms),
    }
}

/// Returns the shell commands that make a machine join the fleet with the token in the file `join-token`. They append to the
/// settings file, because a standalone gateway may already be configured there.
#[must_use]
pub fn join_commands(managers: Option<&[Manager]>) -> String {
    let addresses = managers.into_iter().flatten();
    let addresses =
        Vec::from_iter(addresses.map(|manager| format!("\"{}\"", manager.node_address)));
    let seed = match addresses.as_slice() {
        [] => "<manager>:7000".to_owned(),
        all => format!("[{}]", all.join(", ")),
    };
    format!(
        "sudo install -D -m 600 -o krakend join-token /etc/krakend/join-token
sudo grep -qs '^seed:' /etc/krakend/service.yml || echo 'seed: {seed}' | sudo tee -a /etc/krakend/service.yml
sudo systemctl enable --now krakend-node"
    )
}

/// Returns the half-open range of rows to render: the visible ones and a few more on each side.
#[must_use]
pub fn visible_range(scroll_px: f64, height_px: f64, row_px: f64, rows: usize) -> (usize, usize) {
    const OVERSCAN_ROWS: usize = 12;
    let first = (scroll_px / row_px).max(0.0) as usize;
    let visible = (height_px / row_px).ceil().max(1.0) as usize;
    let from = first.saturating_sub(OVERSCAN_ROWS).min(rows);
    (from, (first + visible + OVERSCAN_ROWS).min(rows))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pure::rollout::tests::node;

    fn names(nodes: &[Node], filter: &NodeFilter, order: &NodeSortOrder) -> Vec<String> {
        let rows = rows(nodes, filter, order);
        rows.into_iter().map(|at| nodes[at].name.clone()).collect()
    }

    #[test]
    fn trouble_comes_first_then_the_slowest_and_removed_last() {
        let mut nodes = vec![node("quick"), node("slow"), node("silent"), node("gone")];
        nodes[1].latency_p99_ms = Some(900.0);
        nodes[2].state = NodeState::Unreachable;
        nodes[3].state = NodeState::Removed;
        let visible = names(&nodes, &NodeFilter::default(), &default_order());
        assert_eq!(visible, ["silent", "slow", "quick", "gone"]);
    }

    #[test]
    fn healthy_nodes_do_not_change_places_and_one_in_trouble_does() {
        let mut nodes = vec![node("a"), node("b")];
        let criteria = || (NodeFilter::default(), default_order());
        let first = stable_rows(None, &nodes, criteria(), false);
        assert_eq!(first.rows, ["a-id", "b-id"]);
        nodes[1].latency_p99_ms = Some(900.0);
        let slower = stable_rows(Some(&first), &nodes, criteria(), false);
        assert_eq!(slower.rows, first.rows);
        nodes[1].state = NodeState::Unreachable;
        let busy = stable_rows(Some(&slower), &nodes, criteria(), true);
        assert_eq!(busy.rows, first.rows);
        let later = stable_rows(Some(&busy), &nodes, criteria(), false);
        assert_eq!(later.rows, ["b-id", "a-id"]);
    }

    #[test]
    fn a_missing_number_is_last_both_ways() {
        let mut nodes = vec![node("none"), node("low"), node("high")];
        nodes[0].requests_per_s = None;
        nodes[2].requests_per_s = Some(70.0);
        for (descending, expected) in [
            (true, ["high", "low", "none"]),
            (false, ["low", "high", "none"]),
        ] {
            let order = vec![(NodeColumn::Requests, descending)];
            assert_eq!(names(&nodes, &NodeFilter::default(), &order), expected);
        }
    }

    #[test]
    fn a_second_click_turns_and_another_column_pushes_the_first_to_second() {
        let order = order_after_click(&default_order(), NodeColumn::Host);
        assert_eq!(
            order,
            vec![(NodeColumn::Host, false), (NodeColumn::State, true)]
        );
        assert_eq!(
            order_after_click(&order, NodeColumn::Host)[0],
            (NodeColumn::Host, true)
        );
    }

    #[test]
    fn a_filter_looks_at_id_host_and_address() {
        let mut nodes = vec![node("gw-par-1"), node("gw-fra-1")];
        nodes[1].gateway_address = "10.0.0.7:8080".to_owned();
        for (text, expected) in [
            ("par", "gw-par-1"),
            ("10.0.0.7", "gw-fra-1"),
            ("krakend_gw-fra", "gw-fra-1"),
        ] {
            let filter = NodeFilter {
                text: text.to_owned(),
                ..NodeFilter::default()
            };
            assert_eq!(names(&nodes, &filter, &default_order()), [expected]);
        }
        nodes[0].refusal = Some("no".to_owned());
        nodes[0].desired_version = Some(2);
        let filter = NodeFilter {
            configuration: VersionStatusFilter::Refused,
            ..NodeFilter::default()
        };
        assert_eq!(names(&nodes, &filter, &default_order()), ["gw-par-1"]);
    }

    #[test]
    fn labels_are_found_and_keep_rows_together() {
        let mut nodes = vec![node("a"), node("b"), node("c"), node("d")];
        for (node, zone) in nodes[1..].iter_mut().zip(["fra", "ams", "fra"]) {
            node.labels.insert("zone".to_owned(), zone.to_owned());
        }
        assert_eq!(label_keys(&nodes), ["zone"]);
        let mut filter = NodeFilter {
            group: "zone".to_owned(),
            ..NodeFilter::default()
        };
        assert_eq!(
            names(&nodes, &filter, &default_order()),
            ["c", "b", "d", "a"]
        );
        filter.text = "zone=fra".to_owned();
        assert_eq!(names(&nodes, &filter, &default_order()), ["b", "d"]);
    }

    #[test]
    fn sums_leave_out_who_is_removed_and_who_does_not_report() {
        let mut nodes = vec![node("a"), node("b"), node("c")];
        nodes[0].errors_per_s = Some(2.0);
        nodes[1].requests_per_s = None;
        nodes[2].state = NodeState::Removed;
        let totals = totals(&nodes, 0);
        assert_eq!((totals.total, totals.reporting), (2, 1));
        assert_eq!(totals.requests_per_s, Some(10.0));
        assert_eq!(totals.error_ratio, Some(0.2));
    }

    #[test]
    fn a_lease_that_nobody_renews_any_more_is_not_the_shortest() {
        let mut nodes = vec![node("a"), node("b"), node("gone")];
        assert_eq!(shortest_lease(&nodes, 0), None);
        for (node, second) in nodes.iter_mut().zip([9, 7, 2]) {
            node.lease_expires_at = Some(format!("1970-01-01T00:00:0{second}Z"));
        }
        nodes[2].holds_seat = false;
        assert_eq!(shortest_lease(&nodes, 1_000), Some(6_000));
    }

    #[test]
    fn a_machine_joins_by_the_steps_of_the_guide() {
        let commands = join_commands(None).replace("<manager>", "manager-1.example.org");
        let guide = include_str!("../../../deploy/handbook/guides/add-node.md");
        assert!(guide.contains(&commands), "{commands}");
    }

    #[test]
    fn a_removed_node_tells_why() {
        let mut node = node("gone");
        let describe = |node: &Node| with_removal_reason(node, "12 Nov, 09:14".to_owned());
        assert_eq!(describe(&node), "12 Nov, 09:14");
        node.removal_reason = Some("stopped by its operator".to_owned());
        assert_eq!(describe(&node), "12 Nov, 09:14, stopped by its operator");
    }

    #[test]
    fn only_about_forty_of_a_thousand_rows_are_rendered() {
        let (from, to) = visible_range(360.0 * 36.0, 700.0, 36.0, 1000);
        assert_eq!(from, 348);
        assert!((40..60).contains(&(to - from)), "{from} to {to}");
        assert_eq!(visible_range(0.0, 700.0, 36.0, 5), (0, 5));
    }
}
