//! The page that lists, adds and ends the silences that match labels.

use super::{SILENCE_OPTIONS, label_tags, tabs};
use crate::data::store::{AppStore, ConfirmPrompt};
use crate::data::{api, resource};
use crate::pure::{clock, format, objective, requirement::Requirement};
use crate::ui::button::{ActionButton, confirm, run_action};
use crate::ui::cell;
use crate::ui::dialog::ModalDialog;
use crate::ui::form::{DialogSubmission, duration_field, lines_field, text_field};
use crate::ui::layout::PageHeader;
use gloo_net::http::Method;
use krakend_api::{NewSilence, Permission, Silence, SilenceList};
use leptos::prelude::*;
use serde_json::json;

const EMPTY_TEXT: &str = "No silences. Set one before maintenance: the incidents with its labels still open, but nobody is notified of them.";

#[component]
pub fn SilencesPage(store: AppStore) -> impl IntoView {
    let list =
        resource::polled::<SilenceList>(store, || "/v1/silences?consistency=stale".to_owned());
    let silences = move || {
        list.with(|list| {
            list.value
                .iter()
                .flat_map(|list| list.silences.clone())
                .collect::<Vec<_>>()
        })
    };
    let footer = move || {
        list.with(|list| match &list.value {
            None => cell::placeholder(list.failure.as_ref()),
            Some(list) if list.silences.is_empty() => {
                view! { <p class="calm">{EMPTY_TEXT}</p> }.into_any()
            }
            Some(_) => ().into_any(),
        })
    };
    let open = RwSignal::new(false);
    let actions = view! { <ActionButton store label="Add silence" needs={Requirement::for_any_owner(Permission::Respond)} class="primary" testid="add-silence" run=move || open.set(true) /> }.into_any();
    view! {
        <PageHeader store title="Incidents" middle=tabs(4) actions />
        <table class="table access-table alerting-table" data-testid="silences">
            <thead><tr>
                <th scope="col">"Labels"</th>
                <th class="hide-phone" scope="col">"From"</th>
                <th scope="col">"Until"</th>
                <th class="number hide-phone" scope="col">"Open incidents"</th>
                <th class="hide-phone" scope="col">"By"</th>
                <th class="hide-phone" scope="col">"Comment"</th>
                <th><span class="reader">"Actions"</span></th>
            </tr></thead>
            <tbody><For each=silences key={|silence| (silence.id, silence.matching_incidents, silence.ends_at.clone())} let(silence)>{row(store, silence)}</For></tbody>
        </table>
        <div class="cell more-rows">{footer}</div>
        <ModalDialog open title="Add a silence" wide=true>{add_form(store, open)}</ModalDialog>
    }
}

/// Asks before ending a silence that covers more than one incident's cause.
pub(super) async fn confirm_end(store: AppStore, id: u64) {
    let response = api::get_text("/v1/silences").await;
    let list = match response.and_then(|text| api::parse::<SilenceList>(&text)) {
        Ok(list) => list,
        Err(failure) => return store.show_toast(failure.message(), true),
    };
    let Some(silence) = list.silences.iter().find(|silence| silence.id == id) else {
        return;
    };
    let labels = silence
        .labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"));
    let prompt = ConfirmPrompt {
        title: "End a wider silence?".to_owned(),
        consequences: vec![
            (
                format!(
                    "{} has silenced {}.",
                    silence.created_by,
                    Vec::from_iter(labels).join(", ")
                ),
                silence.comment.clone(),
            ),
            (
                String::new(),
                format!(
                    "It covers {} now, and any that open with these labels.",
                    format::count(silence.matching_incidents.into(), "open incident")
                ),
            ),
        ],
        required_input: None,
        cancel_label: "Keep it".to_owned(),
        confirm_label: "End it for all".to_owned(),
        dangerous: true,
        run: end_action(id),
    };
    confirm(store, prompt);
}

fn end_action(id: u64) -> crate::data::store::AsyncAction {
    let message = "The silence has ended.".to_owned();
    api::write_action(Method::DELETE, format!("/v1/silences/{id}"), None, message)
}

fn row(store: AppStore, silence: Silence) -> AnyView {
    let time = |text: &str| {
        clock::parse(text).map(|time_ms| store.zone().format_datetime(time_ms, store.now_ms()))
    };
    let label = |name| silence.labels.get(name).map(String::as_str);
    let needs = Requirement::for_owner(Permission::Respond, label("team")).in_fleet(label("fleet"));
    let end = end_action(silence.id);
    view! {
        <tr data-testid="silence-row">
            <td class="wraps">{label_tags(&silence.labels)}</td>
            <td class="hide-phone">{time(&silence.starts_at)}</td>
            <td>{time(&silence.ends_at)}</td>
            <td class="number hide-phone">{silence.matching_incidents}</td>
            <td class="hide-phone access-text">{silence.created_by}</td>
            <td class="hide-phone wraps">{silence.comment}</td>
            <td class="c-menu"><ActionButton store label="End" needs class="small" testid="end-silence" run=move || run_action(store, &end) /></td>
        </tr>
    }
    .into_any()
}

fn add_form(store: AppStore, open: RwSignal<bool>) -> AnyView {
    let fleet = store.fleet_name.get_untracked();
    let team = store.required_team_label(Permission::Respond);
    let labels = RwSignal::new(format!("fleet={fleet}\n{team}"));
    let start = RwSignal::new(String::new());
    let duration_s = RwSignal::new(SILENCE_OPTIONS[0].0);
    let comment = RwSignal::new(String::new());
    let submission = DialogSubmission::new(store, open);
    let submit = move || {
        let labels = match objective::parse_labels(&labels.get_untracked()) {
            Ok(labels) => labels,
            Err(message) => return submission.fail(message),
        };
        let silence = NewSilence {
            labels,
            starts_at: store
                .zone()
                .parse_input(&start.get_untracked())
                .map(clock::rfc3339),
            duration_s: duration_s.get_untracked(),
            comment: comment.get_untracked(),
        };
        submission.send(
            Method::POST,
            "/v1/silences".to_owned(),
            &json!(silence),
            submission.close_with("Silence added.".to_owned()),
        );
    };
    let fields = view! {
        {lines_field("Labels that an incident must have, one on each line", "silence-labels", "host=orders:8000", labels)}
        <p class="note">"Such as host=orders:8000, node=gw-1 or endpoint=GET /orders/*. Each incident shows its own."</p>
        <label for="silence-start">"From, if not now"</label>
        <div class="field"><input type="datetime-local" id="silence-start" on:input=move |event| start.set(event_target_value(&event)) /></div>
        {duration_field("Lasts", &SILENCE_OPTIONS, duration_s)}
        {text_field("Comment", "silence-comment", "database upgrade", comment)}
    };
    submission.form(fields.into_any(), "Add silence", Box::new(submit))
}
