//! The button that promotes a source, after a preview of what that changes.

use std::sync::Arc;

use crate::data::api::{self, RequestError};
use crate::data::store::{AppStore, AsyncAction, ConfirmPrompt};
use crate::pure::{draft_review, format, requirement::Requirement, route};
use crate::ui::button::{ActionButton, confirm_with_options};
use gloo_net::http::Method;
use krakend_api::{Permission, PromotionPreview, PromotionReceipt, PromotionRequest};
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::json;

pub fn button(store: AppStore, team: Option<String>, from: &str, fleet: &str) -> AnyView {
    let needs = Requirement::for_owner(Permission::Publish, team.as_deref()).in_fleet(Some(fleet));
    let to_read = Requirement::for_owner(Permission::Inspect, team.as_deref()).in_fleet(Some(from));
    let blocked = Signal::derive(move || store.missing_permission_reason(&to_read));
    let label = format!("Promote from {from}");
    let request = PromotionRequest {
        from: from.to_owned(),
        team,
        ..PromotionRequest::default()
    };
    let fleet = fleet.to_owned();
    let run = move || {
        let request = request.clone();
        let fleet = fleet.clone();
        spawn_local(async move {
            if let Err(failure) = preview(store, &fleet, request).await {
                store.show_toast(failure.message(), true);
            }
        });
    };
    view! { <ActionButton store label needs blocked class="small" testid="promote" run /> }
        .into_any()
}

async fn preview(
    store: AppStore,
    fleet: &str,
    mut request: PromotionRequest,
) -> Result<(), RequestError> {
    let fleet_path = format!("/v1/fleets/{}", route::encode(fleet));
    let body = json!(request).to_string();
    let preview: PromotionPreview =
        api::post(&format!("{fleet_path}/promotion-preview"), &body).await?;
    request.source_digest.clone_from(&preview.source_digest);
    let mut consequences = draft_review::team_lines(&preview.diff);
    for warning in preview
        .warnings
        .iter()
        .filter(|warning| warning.pointer.is_empty() && warning.code != "undeclared-loss")
    {
        let text = format!("{}.", warning.message);
        if consequences.iter().all(|(_, shown)| *shown != text) {
            consequences.push(("Warning:".to_owned(), text));
        }
    }
    consequences.push((
        format!("{}.", format::capitalize(&preview.prediction.message)),
        String::new(),
    ));
    let source = match &preview.commit {
        Some(commit) => format!("{commit:.8}"),
        None => "the source".to_owned(),
    };
    let owner = match &request.team {
        Some(team) => format!("team {team}"),
        None => "the platform".to_owned(),
    };
    let prompt = ConfirmPrompt {
        title: format!(
            "Promote {source} of {owner} from {} to {fleet}?",
            request.from
        ),
        consequences,
        required_input: None,
        cancel_label: "Cancel".to_owned(),
        confirm_label: "Promote".to_owned(),
        dangerous: draft_review::takes_away(&preview.diff),
        run: promote_action(store, format!("{fleet_path}/promotions"), &request),
    };
    let is_staged = store.fleets.with_untracked(|fleets| {
        fleets
            .iter()
            .any(|listed| listed.name == fleet && listed.has_policy)
    });
    let mut choices = draft_review::declaration_choices(&preview.diff, is_staged);
    choices.extend(draft_review::retry_choice(&preview.warnings));
    confirm_with_options(store, prompt, choices);
    Ok(())
}

fn promote_action(store: AppStore, path: String, request: &PromotionRequest) -> AsyncAction {
    let body = json!(request).to_string();
    Arc::new(move || {
        let declared = draft_review::Declarations::of(&store.checked_options.get_untracked());
        let url = route::build_url(
            &path,
            &[("expect", &declared.expect), ("retry", declared.retry)],
        );
        let body = body.clone();
        Box::pin(async move {
            let response = api::write(Method::POST, &url, Some(&body), &[]).await?;
            let promoted: PromotionReceipt = api::parse(&response)?;
            Ok(match promoted.change.filter(|_| !promoted.unchanged) {
                Some(change) => format!("{}.", format::capitalize(&change.description)),
                None => "The fleet has this source already.".to_owned(),
            })
        })
    })
}
