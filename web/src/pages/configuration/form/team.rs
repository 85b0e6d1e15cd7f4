//! Publishes one team's part of the draft, because the platform's publication ignores it.

use super::FormState;
use crate::data::api::{self, RequestError};
use crate::data::store::ConfirmPrompt;
use crate::pages::configuration::publish::message;
use crate::pages::teams::team_path;
use crate::pure::{draft_review, requirement::Requirement, route, team};
use crate::ui::button::{ActionButton, confirm_with_options};
use gloo_net::http::Method;
use krakend_api::{ConfigurationDiff, Permission, Team, TeamEndpoints};
use leptos::prelude::*;
use leptos::task::spawn_local;

impl FormState {
    pub(super) fn owner(self, path: &str) -> Option<Team> {
        self.draft
            .teams
            .with(|teams| team::owner(teams, path).cloned())
    }

    pub(super) fn team_document(self, owner: &Team) -> String {
        let own = |draft| format!("{:#}", team::own_document(draft, &owner.grant));
        self.document.read().as_ref().map(own).unwrap_or_default()
    }
}

/// Names the team of the selected endpoint.
pub fn owner_notice(form: FormState, owner: Team) -> AnyView {
    let store = form.store;
    let text = format!(
        "Belongs to team {}, and goes through its queue.",
        owner.name
    );
    let label = format!("Publish for {}", owner.name);
    let needs = Requirement::for_owner(Permission::Publish, Some(&owner.name));
    let run = move || {
        let owner = owner.clone();
        spawn_local(async move {
            match review(form, &owner).await {
                Ok((prompt, choices)) => confirm_with_options(store, prompt, choices),
                Err(failure) => store.show_toast(failure.message(), true),
            }
        });
    };
    view! {
        <div class="form-head">
            <span class="context">{text}</span>
            <span class="grow"></span>
            <ActionButton store label needs class="small" testid="publish-team" run />
        </div>
    }
    .into_any()
}

/// Returns the prompt, and the declarations that it offers.
async fn review(
    form: FormState,
    owner: &Team,
) -> Result<(ConfirmPrompt, Vec<(String, String)>), RequestError> {
    let store = form.store;
    let name = &owner.name;
    let document = untrack(|| form.team_document(owner));
    let source = untrack(|| form.draft.source_version()).unwrap_or_default();
    let publish_path = team_path(store, name, "/publications");
    let diff_url = route::build_url(&untrack(|| store.fleet_path("diff")), &[("team", name)]);
    let source_url = route::build_url(
        &team_path(store, name, "/endpoints"),
        &[("version", &source.to_string())],
    );
    let diff: ConfigurationDiff =
        api::parse(&api::write(Method::POST, &diff_url, Some(&document), &[]).await?)?;
    let TeamEndpoints { base, .. } = api::get(&source_url).await?;
    let removes = (diff.endpoints_removed > 0).to_string();
    let message = message();
    let publish = move || {
        let expect = store.checked_options.get_untracked().join(",");
        let query = [
            ("message", &*message),
            ("base", &base),
            ("confirm_removals", &removes),
            ("expect", &expect),
        ];
        let url = route::build_url(&publish_path, &query);
        let outcome = "Submitted. The Changes tab shows the outcome.".to_owned();
        api::write_action(Method::POST, url, Some(document.clone()), outcome)()
    };
    let prompt = ConfirmPrompt {
        title: format!("Publish the endpoints of {name}?"),
        consequences: draft_review::team_lines(&diff),
        required_input: None,
        cancel_label: "Cancel".to_owned(),
        confirm_label: "Publish".to_owned(),
        dangerous: draft_review::takes_away(&diff),
        run: std::sync::Arc::new(publish),
    };
    Ok((prompt, draft_review::declaration_choices(&diff, false)))
}
