//! Publishes one team's part of the draft, because the platform's publication ignores it.

use super::draft::EditorDraft;
use super::publish::message;
use crate::data::api::{self, RequestError};
use crate::data::navigation;
use crate::data::store::{AppStore, AsyncAction, ConfirmPrompt, LoginState};
use crate::pages::teams::team_path;
use crate::pure::{draft_review, json_edit, requirement::Requirement, route, team};
use crate::ui::button::{ActionButton, confirm_with_options};
use gloo_net::http::Method;
use krakend_api::{ConfigurationDiff, Permission, Team, TeamEndpoints};
use leptos::prelude::*;
use leptos::task::spawn_local;
use std::sync::Arc;

/// The team's endpoints in the draft, as a document. A draft that is not valid JSON stays as it is, so that the manager names the error's line.
pub fn team_document(draft: EditorDraft, owner: &Team) -> String {
    let text = draft.text.read();
    let Ok(document) = json_edit::parse(&text) else {
        return text.as_str().to_owned();
    };
    format!("{:#}", team::own_document(&document, &owner.grant))
}

/// The user's team, if that is the only owner for which they may publish.
pub fn own_team(store: AppStore, draft: EditorDraft) -> Option<Team> {
    let login = store.login.read();
    let LoginState::SignedIn(session) = &*login else {
        return None;
    };
    let name = session.only_team(Permission::Publish, &store.fleet_name.read())?;
    draft
        .teams
        .read()
        .iter()
        .find(|team| team.name == name)
        .cloned()
}

#[component]
pub fn TeamPublishButton(
    store: AppStore,
    draft: EditorDraft,
    owner: Team,
    class: &'static str,
    testid: &'static str,
) -> impl IntoView {
    let label = format!("Publish for {}", owner.name);
    let needs = Requirement::for_owner(Permission::Publish, Some(&owner.name));
    let run = move || {
        let owner = owner.clone();
        spawn_local(async move {
            match review(store, draft, &owner).await {
                Ok((prompt, choices)) => confirm_with_options(store, prompt, choices),
                Err(failure) => store.show_toast(failure.message(), true),
            }
        });
    };
    view! { <ActionButton store label needs class testid run /> }
}

fn conflict_error(source: u64, routes: &[String]) -> RequestError {
    RequestError::Status {
        status: 409,
        detail: format!(
            "Since v{source}, somebody else has changed {} too. Copy your edit, discard the draft, and make it again.",
            routes.join(", ")
        ),
        problem: Box::default(),
    }
}

/// Returns the prompt, and the declarations that it offers.
async fn review(
    store: AppStore,
    draft: EditorDraft,
    owner: &Team,
) -> Result<(ConfirmPrompt, Vec<(String, String)>), RequestError> {
    let name = &owner.name;
    let mut document = untrack(|| team_document(draft, owner));
    let source = untrack(|| draft.source_version()).unwrap_or_default();
    let publish_path = team_path(store, name, "/publications");
    let diff_url = route::build_url(&untrack(|| store.fleet_path("diff")), &[("team", name)]);
    let newest_url = team_path(store, name, "/endpoints");
    let source_url = route::build_url(&newest_url, &[("version", &source.to_string())]);
    let started_from: TeamEndpoints = api::get(&source_url).await?;
    // The base guards against any change after the prompt.
    let newest: TeamEndpoints = api::get(&newest_url).await?;
    let base = newest.base;
    let is_outdated = base != started_from.base;
    if is_outdated && let Ok(own) = json_edit::parse(&document) {
        let merged = team::merge(&started_from.document, &newest.document, &own);
        let merged = merged.map_err(|routes| conflict_error(source, &routes))?;
        document = format!("{merged:#}");
    }
    let diff: ConfigurationDiff =
        api::parse(&api::write(Method::POST, &diff_url, Some(&document), &[]).await?)?;
    let mut consequences = draft_review::team_lines(&diff);
    if is_outdated {
        let lead = format!("Your draft started from v{source}.");
        let pending = newest
            .pending
            .map(|id| format!(", including change {id}, which is pending"));
        let pending = pending.unwrap_or_default();
        let rest = format!("It is merged with the team\u{2019}s later changes{pending}.");
        consequences.push((lead, rest));
    }
    let removes = (diff.endpoints_removed > 0).to_string();
    let message = message();
    let submitted = draft.text.get_untracked();
    let fleet = draft.fleet.get_value();
    let source_text = super::document::fetch(store, &fleet, source).await?;
    let has_foreign_edits = match [&source_text, &submitted].map(|text| json_edit::parse(text)) {
        [Ok(source), Ok(edited)] => team::has_foreign_edits(&source, &edited, &owner.grant),
        _ => true,
    };
    if has_foreign_edits {
        let lead = format!("Your edits outside the endpoints of {name} are not published.");
        consequences.insert(0, (lead, "They stay in your draft.".to_owned()));
    }
    let publish: AsyncAction = Arc::new(move || {
        let expect = store.checked_options.get_untracked().join(",");
        let query = [
            ("message", &*message),
            ("base", &base),
            ("confirm_removals", &removes),
            ("expect", &expect),
        ];
        let url = route::build_url(&publish_path, &query);
        let outcome = "Submitted. The Changes tab shows the outcome.".to_owned();
        let write = api::write_action(Method::POST, url, Some(document.clone()), outcome);
        let submitted = submitted.clone();
        let fleet = fleet.clone();
        Box::pin(async move {
            let outcome = write().await?;
            let saved = store.draft_of(&fleet);
            if !has_foreign_edits && saved.is_some_and(|saved| saved.text == submitted) {
                store.delete_draft(&fleet);
                navigation::navigate(store, "/configuration");
            }
            Ok(outcome)
        })
    });
    let prompt = ConfirmPrompt {
        title: format!("Publish the endpoints of {name}?"),
        consequences,
        required_input: None,
        cancel_label: "Cancel".to_owned(),
        confirm_label: "Publish".to_owned(),
        dangerous: draft_review::takes_away(&diff),
        run: publish,
    };
    Ok((prompt, draft_review::declaration_choices(&diff, false)))
}
