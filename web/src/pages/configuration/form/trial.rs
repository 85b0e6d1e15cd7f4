//! The dialog that sends one request through the draft on a node.

use super::FormState;
use crate::data::api;
use crate::pure::{format, request_search, team};
use crate::ui::form::{DialogSubmission, lines_field, text_field};
use krakend_api::{TrialRequest, TrialResult};
use leptos::prelude::*;
use serde_json::json;

pub fn trial_form(form: FormState, open: RwSignal<bool>, method: String, path: String) -> AnyView {
    let submission = DialogSubmission::new(form.store, open);
    let target = RwSignal::new(path);
    let headers = RwSignal::new(String::new());
    let body = RwSignal::new(String::new());
    let result = RwSignal::new(None::<TrialResult>);
    let is_confirmed = RwSignal::new(false);
    let is_safe = TrialRequest {
        method: method.clone(),
        ..TrialRequest::default()
    }
    .is_safe();
    let unsafe_fields = (!is_safe).then(|| view! {
        {lines_field("Body", "trial-body", "", body)}
        <label class="check choice"><input type="checkbox" data-testid="trial-confirm" on:change=move |event| is_confirmed.set(event_target_checked(&event)) /> {method.clone()} " reaches the real backends, and may change their data"</label>
    });
    let submit = move || {
        if !is_safe && !is_confirmed.get_untracked() {
            return submission.fail("Confirm that this request may change data.");
        }
        if target.with_untracked(|target| target.contains('{')) {
            return submission.fail("Replace each {parameter} in the path with a value.");
        }
        let headers = match team::parse_headers(&headers.get_untracked()) {
            Ok(headers) => headers,
            Err(problem) => return submission.fail(problem),
        };
        let mut request = json!({
            "document": form.draft.text.get_untracked(),
            "method": method,
            "target": target.get_untracked().trim(),
            "headers": headers,
            "body": body.get_untracked(),
            "confirm_unsafe": !is_safe,
        });
        if let Some(team) = form.draft.team.get_value() {
            request["team"] = team.into();
        }
        result.set(None);
        let show = move |response: String| {
            api::parse(&response).map(|parsed| drop(result.try_set(Some(parsed))))
        };
        submission.post("trials", &request, Box::new(show));
    };
    let fields = view! {
        <p class="note">"A node runs the draft beside its gateway. Nothing is published."</p>
        {text_field("Path and query", "trial-target", "/orders/7", target)}
        {lines_field("Headers", "trial-headers", "Authorization: Bearer \u{2026}", headers)}
        {unsafe_fields}
        <div role="status" data-testid="trial-result">{move || result.get().map(result_view)}</div>
    };
    submission.form(fields.into_any(), "Send", Box::new(submit))
}

fn result_view(result: TrialResult) -> AnyView {
    let class = if result.is_success() {
        "tag ok"
    } else {
        "tag bad"
    };
    let status = result
        .status
        .map_or("no response".to_owned(), |status| status.to_string());
    let mut lines = Vec::from_iter(result.rejection.iter().map(request_search::rejection_text));
    for call in &result.backends {
        let error = call.error.as_ref().map(|error| format!(", {error}"));
        let duration = format::latency_text(call.duration_ms);
        lines.push(format!(
            "{}: {} in {duration}{}",
            call.backend_name(),
            call.title,
            error.unwrap_or_default()
        ));
    }
    lines.extend(result.error);
    lines.extend(result.log);
    let headers = result
        .headers
        .iter()
        .map(|header| format!("{}: {}\n", header.name, header.value));
    let ellipsis = if result.body_truncated {
        "\u{2026}"
    } else {
        ""
    };
    let response = format!("{}\n{}{ellipsis}", String::from_iter(headers), result.body);
    view! {
        <p class="story"><span class=class>{status}</span> {format!("in {}, on {}", format::latency_text(Some(result.duration_ms)), result.node)}</p>
        {lines.into_iter().map(|line| view! { <p class="note">{line}</p> }).collect_view()}
        <pre class="quote trial-response" tabindex="0">{response}</pre>
    }
    .into_any()
}
