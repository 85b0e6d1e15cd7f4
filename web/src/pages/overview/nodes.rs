//! The overview's grid of nodes, with unhealthy nodes first.

use super::traffic::stale_label;
use crate::data::store::AppStore;
use crate::pages::nodes::row;
use crate::pure::event::StatusMark;
use crate::pure::rollout::{self, ApplyStatus};
use crate::pure::status_label;
use crate::pure::{clock, format};
use crate::ui::cell;
use crate::ui::mark::MarkIcon;
use krakend_api::{Node, NodeState};
use leptos::prelude::*;

/// The maximum number of nodes in the grid. The others are only counted.
const MAX_TILES: usize = 60;
/// A node is an outlier if its p99 exceeds the fleet's median by this factor.
const OUTLIER_FACTOR: f64 = 1.3;

/// Shows a tile for each node of the fleet that has not been removed.
#[component]
pub fn NodesCell(store: AppStore) -> impl IntoView {
    view! {
        <section class="cell nodes" aria-labelledby="nodes-title">
            <div class="cell-head">
                <h2 id="nodes-title"><a class="title-link" href="/nodes">"Nodes"</a></h2>
                <span class="context">{move || store.nodes.with(|n| n.value.as_deref().map(summary))}</span>
                <span class="grow"></span>
                <span class="context">{move || format!("rate and p99, {}", stale_label(store).unwrap_or_else(|| "now".to_owned()))}</span>
            </div>
            {cell::remote(store.nodes, move |nodes: &Vec<Node>| grid(store, nodes))}
            <div class="key-row">
                {[(StatusMark::Active, "active"), (StatusMark::Unreachable, "unreachable"), (StatusMark::Down, "down"), (StatusMark::Applied, "applied"), (StatusMark::Applying, "applying"), (StatusMark::Held, "pending")]
                    .into_iter()
                    .map(|(mark, label)| view! { <span><MarkIcon mark /> {label}</span> })
                    .collect_view()}
            </div>
        </section>
    }
}

/// Renders the number of nodes in each state, as links to the filtered node list.
fn summary(nodes: &[Node]) -> AnyView {
    let states = [NodeState::Active, NodeState::Unreachable, NodeState::Down];
    let mut parts = Vec::new();
    for state in states {
        let label = status_label::for_node_state(state).1;
        let count = nodes.iter().filter(|n| n.state == state).count();
        if count > 0 {
            let separator = if parts.is_empty() { "" } else { ", " };
            parts.push(view! { {separator} <a class="title-link" href=format!("/nodes?state={label}")>{format::integer(count as u64)} " " {label}</a> });
        }
    }
    if parts.is_empty() {
        return "none yet".into_any();
    }
    parts.into_iter().collect_view().into_any()
}

fn grid(store: AppStore, nodes: &[Node]) -> AnyView {
    let median = row::median_p99(nodes);
    let is_member = |n: &&Node| n.state != NodeState::Removed;
    let nodes: Vec<&Node> = nodes.iter().filter(is_member).collect();
    if nodes.is_empty() {
        return view! {
            <div class="empty">
                <p>"A node needs a join token and the address of one manager. " <a href="/nodes">"Add a node"</a></p>
            </div>
        }
        .into_any();
    }
    let tiles = nodes
        .iter()
        .take(MAX_TILES)
        .map(|node| tile(store, node, median))
        .collect_view();
    let more = nodes.len().saturating_sub(MAX_TILES);
    // A small fleet gets wider tiles, because the cell is as tall as its neighbours anyway.
    let class = match nodes.len() {
        0..=4 => "grid-nodes few",
        5..=8 => "grid-nodes some",
        _ => "grid-nodes",
    };
    view! {
        <ul class=class>{tiles}</ul>
        {(more > 0).then(|| view! { <p class="calm">"and " <a href="/nodes">{format::integer(more as u64)} " more"</a></p> })}
    }
    .into_any()
}

fn tile(store: AppStore, node: &Node, median: Option<f64>) -> impl IntoView + use<> {
    let (state_mark, state_label) = status_label::for_node(node);
    let step = rollout::apply_status(node);
    let class = match node.state {
        NodeState::Unreachable => "tile attention",
        NodeState::Down => "tile trouble",
        _ => "tile",
    };
    let state = status_label::for_node_state(node.state).1;
    let version = node
        .applied_version
        .map_or_else(String::new, |v| v.to_string());
    let outlier = node
        .latency_p99_ms
        .zip(median)
        .is_some_and(|(p99, median)| p99 > OUTLIER_FACTOR * median);
    let spark = row::sparkline(store, node, 120.0, 18.0);
    let title = format!(
        "krakend_{}, {}, serves on {}",
        node.id, node.gateway_version, node.gateway_address
    );
    let status_label = format!(" {}", step.label());
    view! {
        <li class=class data-testid="node" data-name=node.name.clone() data-state=state data-version=version title=title>
            <div class="tile-head">
                <MarkIcon mark=state_mark />
                <span class="reader">{state_label} " "</span>
                <a class="tile-link row-link" href=format!("/nodes/{}", node.id)>{node.name.clone()}</a>
                <span class="tile-version">{rollout::version_text(node)}</span>
                {(step != ApplyStatus::None).then(|| view! { <MarkIcon mark=row::version_status(node).0 /> <span class="reader">{status_label}</span> })}
            </div>
            <svg class="spark" viewBox="0 0 120 18" preserveAspectRatio="none" role="img" aria-label="Requests per second over time">
                {spark}
            </svg>
            {tile_footer(store, node, outlier)}
        </li>
    }
}

fn tile_footer(store: AppStore, node: &Node, outlier: bool) -> AnyView {
    let is_inactive = matches!(
        node.state,
        NodeState::Unreachable | NodeState::Down | NodeState::Removed
    );
    if is_inactive {
        let since = clock::parse(&node.state_since);
        let label = status_label::for_node(node).1;
        return view! {
            <div class="tile-foot">
                <span class="word">{label}</span>
                <span>{move || since.map(|at| format::duration_short(store.clock_ms.get() - at))}</span>
            </div>
        }
        .into_any();
    }
    if rollout::apply_status(node) == ApplyStatus::Refused {
        return view! { <div class="tile-foot"><span class="word bad" title=node.refusal.clone()>"refused"</span> <span>{format::rate_text(node.requests_per_s)}</span></div> }.into_any();
    }
    let (mark, label) = status_label::for_node(node);
    if mark != StatusMark::Active {
        return view! { <div class="tile-foot"><span class="word">{label}</span> <span>{format::rate_text(node.requests_per_s)}</span></div> }.into_any();
    }
    view! {
        <div class="tile-foot">
            <span>{format::rate_text(node.requests_per_s)}</span>
            <span class:outlier=outlier>{node.latency_p99_ms.map(|ms| format::latency_text(Some(ms)))}</span>
        </div>
    }
    .into_any()
}
