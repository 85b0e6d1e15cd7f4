//! Shows the progress on each node of a version that is published to all nodes at once.

use super::VersionsPageState;
use crate::data::store::AppStore;
use crate::pages::nodes::row;
use crate::pure::rollout::{self, ApplyStatus};
use crate::pure::sort::SortExt;
use crate::pure::status_label;
use crate::pure::{clock, format};
use crate::ui::mark::MarkIcon;
use krakend_api::{Node, NodeState};
use leptos::prelude::*;

const MAX_NODES: usize = 24;
const BAR_WIDTH: f64 = 600.0;

/// Shows the progress of publishing. It appears only for the newest version, and only if that has no staged rollout.
#[component]
pub fn PublishProgress(store: AppStore, page: VersionsPageState) -> impl IntoView {
    let newest = Memo::new(move |_| {
        let first = page.versions.with(|v| {
            v.first()
                .filter(|v| v.rollout_phase.is_none())
                .map(|v| v.number)
        });
        first.is_some() && first == page.selected.with(|s| s.as_ref().map(|s| s.number))
    });
    move || {
        newest.get().then(|| {
            store.newest.with(|n| {
                n.value.as_ref().and_then(Option::as_ref).map(|n| {
                    let p = store.config_status().map_or_else(|| n.rollout.clone(), |status| status.progress);
                    let running = rollout::is_running(&p);
                    let published = clock::parse(&n.published_at);
                    let title = if running { format!("Publishing v{}", n.number) } else { format!("Published v{}", n.number) };
                    let text = if p.total == 0 {
                        "no nodes yet".to_owned()
                    } else {
                        rollout::detailed_progress_text(&p)
                    };
                    let took = p.took_ms;
                    let time = move || match (took, published) {
                        (Some(ms), _) => format!("took {}", format::elapsed(ms)),
                        (None, Some(at)) if running => format::duration(store.clock_ms.get() - at),
                        _ => String::new(),
                    };
                    let done = f64::from(p.applied) / f64::from(p.total.max(1));
                    let number = n.number;
                    view! {
                        <section class="cell publishing" aria-labelledby="publishing-title" data-testid="progress" data-applied=p.applied data-total=p.total data-version=number>
                            <div class="cell-head"><h2 id="publishing-title">{title}</h2> <span class="context">{text}</span> <span class="grow"></span> <span class="context">{time}</span></div>
                            {progress_bar(done)}
                            {node_list(store, number, published)}
                            {running.then(|| view! { <dl class="pairs verification">{version_comparison(store, number)}</dl> })}
                        </section>
                    }
                })
            })
        })
    }
}

/// Renders a progress bar. `done` ranges from 0 to 1.
pub fn progress_bar(done: f64) -> AnyView {
    view! { <svg class="publish-track" viewBox="0 0 600 4" preserveAspectRatio="none" aria-hidden="true"><rect class="rest" width=BAR_WIDTH height="4" /><rect class="done" width=done * BAR_WIDTH height="4" /></svg> }.into_any()
}

/// Compares the error rate and latency of the nodes that run version `number` with those of the other nodes.
pub fn version_comparison(store: AppStore, number: u64) -> impl IntoView {
    move || {
        let compare = |all: &Vec<Node>| rollout::compare_metrics(all, number);
        let [new, old] = store.nodes.with(|n| n.value.as_ref().and_then(compare))?;
        let line = |name: &'static str, new: String, old: String| {
            view! { <div><dt>{name}</dt><dd><b>{new}</b> {format!(" on v{number}, {old} on the others")}</dd></div> }
        };
        let share = |ratio| format!("{} %", format::percent(ratio));
        let p99 = |ms| format::latency_text(Some(ms));
        Some(view! {
            {line("Errors", share(new.0), share(old.0))}
            {line("Highest p99", p99(new.1), p99(old.1))}
        })
    }
}

fn node_list(store: AppStore, number: u64, published: Option<i64>) -> impl IntoView {
    move || {
        store.nodes.with(|n| {
            let mut targets: Vec<&Node> = n
                .value
                .iter()
                .flatten()
                .filter(|n| n.desired_version == Some(number) && n.state != NodeState::Removed)
                .collect();
            targets.order_by(|a, b| {
                let rank = |n: &krakend_api::Node| sort_rank(rollout::apply_status(n));
                rank(a).cmp(&rank(b)).then_with(|| a.name.cmp(&b.name))
            });
            let more = targets.len().saturating_sub(MAX_NODES);
            let rows = targets.into_iter().take(MAX_NODES).map(|n| node_row(store, n, published)).collect_view();
            view! {
                <ul class="publish-nodes">{rows}</ul>
                {(more > 0).then(|| view! { <p class="calm">"and " {format::integer(more as u64)} " more: " <a href="/nodes?configuration=behind">"show nodes behind"</a></p> })}
            }
        })
    }
}

/// Returns a sort key that lists unfinished nodes first.
fn sort_rank(step: ApplyStatus) -> u8 {
    match step {
        ApplyStatus::Refused => 0,
        ApplyStatus::Applying => 1,
        ApplyStatus::Pending => 2,
        ApplyStatus::Applied | ApplyStatus::None => 3,
    }
}

fn node_row(store: AppStore, node: &Node, published: Option<i64>) -> impl IntoView + use<> {
    let step = rollout::apply_status(node);
    let is_inactive = node.state != NodeState::Active && step != ApplyStatus::Applied;
    let label = match (step, is_inactive) {
        (ApplyStatus::Applied, _) => String::new(),
        (_, true) => format!("pending, {}", status_label::for_node_state(node.state).1),
        (step, false) => step.label().to_owned(),
    };
    let mark = if is_inactive {
        crate::pure::event::StatusMark::Held
    } else {
        row::version_status(node).0
    };
    let at = node
        .applied_at
        .as_deref()
        .and_then(clock::parse)
        .filter(|_| step == ApplyStatus::Applied);
    let when = at.map(|at| store.zone().format_datetime(at, store.now_ms()));
    // Applying started when the version was published or when the node became active, whichever was later.
    let started_ms = published.max(clock::parse(&node.state_since));
    let applying = started_ms.filter(|_| step == ApplyStatus::Applying);
    let since = applying.map(|at| move || format::duration(store.clock_ms.get() - at));
    view! {
        <li data-testid="publish-node" data-name=node.name.clone() data-step=step.label()>
            <MarkIcon mark />
            <a href=format!("/nodes/{}", node.id)>{node.name.clone()}</a>
            <span class="word" class:bad=step == ApplyStatus::Refused title=node.refusal.clone()>{label}</span>
            <span class="grow"></span>
            <time title=at.or(applying).map(clock::format_utc)>{when} {since}</time>
        </li>
    }
}
