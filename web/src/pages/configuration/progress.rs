//! A version that goes to all nodes at once, node by node.

use super::View;
use crate::data::store::Store;
use crate::pages::nodes::row;
use crate::pure::order::Ordered;
use crate::pure::rollout::{self, Step};
use crate::pure::state;
use crate::pure::{clock, format};
use crate::ui::mark::MarkIcon;
use krakend_api::{Node, NodeState};
use leptos::prelude::*;

const SHOWN: usize = 24;
const TRACK: f64 = 600.0;

/// Shown for the newest version only, unless that has a staged rollout.
#[component]
pub fn Progress(store: Store, page: View) -> impl IntoView {
    let newest = Memo::new(move |_| {
        let first = page.versions.with(|v| {
            v.first()
                .filter(|v| v.rollout_phase.is_none())
                .map(|v| v.number)
        });
        first.is_some() && first == page.shown.with(|s| s.as_ref().map(|s| s.number))
    });
    move || {
        newest.get().then(|| {
            store.newest.with(|n| {
                n.value.as_ref().and_then(Option::as_ref).map(|n| {
                    let p = store.standing().map_or_else(|| n.rollout.clone(), |now| now.progress);
                    let running = rollout::is_running(&p);
                    let published = clock::parse(&n.published_at);
                    let title = if running { format!("Publishing v{}", n.number) } else { format!("Published v{}", n.number) };
                    let text = if p.total == 0 {
                        "no nodes yet".to_owned()
                    } else {
                        rollout::parts_text(&p)
                    };
                    let took = p.took_ms;
                    let time = move || match (took, published) {
                        (Some(ms), _) => format!("took {}", format::took(ms)),
                        (None, Some(at)) if running => format::duration(store.clock_ms.get() - at),
                        _ => String::new(),
                    };
                    let done = f64::from(p.applied) / f64::from(p.total.max(1));
                    let number = n.number;
                    view! {
                        <section class="cell publishing" aria-labelledby="publishing-title" data-testid="progress" data-applied=p.applied data-total=p.total data-version=number>
                            <div class="cell-head"><h2 id="publishing-title">{title}</h2> <span class="context">{text}</span> <span class="grow"></span> <span class="context">{time}</span></div>
                            {bar(done)}
                            {nodes(store, number, published)}
                            {running.then(|| view! { <dl class="pairs verification">{verification(store, number)}</dl> })}
                        </section>
                    }
                })
            })
        })
    }
}

/// A bar that is filled to a share from 0 to 1.
pub fn bar(done: f64) -> AnyView {
    view! { <svg class="publish-track" viewBox="0 0 600 4" preserveAspectRatio="none" aria-hidden="true"><rect class="rest" width=TRACK height="4" /><rect class="done" width=done * TRACK height="4" /></svg> }.into_any()
}

/// How a version does on the nodes that run it, beside the others.
pub fn verification(store: Store, number: u64) -> impl IntoView {
    move || {
        let sides = |all: &Vec<Node>| rollout::sides(all, number);
        let [new, old] = store.nodes.with(|n| n.value.as_ref().and_then(sides))?;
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

fn nodes(store: Store, number: u64, published: Option<i64>) -> impl IntoView {
    move || {
        store.nodes.with(|n| {
            let mut seated: Vec<&Node> = n
                .value
                .iter()
                .flatten()
                .filter(|n| n.desired_version == Some(number) && n.state != NodeState::Removed)
                .collect();
            seated.order_by(|a, b| {
                let rank = |n: &krakend_api::Node| order(rollout::step(n));
                rank(a).cmp(&rank(b)).then_with(|| a.name.cmp(&b.name))
            });
            let more = seated.len().saturating_sub(SHOWN);
            let rows = seated.into_iter().take(SHOWN).map(|n| line(store, n, published)).collect_view();
            view! {
                <ul class="publish-nodes">{rows}</ul>
                {(more > 0).then(|| view! { <p class="calm">"and " {format::integer(more as u64)} " more: " <a href="/nodes?configuration=behind">"show nodes behind"</a></p> })}
            }
        })
    }
}

/// What is unfinished is seen first.
fn order(step: Step) -> u8 {
    match step {
        Step::Refused => 0,
        Step::Applying => 1,
        Step::Pending => 2,
        Step::Applied | Step::None => 3,
    }
}

fn line(store: Store, node: &Node, published: Option<i64>) -> impl IntoView + use<> {
    let step = rollout::step(node);
    let silent = node.state != NodeState::Active && step != Step::Applied;
    let word = match (step, silent) {
        (Step::Applied, _) => String::new(),
        (_, true) => format!("pending, {}", state::of_node(node.state).1),
        (step, false) => step.word().to_owned(),
    };
    let mark = if silent {
        crate::pure::event::Mark::Held
    } else {
        row::configuration(node).0
    };
    let at = node
        .applied_at
        .as_deref()
        .and_then(clock::parse)
        .filter(|_| step == Step::Applied);
    let when = at.map(|at| store.zone().moment(at, store.now_ms()));
    // It began when there was something to apply and the node was there.
    let began = published.max(clock::parse(&node.state_since));
    let applying = began.filter(|_| step == Step::Applying);
    let since = applying.map(|at| move || format::duration(store.clock_ms.get() - at));
    view! {
        <li data-testid="publish-node" data-name=node.name.clone() data-step=step.word()>
            <MarkIcon mark />
            <a href=format!("/nodes/{}", node.id)>{node.name.clone()}</a>
            <span class="word" class:bad=step == Step::Refused title=node.refusal.clone()>{word}</span>
            <span class="grow"></span>
            <time title=at.or(applying).map(clock::utc)>{when} {since}</time>
        </li>
    }
}
