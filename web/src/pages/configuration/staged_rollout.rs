//! Shows a staged rollout, with a column for each batch, a row for each node, and the comparison of new and old below.

use super::VersionsPageState;
use super::version_changes;
use crate::data::store::{AppStore, AsyncAction, ConfirmPrompt};
use crate::data::{api, resource};
use crate::pages::fleets::lost_features;
use crate::pure::rollout_controls::{self, RolloutControl};
use crate::pure::rollout_view::{
    self, BatchColumn, BatchNodeRow, CanaryComparisonRow, RolloutDetails,
};
use crate::pure::route;
use crate::pure::{clock, config_status};
use crate::pure::{event::StatusMark, requirement::Requirement};
use crate::ui::button::{ActionButton, confirm_with_options, run_action};
use crate::ui::cell;
use crate::ui::mark::MarkIcon;
use gloo_net::http::Method;
use krakend_api::{GatewayKind, RolloutChange, RolloutList, RolloutSummary};
use leptos::prelude::*;
use leptos::task::spawn_local;
use std::sync::Arc;

/// How long a finished restart or engine change remains visible.
const SHOW_AFTER_END_MS: i64 = 3_600_000;

/// Returns the rollout of the selected version. For the newest version, the fleet's current or recent restart or engine change
/// takes precedence.
pub fn selected_rollout(store: AppStore, page: VersionsPageState) -> Memo<Option<RolloutSummary>> {
    let current = move || {
        let number = page.selected.with(|s| s.as_ref().map(|s| s.number))?;
        let (it, newest) = store.with_fleet(|f| Some((f.rollout.clone()?, f.version?)))?;
        let ended = it.ended_at.as_deref().and_then(clock::parse);
        let recent = ended.is_none_or(|at| store.now_ms() - at < SHOW_AFTER_END_MS);
        let show_with_newest = it.change != RolloutChange::Version && number == newest && recent;
        (show_with_newest || config_status::rolls_out_version(&it, number)).then_some(it)
    };
    let staged = move || {
        page.selected
            .with(|s| s.as_ref().and_then(|s| s.rollout_phase.map(|_| s.number)))
    };
    let past = resource::polled::<RolloutList>(store, move || match (staged(), current()) {
        (Some(_), None) => store.fleet_path("rollouts?consistency=stale&limit=50"),
        _ => String::new(),
    });
    Memo::new(move |_| {
        current().or_else(|| {
            let number = staged()?;
            past.with(|p| {
                let mut all = p.value.as_ref()?.rollouts.iter();
                all.find(|it| config_status::rolls_out_version(it, number))
                    .cloned()
            })
        })
    })
}

/// Renders the rollout panel, with its title, control buttons and batches.
pub fn panel(store: AppStore, rollout: Memo<Option<RolloutSummary>>) -> AnyView {
    let rollout_text = move |text: &dyn Fn(&RolloutSummary) -> String| {
        rollout.with(|it| it.as_ref().map(text).unwrap_or_default())
    };
    let plan = resource::polled::<RolloutDetails>(store, move || {
        rollout_text(&|it| store.fleet_path(&format!("rollouts/{}?consistency=stale", it.id)))
    });
    let counts = move |it: &RolloutSummary| {
        plan.with(|p| p.value.as_ref().map(|p| p.counts(it.phase)))
            .unwrap_or_default()
    };
    // Recreate the buttons only when the available actions change, so that they do not lose the focus.
    let button_labels = Memo::new(move |_| {
        rollout_text(&|it| {
            let controls = it
                .actions
                .iter()
                .map(|a| rollout_controls::for_action(it, *a));
            controls.map(|control| control.label).collect()
        })
    });
    let buttons = move || {
        // Read the memo instead of only tracking it, because a memo that is never read never runs.
        button_labels.with(|_| ());
        let it = rollout.get_untracked();
        let all = it.iter().flat_map(|it| {
            let controls = it
                .actions
                .iter()
                .map(|a| rollout_controls::for_action(it, *a));
            controls.map(|control| button(store, rollout, &control))
        });
        all.collect::<Vec<_>>().into_any()
    };
    let body = move || {
        let (it, now_ms) = (rollout.get(), store.clock_ms.get());
        plan.with(|plan| match (&it, &plan.value) {
            (Some(it), Some(plan)) => body(it, plan, now_ms),
            _ => cell::placeholder(plan.failure.as_ref()),
        })
    };
    view! {
        <section class="cell publishing staged" aria-labelledby="publishing-title" data-testid="track">
            <div class="cell-head">
                <h2 id="publishing-title" data-testid="track-title">{move || rollout_text(&config_status::title)}</h2>
                <span class="context grow">{move || rollout_text(&counts)}</span>
                <span class="context">{move || rollout_text(&|it| rollout_view::elapsed_text(it, store.clock_ms.get()))}</span>
                <div class="steering">{buttons}</div>
            </div>
            {body}
        </section>
    }
    .into_any()
}

fn button(
    store: AppStore,
    rollout: Memo<Option<RolloutSummary>>,
    control: &RolloutControl,
) -> AnyView {
    let verb = control.verb;
    let run = move || {
        if let Some(it) = rollout.get_untracked() {
            run_rollout_action(store, &it, verb);
        }
    };
    let class = match verb {
        "abort" => "small danger",
        _ => "small",
    };
    view! { <ActionButton store label=control.label needs={Requirement::permission_to_steer(verb)} class testid=verb run /> }
        .into_any()
}

/// Runs one of the rollout's allowed actions, after a confirmation if it needs one.
pub fn run_rollout_action(store: AppStore, it: &RolloutSummary, verb: &str) {
    let mut controls = it
        .actions
        .iter()
        .map(|a| rollout_controls::for_action(it, *a));
    let Some(control) = controls.find(|control| control.verb == verb) else {
        return;
    };
    let verb = control.verb;
    if verb == "approve"
        && it.awaits_review
        && let Some(id) = it.changes.first()
    {
        return crate::data::navigation::navigate(
            store,
            &crate::pages::changes::review_url(&it.fleet, id),
        );
    }
    let path = format!(
        "/v1/fleets/{}/rollouts/{}/{verb}",
        route::encode(&it.fleet),
        it.id
    );
    let can_accept = it.reason.as_ref().is_some_and(|it| it.expect.is_some());
    let accept = (String::from("accept"), "The finding is intended".to_owned());
    let choices = Vec::from_iter((verb == "retry" && can_accept).then_some(accept));
    let run: AsyncAction = Arc::new(move || {
        let accepts = store
            .checked_options
            .with_untracked(|it| verb == "retry" && !it.is_empty());
        let path = path.clone() + if accepts { "?accept=true" } else { "" };
        api::write_action(Method::POST, path, None, control.success_message.clone())()
    });
    let Some([title, bold, rest]) = control.confirmation else {
        return run_action(store, &run);
    };
    let mut prompt = ConfirmPrompt {
        title,
        consequences: vec![(bold, rest)],
        required_input: None,
        cancel_label: "Cancel".to_owned(),
        confirm_label: control.label.to_owned(),
        dangerous: verb != "approve",
        run,
    };
    let rollout = it.clone();
    spawn_local(async move {
        prompt
            .consequences
            .extend(action_changes(&rollout, verb).await);
        confirm_with_options(store, prompt, choices);
    });
}

/// Describes what the nodes lose and gain if the rollout is aborted, retried or reviewed.
async fn action_changes(rollout: &RolloutSummary, verb: &str) -> Vec<(String, String)> {
    let (fleet, old, new) = (&rollout.fleet, rollout.from_version, rollout.version);
    // A reviewer sees what a retry would show: the change itself.
    let is_review = verb == "approve" && rollout.awaits_review;
    let verb = if is_review { "retry" } else { verb };
    match (rollout.change, verb, rollout.gateway) {
        (RolloutChange::Version, "abort", _) => version_changes(fleet, new, old).await,
        (RolloutChange::Version, "retry", _) => version_changes(fleet, old, new).await,
        (RolloutChange::Gateway, "abort", Some(GatewayKind::Embedded))
        | (RolloutChange::Gateway, "retry", Some(GatewayKind::Krakend)) => {
            lost_features(fleet, GatewayKind::Krakend).await
        }
        _ => Vec::new(),
    }
}

fn body(rollout: &RolloutSummary, plan: &RolloutDetails, now_ms: i64) -> AnyView {
    let mark = match (config_status::phase(rollout.phase).0, &rollout.reason) {
        // Show a warning if there was a finding after the rollout completed.
        (StatusMark::Applied, Some(_)) => StatusMark::Unreachable,
        (mark, _) => mark,
    };
    let mut sentence = rollout_view::as_sentence(&rollout.message);
    for note in &rollout.notes {
        sentence = sentence + " " + &rollout_view::as_sentence(&note.message);
    }
    if let Some(reviewer) = &rollout.reviewed_by {
        sentence += &format!(" Reviewed by {reviewer}.");
    }
    if let Some(reason) = &plan.urgent {
        sentence += &format!(" Canary and freeze were skipped: {reason}");
    }
    let columns = plan.columns(rollout.phase, now_ms).into_iter();
    let columns: Vec<_> = columns.map(column).collect();
    let lines: Vec<_> = plan
        .comparison_lines(rollout)
        .into_iter()
        .map(line)
        .collect();
    view! {
        <p class="sentence" data-testid="track-sentence"><MarkIcon mark /> <span>{sentence}</span></p>
        <div class="batches">{columns}</div>
        <div class="compared" data-testid="compared">{lines}</div>
    }
    .into_any()
}

fn column(column: BatchColumn) -> AnyView {
    let rows: Vec<_> = column.rows.into_iter().map(row).collect();
    view! {
        <div data-testid="batch">
            {super::progress::progress_bar(column.done)}
            <h3>{column.title} <span class="context">{column.note}</span></h3>
            <ul class="publish-nodes">{rows}</ul>
            <p class="context">{column.more}</p>
        </div>
    }
    .into_any()
}

fn row(row: BatchNodeRow) -> AnyView {
    // The check mark already conveys "applied", so that label is for screen readers only.
    let class = match (row.mark, row.label.as_str()) {
        (_, "applied") => "reader",
        (StatusMark::Refused, _) => "word bad",
        (_, label) if label.contains(',') => "word long",
        _ => "word",
    };
    let title = row.refusal.unwrap_or_else(|| row.name.clone());
    view! {
        <li title=title>
            <MarkIcon mark=row.mark />
            <a href=format!("/nodes/{}", row.id)><bdi>{row.name}</bdi></a>
            <span class=class>{row.label}</span>
            <time>{row.time}</time>
        </li>
    }
    .into_any()
}

fn line(line: CanaryComparisonRow) -> AnyView {
    let metric = |[name, new, rest]: [String; 3]| {
        view! { <span>{name + " "} <b>{new + " "}</b> {rest}</span> }.into_any()
    };
    let metrics: Vec<_> = line.metrics.into_iter().map(metric).collect();
    view! { <p><strong>{line.title}</strong> {metrics}</p> }.into_any()
}
