//! Renders one row of the node table.

use crate::data::store::AppStore;
use crate::pages::traffic_widgets::error_percent;
use crate::pure::columns::NodeColumn;
use crate::pure::event::StatusMark;
use crate::pure::nodes::{error_ratio, labels, severity, with_removal_reason};
use crate::pure::rollout::{self, ApplyStatus};
use crate::pure::scope::PRESET_RANGES;
use crate::pure::sort::SortExt;
use crate::pure::status_label;
use crate::pure::{chart, clock, format};
use crate::ui::mark::MarkIcon;
use krakend_api::{GatewayKind, Node, NodeState};
use leptos::prelude::*;

/// A node is an outlier if its p99 exceeds the fleet's median by this factor.
const OUTLIER_FACTOR: f64 = 1.3;
const BAR_PX: f64 = 48.0;

/// Returns the median of the nodes' p99 latencies, or `None` if fewer than three nodes report one.
pub fn median_p99(nodes: &[Node]) -> Option<f64> {
    let mut values: Vec<f64> = nodes.iter().filter_map(|n| n.latency_p99_ms).collect();
    values.order_by(f64::total_cmp);
    (values.len() >= 3).then(|| values[values.len() / 2])
}

/// Renders a number, followed by its unit in a lighter colour.
pub fn with_unit(value: String, unit: &'static str) -> AnyView {
    if unit.is_empty() {
        return value.into_any();
    }
    view! { {value} " " <span class="unit">{unit}</span> }.into_any()
}

/// Renders the placeholder for a missing value.
pub fn no_data() -> AnyView {
    view! { <span class="none">{format::NO_DATA}</span> }.into_any()
}

/// Renders a latency, or the placeholder if there is none.
pub fn latency(ms: Option<f64>) -> AnyView {
    ms.map_or_else(no_data, |ms| {
        let (value, unit) = format::latency(ms);
        with_unit(value, unit)
    })
}

/// Renders a byte size with a suitable unit.
pub fn bytes(value: u64) -> AnyView {
    let text = format::bytes(value);
    match text.split_once(' ') {
        Some((number_cell, "MiB")) => with_unit(number_cell.to_owned(), "MiB"),
        Some((number_cell, "GiB")) => with_unit(number_cell.to_owned(), "GiB"),
        _ => text.into_any(),
    }
}

/// Returns the status mark and label for a node's progress towards its desired version.
pub fn version_status(node: &Node) -> (StatusMark, String) {
    if node.drift.is_some() {
        return (
            StatusMark::Drift,
            format!("{}, drifted", rollout::version_text(node)),
        );
    }
    let applied = node.applied_version.map(|v| format!("v{v}"));
    match (rollout::apply_status(node), applied, node.desired_version) {
        (ApplyStatus::None, _, _) => (StatusMark::Pending, "no version".to_owned()),
        (ApplyStatus::Applied, Some(v), _) => (StatusMark::Applied, v),
        (ApplyStatus::Applying, Some(v), Some(to)) => {
            (StatusMark::Applying, format!("{v} to v{to}"))
        }
        (ApplyStatus::Refused, _, Some(to)) => (StatusMark::Refused, format!("refused v{to}")),
        (ApplyStatus::Pending, Some(v), _) => (StatusMark::Held, format!("{v}, pending")),
        (step, _, _) => (
            status_label::apply_status_mark(step),
            rollout::version_text(node),
        ),
    }
}

/// Formats the gateway's kind and version, such as `KrakenD 2.13.8`.
pub fn runtime(node: &Node) -> String {
    let name = match node.gateway {
        GatewayKind::Krakend => "KrakenD",
        GatewayKind::Embedded => "embedded",
    };
    // The embedded gateway prefixes its version with the binary's name and a slash.
    let version = node.gateway_version.rsplit('/').next().unwrap_or_default();
    format!("{name} {version}")
}

/// The table-wide values that every row needs for rendering.
#[derive(Clone, PartialEq)]
pub struct NodeRowContext {
    pub columns: Vec<NodeColumn>,
    /// The key of the label that rows are grouped by. The labels column then shows only this label.
    pub group: String,
    /// The median of the nodes' p99 latencies, if enough nodes report one.
    pub median_p99: Option<f64>,
    /// The highest p99, which sets the scale of the latency bars.
    pub max_p99: f64,
}

/// The row of one node. It is updated in place, so that it does not lose the focus.
#[component]
pub fn NodeRow(store: AppStore, id: String, peers: Memo<NodeRowContext>) -> impl IntoView {
    let node = Memo::new(move |_| {
        let is_this_node = |n: &&Node| n.id == id;
        store
            .nodes
            .with(|n| n.value.iter().flatten().find(is_this_node).cloned())
    });
    move || {
        let render = |n: &Node| peers.with(|peers| cells(store, n, peers));
        node.with(|n| n.as_ref().map(render))
    }
}

fn cells(store: AppStore, node: &Node, peers: &NodeRowContext) -> AnyView {
    let (mark, label) = status_label::for_node(node);
    let class = match (node.state, severity(node)) {
        (NodeState::Removed, _) => "gone",
        (NodeState::Down, _) => "trouble",
        (_, 2..) => "attention",
        _ => "",
    };
    let id = format!("krakend_{}", node.id);
    let first = view! {
        <td class="c-state"><MarkIcon mark /> <span class="word">{label}</span></td>
        <td class="c-node"><code title=id>"krakend_" <b>{format::short_id(&node.id).to_owned()}</b></code></td>
        <td class="c-host"><a class="row-link" href=format!("/nodes/{}", node.id)>{node.name.clone()}</a></td>
    };
    let rest = match node.state {
        NodeState::Removed => removed_cell(store, node, peers.columns.len()).into_any(),
        _ => peers
            .columns
            .iter()
            .skip(NodeColumn::FIXED_COUNT)
            .map(|column| column_cell(store, node, *column, peers))
            .collect_view()
            .into_any(),
    };
    view! { <tr class=class data-testid="node-row" data-name=node.name.clone() data-state=status_label::for_node_state(node.state).1>{first} {rest}</tr> }.into_any()
}

fn removed_cell(store: AppStore, node: &Node, columns: usize) -> AnyView {
    let at = clock::parse(&node.state_since);
    let when = at.map(|at| store.zone().format_datetime(at, store.now_ms()));
    let text = format!(
        "removed {}; its statistics are kept until they expire",
        with_removal_reason(node, when.unwrap_or_default())
    );
    // The sparkline next to the request rate takes an extra column.
    let span = columns.saturating_sub(NodeColumn::FIXED_COUNT) + 1;
    view! { <td class="c-rest" colspan=span title=at.map(clock::format_utc)>{text}</td> }.into_any()
}

/// Draws the node's request rate over the selected range, up to when it stopped reporting. The shortest range uses the node's
/// recent samples, which have a finer resolution.
pub fn sparkline(store: AppStore, node: &Node, width: f64, height: f64) -> AnyView {
    let history = store.statistics.with(|s| {
        let mut all = s.value.iter().flat_map(|s| &s.nodes);
        all.find(|n| n.node_id == node.id)?
            .requests_over_time
            .clone()
    });
    let history = history.filter(|_| store.range_s.get() > PRESET_RANGES[0].seconds);
    let values = history.as_ref().unwrap_or(&node.recent_requests_per_s);
    let is_inactive = matches!(node.state, NodeState::Unreachable | NodeState::Down);
    let end = chart::trailing_gap_start(values).filter(|_| is_inactive);
    let end = end.map(|share| view! { <g class="moment t-warn"><line x1=share * width x2=share * width y1="0" y2=height /></g> });
    view! { <path class="line s-all" d=chart::sparkline(values, width, height) /> {end} }.into_any()
}

fn number_cell(class: &'static str, content: AnyView) -> AnyView {
    view! { <td class=class>{content}</td> }.into_any()
}

fn text(class: &'static str, text: String) -> AnyView {
    let title = text.clone();
    view! { <td class=class title=title>{text}</td> }.into_any()
}

fn column_cell(
    store: AppStore,
    node: &Node,
    column: NodeColumn,
    peers: &NodeRowContext,
) -> AnyView {
    let is_inactive = node.state != NodeState::Active;
    let if_active = |value: Option<f64>| value.filter(|_| !is_inactive);
    match column {
        NodeColumn::State | NodeColumn::Node | NodeColumn::Host => ().into_any(),
        NodeColumn::Configuration => {
            let (mark, label) = version_status(node);
            view! { <td class="c-configuration"><MarkIcon mark /> <span class="words" title=node.refusal.clone()>{label}</span></td> }.into_any()
        }
        NodeColumn::Generation => number_cell(
            "c-generation number",
            node.applied_generation
                .map_or_else(no_data, |g| format::integer(g).into_any()),
        ),
        NodeColumn::Requests => {
            let sparkline = sparkline(store, node, 60.0, 16.0);
            let rate = if_active(node.requests_per_s)
                .map_or_else(no_data, |r| format::tenths(r).into_any());
            view! {
                <td class="c-spark"><svg class="spark-cell" width="60" height="16" viewBox="0 0 60 16" aria-hidden="true">{sparkline}</svg></td>
                <td class="c-requests number">{rate} <span class="unit phone">" req/s"</span></td>
            }.into_any()
        }
        NodeColumn::Errors => number_cell(
            "c-errors number",
            if_active(error_ratio(node)).map_or_else(no_data, error_percent),
        ),
        NodeColumn::P99 => {
            let p99 = if_active(node.latency_p99_ms);
            let outlier = p99
                .zip(peers.median_p99)
                .is_some_and(|(p99, m)| p99 > OUTLIER_FACTOR * m);
            let bar = p99.map(|ms| (ms / peers.max_p99.max(1.0) * BAR_PX).max(1.0));
            view! {
                <td class="c-p99 number" class:outlier=outlier>
                    <span class="p99">
                        {bar.map(|width| view! { <svg class="bar" class:slow=outlier width=BAR_PX height="6" aria-hidden="true"><rect x=BAR_PX - width width=width height="6" rx="1" /></svg> })}
                        <span>{latency(p99)}</span>
                    </span>
                </td>
            }.into_any()
        }
        NodeColumn::Cpu => number_cell(
            "c-cpu number",
            if_active(node.cpu_percent).map_or_else(no_data, |c| with_unit(format!("{c:.0}"), "%")),
        ),
        NodeColumn::Memory => number_cell(
            "c-memory number",
            node.memory_bytes
                .filter(|_| !is_inactive)
                .map_or_else(no_data, bytes),
        ),
        NodeColumn::Connections => number_cell(
            "c-connections number",
            node.connections
                .filter(|_| !is_inactive)
                .map_or_else(no_data, |c| format::integer(c).into_any()),
        ),
        NodeColumn::Runtime => text("c-runtime", runtime(node)),
        NodeColumn::Address => text("c-address", node.gateway_address.clone()),
        NodeColumn::Labels => text(
            "c-labels",
            match node.labels.get(&peers.group) {
                Some(value) => format!("{}={value}", peers.group),
                None => labels(node).join(", "),
            },
        ),
        NodeColumn::NodeVersion => text("c-program", node.version.clone()),
        NodeColumn::Manager => text(
            "c-manager",
            node.session_manager
                .clone()
                .unwrap_or_else(|| "none".to_owned()),
        ),
        NodeColumn::Joined => {
            let at = clock::parse(&node.joined_at);
            let when = at.map(|at| store.zone().format_datetime(at, store.now_ms()));
            view! { <td class="c-joined" title=at.map(clock::format_utc)>{when}</td> }.into_any()
        }
        NodeColumn::Lease => {
            let lease = node.lease_expires_at.as_deref().and_then(clock::parse);
            let left = lease.map(|at| format::duration(at - store.clock_ms.get_untracked()));
            view! { <td class="c-lease number">{left}</td> }.into_any()
        }
    }
}
