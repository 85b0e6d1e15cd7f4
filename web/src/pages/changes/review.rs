//! The review of one change: all that a second person needs to approve or reject it.

use super::{action_path, cancel_button, status, version_link};
use crate::data::store::{AppStore, ConfirmPrompt};
use crate::data::{api, resource};
use crate::pages::configuration::context;
use crate::pure::{catalog, clock, draft_review, format, requirement::Requirement, route};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::cell;
use crate::ui::dialog::ModalDialog;
use crate::ui::diff::UnifiedDiff;
use crate::ui::form::{DialogSubmission, text_field};
use crate::ui::layout::PageHeader;
use gloo_net::http::Method;
use krakend_api::{
    Change, ChangeAction, ChangeKind, ChangeReview, ConfigurationChange, ConfigurationDiff,
    Permission, PublicationStatus,
};
use leptos::prelude::*;
use serde_json::json;

#[component]
pub fn ReviewPage(store: AppStore, id: String) -> impl IntoView {
    let path = format!("changes/{}/review?consistency=stale", route::encode(&id));
    let remote = resource::polled::<ChangeReview>(store, move || store.fleet_path(&path));
    let review = Memo::new(move |_| remote.with(|remote| remote.value.clone()));
    let is_rejecting = RwSignal::new(false);
    let actions = (move || {
        review
            .get()
            .map(|review| buttons(store, review, is_rejecting))
    })
    .into_any();
    let body = move || {
        match review.get() {
        Some(review) => view! { {facts(store, &review.change)} {content(&review)} }.into_any(),
        None => view! { <div class="cell">{remote.with(|remote| cell::placeholder(remote.failure.as_ref()))}</div> }.into_any(),
    }
    };
    let rejection = move || {
        review
            .get_untracked()
            .map(|review| rejection_form(store, is_rejecting, &review.change))
    };
    let back = view! { <a class="head-context" href="/configuration/changes">"All changes"</a> }
        .into_any();
    view! {
        <PageHeader store title=format!("Change {id}") context=context(store) middle=back actions />
        <div class="review" data-testid="review">{body}</div>
        <ModalDialog open=is_rejecting title="Reject the change">{rejection()}</ModalDialog>
    }
}

fn buttons(store: AppStore, review: ChangeReview, is_rejecting: RwSignal<bool>) -> AnyView {
    if review.change.status != PublicationStatus::AwaitingApproval {
        return cancel_button(store, &review.change, "danger").into_any();
    }
    let needs = Requirement::for_owner(Permission::Review, review.change.team.as_deref());
    let blocked = review
        .approval_refusal
        .as_deref()
        .map(|refusal| format!("{}.", format::capitalize(refusal)));
    let approve = move || {
        let ChangeReview { change, diff, .. } = &review;
        let mut consequences = vec![(
            format!(
                "You approve this content by {} for fleet {}.",
                change.author, change.fleet
            ),
            "It then follows the fleet\u{2019}s policy.".to_owned(),
        )];
        consequences.extend(diff.iter().flat_map(draft_review::consequence_lines));
        let message = format!("Change {} is approved.", change.id);
        let prompt = ConfirmPrompt {
            title: format!("Approve change {}?", change.id),
            consequences,
            required_input: None,
            cancel_label: "Not now".to_owned(),
            confirm_label: "Approve".to_owned(),
            dangerous: diff.as_ref().is_some_and(draft_review::takes_away),
            run: api::write_action(Method::POST, action_path(change, "approve"), None, message),
        };
        confirm(store, prompt);
    };
    view! {
        <ActionButton store label="Reject" needs={needs.clone()} class="danger" testid="reject-change" run=move || is_rejecting.set(true) />
        <ActionButton store label="Approve" needs blocked=Signal::stored(blocked) class="primary" testid="approve-change" run=approve />
    }
    .into_any()
}

fn rejection_form(store: AppStore, open: RwSignal<bool>, change: &Change) -> AnyView {
    let submission = DialogSubmission::new(store, open);
    let reason = RwSignal::new(String::new());
    let path = action_path(change, "reject");
    let message = format!("Change {} is rejected.", change.id);
    let submit = move || {
        let body = json!({ "reason": reason.get_untracked() });
        if reason.with_untracked(|reason| reason.trim().is_empty()) {
            return submission.fail("Tell the author why.");
        }
        submission.send(
            Method::POST,
            path.clone(),
            &body,
            submission.close_with(message.clone()),
        );
    };
    let field = text_field(
        "What its author should know",
        "rejection-reason",
        "The export needs a token check",
        reason,
    );
    submission.form(field, "Reject", Box::new(submit))
}

fn facts(store: AppStore, change: &Change) -> AnyView {
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned().into_any());
    let submitted = clock::parse(&change.submitted_at)
        .map(|at| store.zone().format_datetime(at, store.now_ms()));
    let rows = [
        ("Status", Some(status(change))),
        ("Fleet", text(&change.fleet)),
        ("Action", text(&format::capitalize(&change.summary))),
        (
            "Author",
            text(&format!(
                "{}, {}",
                change.author,
                submitted.unwrap_or_default()
            )),
        ),
        (
            "Commit",
            change
                .commit
                .clone()
                .map(|commit| view! { <code>{commit}</code> }.into_any()),
        ),
        (
            "Promoted from",
            change.promoted_from.as_deref().and_then(text),
        ),
        ("Message", text(&change.message)),
        ("Expects", text(&change.expected.join(", "))),
        ("Urgent", change.urgent.as_deref().and_then(text)),
        (
            "Override",
            change
                .is_overridden
                .then(|| "An admin has overridden the policy".into_any()),
        ),
        ("Approved by", change.approved_by.as_deref().and_then(text)),
        ("Version", version_link(change)),
    ];
    let rows = rows
        .into_iter()
        .filter_map(|(label, value)| Some(view! { <div><dt>{label}</dt><dd>{value?}</dd></div> }));
    view! { <dl class="cell pairs">{rows.collect_view()}</dl> }.into_any()
}

fn content(review: &ChangeReview) -> AnyView {
    let Some(diff) = &review.diff else {
        let has_content = !matches!(
            review.change.action,
            ChangeAction::Gateway | ChangeAction::Restart
        );
        return has_content
            .then(|| view! { <p class="cell calm">"Its content is no longer stored."</p> })
            .into_any();
    };
    let warnings = draft_review::consequence_lines(diff).into_iter();
    let warnings = warnings.map(
        |(lead, rest)| view! { <p class="cell story notice"><strong>{lead}</strong> " " {rest}</p> },
    );
    let lines = diff.changes.iter().map(change_line);
    view! {
        {warnings.collect_view()}
        <section class="compare" aria-labelledby="compare-title">
            <div class="cell-head"><h2 id="compare-title">{format!("Compared with v{}", diff.from)}</h2></div>
            <ul class="changes" data-testid="changes">{lines.collect_view()}</ul>
            {text_diffs(diff)}
        </section>
    }
    .into_any()
}

fn change_line(change: &ConfigurationChange) -> AnyView {
    let (sign, class, label) = match change.kind {
        ChangeKind::Added => ("+", "sign new", "added"),
        ChangeKind::Changed => ("~", "sign", "changed"),
        ChangeKind::Removed => ("\u{2212}", "sign old", "removed"),
    };
    let mut tags = Vec::new();
    if let Some(requests) = change.requests {
        let class = if requests > 0 { "tag bad" } else { "tag" };
        tags.push((
            class,
            format!("{} in the last 24 h", format::count(requests, "request")),
        ));
    } else if let Some(protection) = &change.protection {
        if protection.access.is_empty() {
            tags.push(("tag warn", "open: no access check".to_owned()));
        }
        tags.extend(
            protection
                .access
                .iter()
                .map(|name| ("tag ok", name.clone())),
        );
        tags.extend(protection.limits.iter().map(|name| ("tag", name.clone())));
    }
    let tags = tags
        .into_iter()
        .map(|(class, text)| view! { <span class=class>{text}</span> });
    let subject = change
        .subject
        .trim_start_matches("endpoint ")
        .replace("~1", "/");
    let mut subject = view! { <code>{subject}</code> }.into_any();
    // An added endpoint has no page before it serves.
    if let (Some(method), Some(path)) = (&change.method, &change.endpoint)
        && change.kind != ChangeKind::Added
    {
        subject = view! { <a href=catalog::endpoint_url(method, path)>{subject}</a> }.into_any();
    }
    // The font has no arrow glyph.
    let details = change.details.join(", ").replace('\u{2192}', "to");
    view! { <li><span class=class aria-label=label>{sign}</span> {subject} {tags.collect_view()} <span>{details}</span></li> }.into_any()
}

fn text_diffs(diff: &ConfigurationDiff) -> AnyView {
    if diff.changes.is_empty() {
        return view! { <p class="cell calm">"No differences"</p> }.into_any();
    }
    let files = diff.files.iter().map(|file| {
        view! { <div class="diff-heads"><p><code>{file.name.clone()}</code></p></div> <UnifiedDiff unified=file.unified.clone() /> }
    });
    view! { <UnifiedDiff unified=diff.unified.clone() /> {files.collect_view()} }.into_any()
}
