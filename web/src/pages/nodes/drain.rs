//! The dialog that drains or undrains several nodes at once.

use super::NodesPageState;
use crate::data::api;
use crate::data::store::AppStore;
use crate::pure::{format, nodes};
use crate::ui::dialog::ModalDialog;
use gloo_net::http::Method;
use krakend_api::{Node, NodeState};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// An active node that the page's filter shows.
#[derive(Clone, PartialEq, Eq)]
struct DrainCandidate {
    id: String,
    name: String,
    labels: String,
    is_drained: bool,
}

#[component]
pub fn DrainDialog(store: AppStore, page: NodesPageState, open: RwSignal<bool>) -> impl IntoView {
    view! { <ModalDialog open title="Drain nodes" wide=true>{untrack(|| form(store, page, open))}</ModalDialog> }
}

fn candidates(store: AppStore, page: NodesPageState) -> Vec<DrainCandidate> {
    let filter = page.filter.get();
    store.nodes.with(|nodes| {
        let nodes = nodes.value.iter().flatten();
        let shown = nodes.filter(|it| it.state == NodeState::Active && filter.matches(it));
        let candidate = |it: &Node| DrainCandidate {
            id: it.id.clone(),
            name: it.name.clone(),
            labels: nodes::labels(it).join(", "),
            is_drained: it.draining_since.is_some(),
        };
        shown.map(candidate).collect()
    })
}

fn form(store: AppStore, page: NodesPageState, open: RwSignal<bool>) -> AnyView {
    // A snapshot, so that the list does not change under the pointer.
    let all = StoredValue::new(candidates(store, page));
    let chosen = RwSignal::new(Vec::<DrainCandidate>::new());
    let (busy, error) = (RwSignal::new(false), RwSignal::new(None::<String>));
    let remaining = Memo::new(move |_| {
        let is_serving = |it: &&Node| it.state == NodeState::Active && it.draining_since.is_none();
        let is_spared = |node: &&Node| chosen.with(|all| !all.iter().any(|it| it.id == node.id));
        store.nodes.with(|it| {
            it.value
                .iter()
                .flatten()
                .filter(is_serving)
                .filter(is_spared)
                .count()
        })
    });
    let submit = move |action: &'static str| {
        busy.set(true);
        spawn_local(async move {
            let nodes = chosen.get_untracked();
            let (count, failures) = (nodes.len(), apply(nodes, action).await);
            store.refresh();
            if let Some(first) = failures.first() {
                busy.set(false);
                return error.set(Some(format!(
                    "{} of {count} failed. {first}",
                    failures.len()
                )));
            }
            open.set(false);
            store.show_toast(
                format!("{} {action}ed.", format::count(count as u64, "node")),
                false,
            );
        });
    };
    let checkbox = |node: DrainCandidate| {
        let (name, is_drained, node) = (node.name.clone(), node.is_drained, StoredValue::new(node));
        let toggle = move |event| {
            chosen.update(|all| {
                all.retain(|it| *it != *node.read_value());
                all.extend(event_target_checked(&event).then(|| node.get_value()));
            })
        };
        view! {
            <label class="check"><input type="checkbox" data-testid=format!("drain-{name}") prop:checked=move || chosen.with(|all| all.contains(&node.read_value())) on:change=toggle />
                <span>{name.clone()} " " <small class="none">{node.read_value().labels.clone()}</small></span> {is_drained.then(|| view! { <span class="tag">"drained"</span> })}</label>
        }
    };
    let total = all.with_value(Vec::len);
    let is_all = move || total > 0 && chosen.with(Vec::len) == total;
    let is_disabled = move || busy.get() || chosen.with(Vec::is_empty);
    let are_all_drained =
        move || chosen.with(|all| !all.is_empty() && all.iter().all(|node| node.is_drained));
    let outcome = move || {
        match remaining.get() {
        _ if are_all_drained() => "These nodes are drained.".into_any(),
        0 => view! { <strong class="bad">"No node would be left to take traffic after draining."</strong> }
            .into_any(),
        count => format!(
            "{} would still take traffic.",
            format::count(count as u64, "node")
        )
        .into_any(),
    }
    };
    view! {
        <p>"A drained node fails its health check, so load balancers stop sending it requests. It keeps its seat. The list follows the page\u{2019}s filter."</p>
        <label class="check"><input type="checkbox" data-testid="drain-all" prop:checked=is_all
            on:change=move |event| chosen.set(if event_target_checked(&event) { all.get_value() } else { Vec::new() }) /> {format!("All {}", format::count(total as u64, "active node"))}</label>
        <div class="checks drain-list" role="group" aria-label="Nodes">{all.get_value().into_iter().map(checkbox).collect_view()}</div>
        <p role="status" data-testid="drain-outcome">{outcome}</p>
        <p class="field-note" role="alert">{move || error.get()}</p>
        <div class="dialog-foot">
            <button type="button" class="button" on:click=move |_| open.set(false)>"Cancel"</button>
            <button type="button" class="button" data-testid="undrain-chosen" prop:disabled=is_disabled on:click=move |_| submit("undrain")>"Undrain"</button>
            <button type="button" class="button danger filled" data-testid="drain-chosen" prop:disabled=is_disabled on:click=move |_| submit("drain")>{move || format!("Drain {}", format::count(chosen.with(Vec::len) as u64, "node"))}</button>
        </div>
    }
    .into_any()
}

/// Sends the requests one after another, which stays within a token's concurrency limit. Returns a message for each failure.
async fn apply(nodes: Vec<DrainCandidate>, action: &str) -> Vec<String> {
    let mut failures = Vec::new();
    for node in nodes {
        let path = format!("/v1/nodes/{}/{action}", node.id);
        if let Err(failure) = api::write(Method::POST, &path, None, &[]).await {
            failures.push(format!("{}: {}", node.name, failure.message()));
        }
    }
    failures
}
