//! The button and dialogs for publishing the draft.

use super::check::{self, DraftChanges};
use super::compare::ChangeList;
use super::draft::EditorDraft;
use super::submission::publish_action;
use super::team_draft;
use crate::data::api;
use crate::data::browser;
use crate::data::drafts;
use crate::data::reviewed_state::ReviewedState;
use crate::data::store::{AppStore, ConfirmPrompt, RemoteData};
use crate::pure::{clock, config_status, draft_review, format, policy, removed_endpoints, rollout};
use crate::ui::button::{ActionButton, confirm_with_options};
use crate::ui::dialog::ModalDialog;
use gloo_net::http::Method;
use krakend_api::{ConfigurationDiff, Node, Permission};
use leptos::prelude::*;
use leptos::task::spawn_local;
use wasm_bindgen::JsCast;

const MESSAGE_FIELD_ID: &str = "publish-message";
const MAX_MESSAGE_LEN: usize = 500;

/// The input for the message that explains the change in the version list.
#[component]
pub fn MessageField(store: AppStore, draft: EditorDraft) -> impl IntoView {
    let field = NodeRef::<leptos::html::Textarea>::new();
    // Another fleet's page reuses the element, with its text.
    Effect::new(move |_| {
        store.draft_revision.track();
        field
            .get()
            .inspect(|it| it.set_value(&drafts::message_of(&draft.name())))
            .is_some()
    });
    let plan = move || match store.with_fleet(|f| f.version.filter(|_| f.has_policy)) {
        Some(_) => format!(
            "Goes to {} in steps, by the fleet\u{2019}s policy.",
            target_nodes_text(store)
        ),
        None => format!(
            "Goes to {} immediately. Nodes whose gateway refuses it keep their current version.",
            target_nodes_text(store)
        ),
    };
    view! {
        <section class="cell">
            <label class="strong" for=MESSAGE_FIELD_ID>"Message"</label>
            <textarea node_ref=field class="message" id=MESSAGE_FIELD_ID data-testid="publish-message" rows="3" maxlength=MAX_MESSAGE_LEN placeholder="What changes, and why" on:input=move |event| drafts::save_message(&draft.name(), &event_target_value(&event))></textarea>
            <p class="note">{plan}</p>
        </section>
    }
}

/// Formats the number of nodes that would receive a new version, such as `12 nodes`.
pub fn target_nodes_text(store: AppStore) -> String {
    let all = |n: &RemoteData<Vec<Node>>| {
        rollout::count_on_version(n.value.as_deref().unwrap_or_default(), 0).1
    };
    format::nodes(store.nodes.with(all))
}

pub fn message() -> String {
    let field = web_sys::window()
        .and_then(|w| w.document())
        .and_then(|d| d.get_element_by_id(MESSAGE_FIELD_ID))
        .and_then(|e| e.dyn_into::<web_sys::HtmlTextAreaElement>().ok());
    field
        .map(|f| f.value().trim().to_owned())
        .unwrap_or_default()
}

/// The publish button. It checks the draft, and then shows what publishing would do.
#[component]
pub fn PublishButton(store: AppStore, draft: EditorDraft) -> impl IntoView {
    let blocked = Signal::derive(move || {
        if draft.checking.get() || draft.loaded.with(|it| it.value.is_none()) {
            Some("Wait a moment.".to_owned())
        } else {
            (draft.error_count.get() > 0 && draft.is_checked())
                .then(|| "Fix the errors first.".to_owned())
        }
    });
    let run = move || spawn_local(check_and_confirm(store, draft));
    view! {
        <ActionButton store label="Publish" needs={draft.needs(Permission::Publish)} class="primary" blocked testid="publish" run />
        <ConflictDialog store draft />
    }
}

async fn check_and_confirm(store: AppStore, draft: EditorDraft) {
    if let Err(failure) = team_draft::merge_later_changes(store, draft).await {
        return store.show_toast(failure.message(), true);
    }
    if draft.fleet.is_disposed() {
        return;
    }
    check::run(store, draft).await;
    // The component may be unmounted during any of the requests.
    let Some(Some(checked)) = draft.check_result.try_get_untracked() else {
        return;
    };
    if !checked.passes(&checked.text) {
        let reason = checked
            .failure
            .unwrap_or_else(|| "Not published: the check found errors.".to_owned());
        request_animation_frame(|| browser::focus(".findings button"));
        return store.show_toast(reason, true);
    }
    let reviewed = match ReviewedState::fetch(&draft.fleet.get_value()).await {
        Ok(reviewed) => reviewed,
        Err(failure) => return store.show_toast(failure.message(), true),
    };
    let (diff, diff_failure) = match diff_against_serving(draft).await {
        Ok(diff) => (diff, None),
        Err(failure) => (
            None,
            Some((
                "The changes could not be loaded.".to_owned(),
                failure.message(),
            )),
        ),
    };
    let removed = diff
        .as_ref()
        .and_then(|diff| removed_endpoints::warning(&diff.changes));
    let saved_policy = super::policy::fetch(store).await;
    let plan = describe_rollout(store, &saved_policy);
    let enforcement = saved_policy
        .as_ref()
        .ok()
        .and_then(policy::enforcement_notice);
    let Some(parent) = draft.parent.try_get_untracked() else {
        return;
    };
    if draft.text.with_untracked(|it| *it != checked.text) {
        return store.show_toast(
            "The draft changed during the check. Publish again.".to_owned(),
            true,
        );
    }
    let frozen = untrack(|| store.with_fleet(|f| f.freeze.as_ref().map(policy::freeze_notice)));
    let mut consequences = Vec::from_iter(untrack(|| draft.outdated_warning(store)));
    consequences.extend(draft.merge_notices.get_untracked());
    consequences.extend(diff.iter().flat_map(draft_review::consequence_lines));
    consequences.extend(diff_failure);
    consequences.extend(checked.warning_lines());
    consequences.extend([frozen, removed].into_iter().flatten());
    let dangerous = !consequences.is_empty();
    consequences.extend(diff.iter().flat_map(draft_review::change_lines));
    if diff.as_ref().is_some_and(|it| it.changes.is_empty()) {
        let rest = "The draft differs from the serving version at most in its formatting.";
        consequences.push(("No setting changes.".to_owned(), rest.to_owned()));
    }
    let is_staged = untrack(|| store.with_fleet(|f| f.has_policy.then_some(()))).is_some();
    let team = draft.team.get_value();
    // An enforced policy takes declarations only with an approval, so none is offered that it does not need.
    let offers_all = is_staged && enforcement.is_none();
    let removes_endpoints = diff.as_ref().is_some_and(|diff| diff.endpoints_removed > 0);
    let choices = diff.map(|diff| draft_review::declaration_choices(&diff, offers_all));
    let mut choices = choices.unwrap_or_default();
    choices.extend(draft_review::retry_choice(&checked.findings));
    let hint = (!choices.is_empty()).then(|| {
        let rest = "The others may be refused, or rolled back.";
        (
            "Tick the changes that you intend.".to_owned(),
            rest.to_owned(),
        )
    });
    let notices = [
        draft.origin_warning.get_untracked(),
        enforcement,
        Some(plan),
        checked
            .prediction
            .as_ref()
            .and_then(draft_review::waiting_notice),
        untrack(|| supersede_notice(store)).filter(|_| team.is_none()),
        hint,
    ];
    consequences.extend(notices.into_iter().flatten());
    let newest = untrack(|| store.with_fleet(|f| f.version));
    let next = newest.max(parent.map(|it| it.0)).map_or(1, |it| it + 1);
    let (subject, confirm_label) = match team {
        Some(team) => (format!("the endpoints of {team}"), "Publish".to_owned()),
        None => (
            format!("v{next} of {}", draft.fleet.get_value()),
            format!("Publish v{next}"),
        ),
    };
    let prompt = ConfirmPrompt {
        title: format!("Publish {subject}?"),
        consequences,
        required_input: None,
        cancel_label: "Cancel".to_owned(),
        confirm_label,
        dangerous,
        run: reviewed.guard_publication(publish_action(store, draft, removes_endpoints)),
    };
    confirm_with_options(store, prompt, choices);
}

/// Describes how many nodes the rollout would affect and how long it would take, as a bold lead and the remaining text.
fn describe_rollout(
    store: AppStore,
    response: &Result<serde_json::Value, api::RequestError>,
) -> (String, String) {
    let (nodes, fleet) = untrack(|| (target_nodes_text(store), store.fleet_name.get()));
    // A fleet's first version goes to all nodes at once, regardless of the policy.
    if untrack(|| store.with_fleet(|f| f.version)).is_some() {
        let is_staged = untrack(|| store.with_fleet(|f| f.has_policy.then_some(()))).is_some();
        match response.as_ref().map(policy::preview) {
            Ok(Some(preview)) => return preview,
            Err(failure) if is_staged => {
                let rest = format!("Its policy could not be read: {}", failure.message());
                return (format!("Goes to {nodes} of {fleet} in steps."), rest);
            }
            _ => {}
        }
    }
    (
        format!("Goes to {nodes} of {fleet} immediately."),
        "Each node starts a new gateway, then switches over. No requests are lost, but a bad version is not rolled back.".to_owned(),
    )
}

/// Returns a notice that publishing supersedes the rollout in progress, if there is one.
pub fn supersede_notice(store: AppStore) -> Option<(String, String)> {
    let subject = config_status::subject(store.config_status()?.active_rollout()?);
    Some((
        String::new(),
        format!("It takes the place of {subject}, which is still being rolled out."),
    ))
}

/// Diffs the draft against the version that the fleet serves, if there is one. After a failed rollout, that is not the newest
/// version.
async fn diff_against_serving(
    draft: EditorDraft,
) -> Result<Option<ConfigurationDiff>, api::RequestError> {
    let Some(parent) = draft.parent.try_get_untracked() else {
        return Ok(None);
    };
    if parent.is_none() && draft.team.read_value().is_none() {
        return Ok(None);
    }
    let path = draft.url("diff", &[]);
    let response = api::write(Method::POST, &path, Some(&draft.text.get_untracked()), &[]).await?;
    api::parse(&response).map(Some)
}

/// Opens if another version was published after the draft was started. Shows its author and changes, and offers to review the draft
/// as its replacement.
#[component]
fn ConflictDialog(store: AppStore, draft: EditorDraft) -> impl IntoView {
    let open = RwSignal::new(false);
    Effect::new(move |_| open.set(draft.conflict.with(Option::is_some)));
    let newer = move || {
        draft
            .conflict
            .with(|p| p.as_ref().and_then(|p| p.current.clone()))
    };
    let number = Signal::derive(move || newer().map(|v| v.number));
    let publish_anyway = move |_| {
        open.set(false);
        let source = draft
            .base
            .get_untracked()
            .or(draft.parent.get_untracked().map(|it| it.0));
        draft.base.set(source);
        draft.parent.set(newer().map(|v| (v.number, v.digest)));
        // Save the draft with its new parent, in case publishing is rejected again.
        draft.set_text(store, draft.text.get_untracked());
        spawn_local(check_and_confirm(store, draft));
    };
    let body = move || {
        let (problem, newer) = (draft.conflict.get()?, newer()?);
        let at = clock::parse(&newer.published_at);
        let when = at.map(|at| store.zone().format_datetime(at, store.now_ms()));
        let name = format!("v{}", newer.number);
        Some(view! {
            <p><strong>{newer.author} " published " {name.clone()} ", " {when} "."</strong> " " {newer.message}</p>
            <ChangeList changes=problem.changes />
            <details><summary>"Line by line"</summary><pre class="quote">{problem.diff}</pre></details>
            <DraftChanges draft parent=number />
            <div class="dialog-foot">
                <button type="button" class="button" autofocus on:click=move |_| open.set(false)>"Back to my draft"</button>
                <button type="button" class="button danger filled" data-testid="keep-mine" on:click=publish_anyway>"Replace " {name} " with mine\u{2026}"</button>
            </div>
        })
    };
    view! { <ModalDialog open title="A newer version exists" wide=true>{body}</ModalDialog> }
}
