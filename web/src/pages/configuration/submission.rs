//! Sends a confirmed draft to the managers, and reports what has become of it.

use std::sync::Arc;

use gloo_net::http::Method;
use krakend_api::{Change, PublicationReceipt, PublicationStatus, Published};
use leptos::prelude::*;

use super::check::problem_findings;
use super::draft::EditorDraft;
use super::publish::message;
use crate::data::api::{self, RequestError};
use crate::data::drafts::{StoredDraft, SubmittedDraft};
use crate::data::navigation;
use crate::data::store::{AppStore, AsyncAction};
use crate::pure::draft_review::Declarations;
use crate::pure::{format, route};

struct SubmissionOutcome {
    /// The change that the submission has created.
    change: Option<String>,
    description: String,
    next_page: &'static str,
}

/// Returns the action that publishes the draft as it is now, whatever another tab makes of it before the user confirms. The action
/// declares the changes that the user checked as intended.
pub fn publish_action(store: AppStore, draft: EditorDraft, removes_endpoints: bool) -> AsyncAction {
    let stored = draft.to_stored();
    Arc::new(move || {
        let stored = stored.clone();
        Box::pin(async move {
            let declared = Declarations::of(&store.checked_options.get_untracked());
            let message = message();
            let query = [
                ("message", message.as_str()),
                ("expect", &declared.expect),
                ("retry", declared.retry),
            ];
            let outcome = send(&stored, &query, removes_endpoints).await;
            let outcome = outcome.inspect_err(|failure| show_refusal(store, draft, failure))?;
            // Edits that were made since stay a draft.
            if store
                .draft_of(&stored.name())
                .is_none_or(|saved| saved.text == stored.text)
            {
                store.delete_draft(&stored.name());
            }
            if let Some(change) = outcome.change {
                SubmittedDraft {
                    change,
                    draft: stored,
                    message,
                }
                .save();
            }
            navigation::navigate(store, outcome.next_page);
            Ok(outcome.description)
        })
    })
}

async fn send(
    draft: &StoredDraft,
    query: &[(&str, &str)],
    removes_endpoints: bool,
) -> Result<SubmissionOutcome, RequestError> {
    let fleet_path = format!("/v1/fleets/{}", route::encode(&draft.fleet));
    let Some(origin) = &draft.team else {
        return send_document(&fleet_path, draft, query).await;
    };
    let path = format!(
        "{fleet_path}/teams/{}/publications",
        route::encode(&origin.team)
    );
    let confirms_removals = if removes_endpoints { "true" } else { "" };
    let own = [
        ("base", origin.base.as_str()),
        ("confirm_removals", confirms_removals),
    ];
    let url = route::build_url(&path, &[query, &own].concat());
    let response = api::write(Method::POST, &url, Some(&draft.text), &[]).await?;
    let receipt: PublicationReceipt = api::parse(&response)?;
    let created = receipt.publication.filter(|_| !receipt.unchanged);
    Ok(SubmissionOutcome {
        description: match &created {
            Some(publication) => format!("{}.", format::capitalize(&publication.description)),
            None => format!("{} already has these endpoints.", origin.team),
        },
        change: created.map(|publication| publication.id.to_string()),
        next_page: "/configuration/changes",
    })
}

async fn send_document(
    fleet_path: &str,
    draft: &StoredDraft,
    query: &[(&str, &str)],
) -> Result<SubmissionOutcome, RequestError> {
    let url = route::build_url(&format!("{fleet_path}/versions"), query);
    let etag = draft
        .parent
        .as_ref()
        .map(|(_, digest)| format!("\"{digest}\""));
    let header = match &etag {
        Some(etag) => ("If-Match", etag.as_str()),
        None => ("If-None-Match", "*"),
    };
    let response = api::write(Method::POST, &url, Some(&draft.text), &[header]).await?;
    let Published {
        number,
        unchanged,
        rollout,
        change,
        ..
    } = api::parse(&response)?;
    let change = change.filter(|_| !unchanged);
    let mut description = if unchanged {
        format!("v{number} already has this content.")
    } else if rollout.is_some() {
        format!("v{number} is published; its rollout begins.")
    } else {
        format!("v{number} is published.")
    };
    if let Some(id) = &change
        && let Ok(waiting) = api::get::<Change>(&format!("{fleet_path}/changes/{id}")).await
        && matches!(
            waiting.status,
            PublicationStatus::AwaitingApproval | PublicationStatus::Queued
        )
    {
        description = format!("{}.", format::capitalize(&waiting.description));
    }
    Ok(SubmissionOutcome {
        change,
        description,
        next_page: "/configuration",
    })
}

fn show_refusal(store: AppStore, draft: EditorDraft, failure: &RequestError) {
    let problem = failure.problem().cloned().unwrap_or_default();
    if problem.current.is_some() {
        // Replace the publish confirmation with the conflict dialog.
        store.prompt.set(None);
        draft.conflict.set(Some(problem));
    } else if !problem.findings.is_empty() {
        draft.check_result.update(|result| {
            if let Some(result) = result {
                result.set_findings(problem_findings(&problem));
            }
        });
    }
}
