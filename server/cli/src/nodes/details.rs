//! Formats the output of `nodes` commands for a single node.

use krakend_api as api;
use krakend_format as format;

use super::labels;
use crate::tables::{or_dash, or_no_data, variant_name};

/// Formats all details of a node, for `nodes show`.
pub fn format_node(node: &api::Node) -> String {
    let mut lines = vec![
        format!("Node        {} (krakend_{})", node.name, node.id),
        format!(
            "State       {} since {}",
            variant_name(node.state),
            node.state_since
        ),
        format!("Fleet       {}", node.fleet),
        format!(
            "Gateway     {} {} at {}",
            variant_name(node.gateway),
            node.gateway_version,
            node.gateway_address
        ),
        format!(
            "Program     krakend-node {}, joined {}",
            node.version, node.joined_at
        ),
        format!(
            "Serves      {}",
            format_versions(node.applied_version, node.desired_version)
        ),
        format!(
            "Seat        {}, lease until {}",
            if node.holds_seat { "held" } else { "none" },
            or_dash(node.lease_expires_at.clone())
        ),
        format!("Traffic     {}", format_traffic(node)),
    ];
    let mut add = |name: &str, text: Option<String>| {
        lines.extend(text.map(|text| format!("{name:<12}{text}")));
    };
    add(
        "Ephemeral",
        node.ephemeral
            .then(|| "yes: its seat is free once it stops".into()),
    );
    add("Labels", labels::format_labels(node));
    let overrides = node.overrides.iter();
    let overrides: Vec<_> = overrides
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    add(
        "Overrides",
        Some(overrides.join(", ")).filter(|it| !it.is_empty()),
    );
    for it in &node.ejected_hosts {
        add(
            "Ejected",
            Some(format!("{} since {}: {}", it.host, it.since, it.reason)),
        );
    }
    let ready = node
        .ready
        .map(|ready| if ready { "yes" } else { "no" }.to_owned());
    add("Ready", ready);
    let draining = node.draining_since.as_ref();
    add(
        "Draining",
        draining.map(|since| format!("since {since}: no new traffic")),
    );
    for condition in &node.conditions {
        add(
            "Problem",
            Some(format!("since {}: {}", condition.since, condition.message)),
        );
    }
    add("Down at", node.down_at.clone());
    let cut_off = node.cut_off_until.as_ref();
    add(
        "No contact",
        cut_off.map(|until| {
            format!("most of its fleet fell silent too, so it stays in DNS until {until}")
        }),
    );
    add("Relayed by", node.relayed_by.clone());
    add("Refusal", node.refusal.clone());
    add(
        "Gossip",
        node.gossip_blocked_since
            .as_ref()
            .map(|it| format!("blocked since {it}")),
    );
    let free = node.free_version_since.as_ref();
    add(
        "Free",
        free.map(|it| format!("version since {it}: its lease has expired")),
    );
    let duplicate_since = node.duplicate_since.as_ref();
    add(
        "Duplicate",
        duplicate_since.map(|since| {
            let addresses = node.duplicate_addresses.join(" and at ");
            format!("two processes have used this id since {since}, at {addresses}: copied directory or cloned machine?")
        }),
    );
    add("Moved", node.moved.as_ref().map(format_move));
    let session = match &node.session_manager {
        Some(manager) => format!("with {manager}"),
        None => "silent".into(),
    };
    let heard_at = node.heard_at.as_ref();
    add(
        "Session",
        heard_at.map(|at| format!("{session}, heard {at}")),
    );
    let drift = node.drift.as_ref();
    add(
        "Drift",
        drift.map(|it| format!("{} ({}), found {}", it.reason, it.file, it.found_at)),
    );
    lines.join("\n")
}

fn format_traffic(node: &api::Node) -> String {
    if node.requests_per_s.is_none() {
        return "no data".into();
    }
    format!(
        "{} requests/s, {} errors/s, p99 {}, {} connections",
        or_no_data(node.requests_per_s, format::rate),
        or_no_data(node.errors_per_s, format::rate),
        format::latency_text(node.latency_p99_ms),
        or_dash(node.connections)
    )
}

fn format_versions(applied: Option<u64>, desired: Option<u64>) -> String {
    match (applied, desired) {
        (None, None) => "no version: its fleet has none yet".into(),
        (None, Some(desired)) => format!("no version, v{desired} is desired"),
        (Some(applied), Some(desired)) if applied != desired => {
            format!("v{applied}, v{desired} is desired")
        }
        (Some(applied), _) => format!("v{applied}"),
    }
}

/// Returns the confirmation for a removed node. It warns if the node is still running, because removal does not stop it from
/// rejoining.
pub fn removal_message(node: &api::Node) -> String {
    let name = &node.name;
    match node.state {
        api::NodeState::Active => format!(
            "removed {name}, but it is still running and will rejoin if a seat is free: run `krakend-node leave` on its machine to remove it permanently, or pass --revoke"
        ),
        _ => format!("removed {name}; its seat is free"),
    }
}

fn format_move(it: &api::NodeMove) -> String {
    let text = format!("here at {}, from {}", it.at, it.gateway_address);
    match it.returns {
        0 => text,
        times => format!("{text}; back and forth {times} times: two processes with one id?"),
    }
}
