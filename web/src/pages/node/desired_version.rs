//! Compares the version that the node should run with the one that it runs.

use super::NodePageState;
use crate::data::store::AppStore;
use crate::pages::nodes::row;
use crate::pure::event::StatusMark;
use crate::pure::rollout::{self, ApplyStatus};
use crate::pure::{clock, config_status, format};
use crate::ui::mark::MarkIcon;
use krakend_api::{ApplyStepState, Node};
use leptos::prelude::*;

/// Shows the desired and the applied version, and the reason for any difference.
#[component]
pub fn DesiredVersionCell(store: AppStore, page: NodePageState) -> impl IntoView {
    let diff = move || {
        let (applied, desired) = page.with_node(|n| (n.applied_version, n.desired_version));
        let (from, to) = (applied?, desired?);
        (from != to)
            .then(|| view! { <a href=format!("/configuration/{to}?from={from}")>"Diff"</a> })
    };
    view! {
        <section class="cell" aria-labelledby="target-title">
            <div class="cell-head"><h2 id="target-title">"Applied vs desired"</h2> <span class="grow"></span> {diff}</div>
            {move || page.node.with(|n| n.as_ref().map(|n| body(store, n)))}
            {move || steps(page)}
        </section>
    }
}

/// Lists the steps of applying the desired version.
fn steps(page: NodePageState) -> Option<AnyView> {
    let desired = page.with_node(|n| n.desired_version)?;
    let progress = page
        .log
        .with(|log| log.value.as_ref()?.apply_progress.clone());
    let steps = progress.filter(|it| it.version == desired)?.steps;
    let rows = steps.into_iter().map(|step| {
        let (mark, class) = match step.state {
            ApplyStepState::Done => (StatusMark::Applied, "step"),
            ApplyStepState::Running => (StatusMark::Applying, "step now"),
            ApplyStepState::Waiting => (StatusMark::Pending, "step waits"),
            ApplyStepState::Refused => (StatusMark::Refused, "step now"),
        };
        let took = step.took_ms.map(format::elapsed);
        view! { <li class=class data-testid="apply-step" title=step.done_at.as_deref().and_then(clock::parse).map(clock::format_utc)><MarkIcon mark /> <span>{step.title}</span> <small>{took}</small></li> }
    });
    let rows: Vec<_> = rows.collect();
    (!rows.is_empty()).then(|| {
        view! { <ol class="steps" aria-label=format!("Steps of v{desired}")>{rows}</ol> }.into_any()
    })
}

fn version_link(number: Option<u64>) -> AnyView {
    number.map_or_else(row::no_data, |v| {
        view! { <a class="strong" href=format!("/configuration/{v}")>{format!("v{v}")}</a> }
            .into_any()
    })
}

fn body(store: AppStore, node: &Node) -> impl IntoView + use<> {
    let digest = |text: Option<String>| {
        text.map_or_else(row::no_data, |d| {
            let short = d.get(..8).unwrap_or(&d).to_owned();
            view! { <code title=d>{short}</code> }.into_any()
        })
    };
    let (desired_generation, desired_digest) = store
        .with_fleet(|fleet| Some(config_status::desired_config(node, fleet)))
        .unwrap_or_default();
    let generation =
        |g: Option<u64>| g.map_or_else(row::no_data, |g| format::integer(g).into_any());
    view! {
        <table class="table dense plain">
            <thead><tr><th scope="col">"State"</th><th class="number" scope="col">"Version"</th><th class="number" scope="col">"Generation"</th><th class="number" scope="col">"Digest"</th></tr></thead>
            <tbody>
                <tr><td>"Desired"</td><td class="number">{version_link(node.desired_version)}</td><td class="number">{generation(desired_generation)}</td><td class="number">{digest(desired_digest)}</td></tr>
                <tr><td>"Applied"</td><td class="number">{version_link(node.applied_version)}</td><td class="number">{generation(node.applied_generation)}</td><td class="number">{digest(node.applied_digest.clone())}</td></tr>
            </tbody>
        </table>
        {status_text(store, node)}
    }
}

/// Describes the status of the desired version, and quotes the node's refusal or drift report.
fn status_text(store: AppStore, node: &Node) -> impl IntoView + use<> {
    let step = rollout::apply_status(node);
    let (mark, label) = row::version_status(node);
    let at = node.applied_at.as_deref().and_then(clock::parse);
    let when = at.map(|at| store.zone().format_datetime(at, store.now_ms()));
    let text = match (step, when) {
        (ApplyStatus::Applied, Some(when)) => format!("Applied at {when}"),
        (ApplyStatus::Applied, None) => "Applied".to_owned(),
        (ApplyStatus::Applying, _) => "Being applied".to_owned(),
        (ApplyStatus::Pending, _) => "Waiting for the node to respond".to_owned(),
        (ApplyStatus::Refused, _) => {
            "The gateway refused it and keeps its previous version".to_owned()
        }
        (ApplyStatus::None, _) => "No version published for this fleet yet".to_owned(),
    };
    let refusal = node
        .refusal
        .clone()
        .filter(|_| step == ApplyStatus::Refused);
    let drift = node.drift.clone();
    view! {
        <p class="story" title=at.map(clock::format_utc)><MarkIcon mark /> <strong>{label}</strong> <span>{text}</span></p>
        {refusal.map(|label| view! { <pre class="quote" data-testid="refusal">{label}</pre> })}
        {drift.map(|drift| view! {
            <p class="story"><MarkIcon mark=StatusMark::Drift /> <strong>"File changed on the node"</strong> <span>{drift.reason}</span></p>
            <pre class="quote">{drift.file}</pre>
        })}
    }
}
