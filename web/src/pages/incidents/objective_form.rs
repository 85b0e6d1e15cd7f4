//! The form that adds or changes an objective, and previews when it would have paged.

use std::time::Duration;

use super::objectives::budget_tag;
use crate::data::api;
use crate::data::store::AppStore;
use crate::pure::objective::{BAD_RESPONSES, ObjectiveForm};
use crate::pure::{clock, format, incident, route};
use crate::ui::form::{DialogSubmission, lines_field, text_field};
use crate::ui::mark::MarkIcon;
use gloo_net::http::Method;
use krakend_api::{Objective, ObjectiveDefinition, ObjectivePreview, Permission, Severity};
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::json;

/// A preview reads a day of statistics, so it waits for a pause in the typing.
const PREVIEW_DELAY: Duration = Duration::from_millis(400);
const MAX_LISTED_ALARMS: usize = 5;

pub(super) fn objective_path(store: AppStore, name: &str) -> String {
    let name = route::encode_segment(name);
    untrack(|| store.fleet_path(&format!("objectives/{name}")))
}

pub(super) fn objective_form(
    store: AppStore,
    open: RwSignal<bool>,
    edited: Option<Objective>,
    existing: Memo<Vec<Objective>>,
) -> AnyView {
    let is_new = edited.is_none();
    let shown = json!(edited.as_ref().map(|objective| &objective.definition));
    let initial = edited
        .as_ref()
        .map(|objective| ObjectiveForm::from(&objective.definition))
        .unwrap_or_default();
    let name = RwSignal::new(edited.map(|objective| objective.name).unwrap_or_default());
    let endpoints = RwSignal::new(initial.endpoints);
    let target = RwSignal::new(initial.target);
    let slower_than_ms = RwSignal::new(initial.slower_than_ms);
    let bad = RwSignal::new(initial.bad);
    let min_requests = RwSignal::new(initial.min_requests);
    let labels = RwSignal::new(if is_new {
        store.required_team_label(Permission::Respond)
    } else {
        initial.labels
    });
    let definition = Memo::new(move |_| {
        let form = ObjectiveForm {
            endpoints: endpoints.get(),
            target: target.get(),
            slower_than_ms: slower_than_ms.get(),
            bad: bad.get(),
            min_requests: min_requests.get(),
            labels: labels.get(),
        };
        form.to_definition()
    });
    let submission = DialogSubmission::new(store, open).replacing("/definition", shown);
    let submit = move || {
        let name = name.get_untracked().trim().to_owned();
        if name.is_empty() {
            return submission.fail("Enter a name, such as checkout.");
        }
        if is_new
            && existing
                .get_untracked()
                .iter()
                .any(|objective| objective.name == name)
        {
            return submission.fail(format!("{name} exists. Edit it, or choose another name."));
        }
        match definition.get_untracked() {
            Ok(definition) => submission.send(
                Method::PUT,
                objective_path(store, &name),
                &json!(definition),
                submission.close_with(format!("{name} saved.")),
            ),
            Err(message) => submission.fail(message),
        }
    };
    let name_field = if is_new {
        text_field("Name", "objective-name", "checkout", name)
    } else {
        view! { <p><strong>{name.get_untracked()}</strong></p> }.into_any()
    };
    let fields = view! {
        {name_field}
        {lines_field("Endpoints, one on each line; none for the whole fleet", "objective-endpoints", "POST /checkout\n/orders/*", endpoints)}
        <div class="field-row">
            <div>{text_field("Target in %", "objective-target", "99.9", target)}</div>
            <div>{text_field("Slow beyond, in ms", "objective-latency", "not judged", slower_than_ms)}</div>
            <div>{text_field("Least in 5 minutes", "objective-traffic", "not judged", min_requests)}</div>
        </div>
        <p class="label">"Bad responses"</p>
        <div class="checks" role="group" aria-label="Bad responses">{BAD_RESPONSES.map(|(response, label)| bad_response_box(response, label, bad))}</div>
        {lines_field("Labels for its incidents, one on each line", "objective-labels", "team=payments", labels)}
        <div class="objective-preview" data-testid="objective-preview" aria-live="polite">{preview(store, definition)}</div>
    };
    submission.form(fields.into_any(), "Save objective", Box::new(submit))
}

fn bad_response_box(
    response: &'static str,
    label: &'static str,
    bad: RwSignal<Vec<String>>,
) -> AnyView {
    let is_checked = move || bad.with(|bad| bad.iter().any(|name| name == response));
    let toggle = move |event| {
        bad.update(|bad| {
            bad.retain(|name| name != response);
            if event_target_checked(&event) {
                bad.push(response.to_owned());
            }
        });
    };
    view! { <label class="check"><input type="checkbox" prop:checked=is_checked on:change=toggle /> {label}</label> }.into_any()
}

fn preview(
    store: AppStore,
    definition: Memo<Result<ObjectiveDefinition, String>>,
) -> impl IntoView {
    let result = RwSignal::new(None::<Result<ObjectivePreview, String>>);
    Effect::new(move |_| {
        let requested = match definition.get() {
            Ok(requested) => requested,
            Err(message) => return result.set(Some(Err(message))),
        };
        result.set(None);
        let path = untrack(|| store.fleet_path("objective-preview"));
        let body = json!(requested).to_string();
        let is_current = move || definition.try_get_untracked() == Some(Ok(requested.clone()));
        let fetch = async move {
            if !is_current() {
                return;
            }
            let response = api::post(&path, &body).await;
            if is_current() {
                result.try_set(Some(response.map_err(|failure| failure.message())));
            }
        };
        set_timeout(move || spawn_local(fetch), PREVIEW_DELAY);
    });
    move || match result.get() {
        None => view! { <p class="note">"Replaying the last day\u{2026}"</p> }.into_any(),
        Some(Err(message)) => view! { <p class="note">{message}</p> }.into_any(),
        Some(Ok(preview)) => preview_view(store, preview),
    }
}

fn preview_view(store: AppStore, preview: ObjectivePreview) -> AnyView {
    let headline = match preview
        .alarms
        .iter()
        .filter(|alarm| alarm.severity == Severity::Critical)
        .count()
    {
        0 => "It would not have paged in the last day.".to_owned(),
        pages => format!(
            "It would have paged {} in the last day.",
            format::count(pages as u64, "time")
        ),
    };
    let now_ms = untrack(|| store.now_ms());
    let newest = preview
        .alarms
        .iter()
        .rev()
        .take(MAX_LISTED_ALARMS)
        .map(|alarm| {
            let from_ms = clock::parse(&alarm.from).unwrap_or_default();
            let length = format::duration(clock::parse(&alarm.to).unwrap_or(from_ms) - from_ms);
            let text = format!(
                "{}, for {length}: {}",
                store.zone().format_datetime(from_ms, now_ms),
                alarm.kind
            );
            view! { <li><MarkIcon mark=incident::severity_mark(alarm.severity) /> {text}</li> }
        });
    let unmatched = preview.unmatched.iter().map(|pattern| view! { <p><span class="tag warn">{format!("nothing matches {pattern}")}</span></p> });
    view! {
        <p><strong>{headline}</strong></p>
        <ul class="rows">{newest.collect_view()}</ul>
        <p>"Error budget " {budget_tag(preview.budget.errors)} {preview.budget.latency.map(|used| view! { " · Latency budget " {budget_tag(used)} })}</p>
        {unmatched.collect_view()}
    }
    .into_any()
}
