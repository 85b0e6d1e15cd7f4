//! The summary bar below the header of the node page.

use super::NodePageState;
use crate::data::store::AppStore;
use crate::pages::nodes::row;
use crate::pure::event::StatusMark;
use crate::pure::nodes::{labels, with_removal_reason};
use crate::pure::status_label;
use crate::pure::{clock, format, route};
use crate::ui::mark::MarkIcon;
use krakend_api::{Node, NodeCondition, NodeState};
use leptos::prelude::*;

/// Shows the node's state, address, runtime, gossip status, session and lease.
#[component]
pub fn NodeSummary(store: AppStore, page: NodePageState) -> impl IntoView {
    let format_time =
        move |at: Option<i64>| at.map(|at| store.zone().format_datetime(at, store.clock_ms.get()));
    let state = move || {
        page.node.with(|n| {
            n.as_ref().map(|n| {
                let (mark, label) = status_label::for_node(n);
                let filter_url = format!("/nodes?state={}", status_label::for_node_state(n.state).1);
                view! { <MarkIcon mark /> <a class="title-link" data-testid="node-state" href=filter_url>{label}</a> }
            })
        })
    };
    let since = move || {
        let at = page.timestamp(|n| {
            Some(
                n.draining_since
                    .clone()
                    .unwrap_or_else(|| n.state_since.clone()),
            )
        });
        format_time(at)
            .map(|when| page.with_node(|n| format!("since {}", with_removal_reason(n, when))))
    };
    let down_at = move || {
        let at = page.timestamp(|n| n.down_at.clone());
        format_time(at).map(|when| format!(", down at {when}"))
    };
    let host = move || {
        page.with_node(|n| {
            let address = n.gateway_address.clone();
            address
                .rsplit_once(':')
                .map_or(address.clone(), |(host, _)| host.to_owned())
        })
    };
    let ports = move || {
        page.with_node(|n| {
            if let Some(moved) = &n.moved {
                return format!("moved here from {}", moved.gateway_address);
            }
            let port = |a: &str| a.rsplit_once(':').map_or(a, |(_, p)| p).to_owned();
            if n.gossip_address.is_empty() {
                return format!("gateway {}", port(&n.gateway_address));
            }
            format!(
                "gossip {}, gateway {}",
                port(&n.gossip_address),
                port(&n.gateway_address)
            )
        })
    };
    let gossip = move || {
        page.with_node(|n| match (&n.gossip_blocked_since, n.state) {
            _ if n.gossip_address.is_empty() => "off",
            (Some(_), _) => "blocked",
            (None, NodeState::Active) => "alive",
            (None, NodeState::Unreachable) => "silent",
            (None, NodeState::Down) => "down",
            (None, NodeState::Removed) => "left",
        })
    };
    let gossip_details = move || {
        page.detail.with(|n| {
            let gossip_details = n.value.as_ref()?.gossip.as_ref()?;
            let incarnation = format!("incarnation {}", gossip_details.incarnation);
            Some(match gossip_details.round_trip_ms {
                Some(0) => incarnation + ", RTT < 1 ms",
                Some(ms) => format!("{incarnation}, RTT {ms} ms"),
                None => incarnation,
            })
        })
    };
    let gossip_since = move || {
        let at = page.timestamp(|n| n.gossip_blocked_since.clone());
        match format_time(at) {
            Some(when) => format!("UDP blocked since {when}"),
            None => {
                gossip_details().unwrap_or_else(|| page.with_node(|n| n.gossip_address.clone()))
            }
        }
    };
    // Nodes have their sessions with the leader, so only the leader knows the time of the last contact.
    let leader = move || {
        let name = store.status.with(|s| s.value.as_ref()?.leader_name.clone());
        name.map_or_else(|| "open".to_owned(), |name| format!("to {name}"))
    };
    let session = move || {
        page.with_node(|n| match (&n.session_manager, n.state) {
            _ if n
                .conditions
                .iter()
                .any(|condition| condition.kind == NodeCondition::NO_SESSION) =>
            {
                "none".to_owned()
            }
            _ if n.relayed_by.is_some() => {
                format!("through {}", n.relayed_by.as_deref().unwrap_or_default())
            }
            (Some(name), _) => format!("to {name}"),
            (None, NodeState::Active) => leader(),
            (None, _) => "none".to_owned(),
        })
    };
    let last_contact = move || {
        let at = page.timestamp(|n| n.heard_at.clone())?;
        Some(format!(
            "last contact {} ago",
            format::duration(store.clock_ms.get() - at)
        ))
    };
    let lease_at = move || page.timestamp(|n| n.lease_expires_at.clone());
    let lease = move || match (
        page.with_node(|n| n.free_version_since.is_some()),
        lease_at(),
    ) {
        (true, _) => "free version".to_owned(),
        (_, Some(at)) => format!("{} left", format::duration(at - store.clock_ms.get())),
        _ => "none".to_owned(),
    };
    let lease_until = move || format_time(lease_at()).map(|when| format!("until {when}"));
    let seat = move || page.with_node(|n| n.holds_seat).then_some(", has a seat");
    view! {
        <dl class="facts">
            <div><dt>"State"</dt><dd>{state}</dd><dd class="more-fact" title=move || page.timestamp(|n| Some(n.state_since.clone())).map(clock::format_utc)>{since} {down_at}</dd></div>
            <div><dt>"Address"</dt><dd>{host}</dd><dd class="more-fact">{ports}</dd></div>
            <div><dt>"Runtime"</dt><dd>{move || page.with_node(row::runtime)}</dd><dd class="more-fact">{move || page.with_node(|n| format!("krakend-node {}", n.version))}</dd></div>
            <div><dt>"Gossip"</dt><dd>{gossip}</dd><dd class="more-fact">{gossip_since}</dd></div>
            <div><dt>"Session"</dt><dd><a class="title-link" href="/managers">{session}</a></dd><dd class="more-fact">{last_contact}</dd></div>
            <div><dt>"Lease"</dt><dd><a class="title-link" href="/licence">{lease}</a></dd><dd class="more-fact" title=move || lease_at().map(clock::format_utc)>{lease_until} {seat}</dd></div>
        </dl>
        {move || label_links(page.with_node(labels))}
        {move || page.with_node(|node| node.conditions.clone()).into_iter().map(|condition| view! {
            <p class="cell story notice" data-testid="condition"><MarkIcon mark=StatusMark::Unreachable /> <span>{crate::pure::rollout_view::as_sentence(&condition.message)}</span></p>
        }).collect_view()}
        {move || page.node.with(|n| n.as_ref().and_then(duplicate_id_warning)).map(|(title, text)| view! {
            <p class="cell story notice" data-testid="notice"><MarkIcon mark=StatusMark::Unreachable /> <strong>{title}</strong> <span>{text}</span></p>
        })}
    }
}

/// Renders each label as a link to the nodes that have it.
fn label_links(labels: Vec<String>) -> AnyView {
    if labels.is_empty() {
        return ().into_any();
    }
    let link = |label: String| {
        let href = route::build_url("/nodes", &[("q", &label)]);
        view! { <a class="tag" href=href>{label}</a> }.into_any()
    };
    let links: Vec<_> = labels.into_iter().map(link).collect();
    view! { <div class="labels" data-testid="labels">"Labels" {links}</div> }.into_any()
}

/// Returns the title and text of a warning if two processes use the node's id, simultaneously or alternately.
fn duplicate_id_warning(node: &Node) -> Option<(&'static str, String)> {
    if let [one, other] = &node.duplicate_addresses[..] {
        return Some((
            "Two machines use this id",
            format!(
                "{one} and {other}. Stop one of them, empty its data directory, and let it rejoin."
            ),
        ));
    }
    let moved = node.moved.as_ref().filter(|moved| moved.returns > 0)?;
    Some((
        "Its address keeps changing",
        format!(
            "between {} and {}: two processes may be sharing its id.",
            moved.gateway_address, node.gateway_address
        ),
    ))
}
