//! The buttons for an incident's remedies. Each asks for confirmation as the page of the incident's subject does.

use crate::data::api::{self, RequestError};
use crate::data::navigation;
use crate::data::store::{AppStore, ConfirmPrompt};
use crate::pages::changes::review_url;
use crate::pages::configuration::{run_rollout_action, version_changes};
use crate::pages::node::{confirm_drain, confirm_restart};
use crate::pure::{requirement::Requirement, route};
use crate::ui::button::{ActionButton, confirm_in_fleet};
use gloo_net::http::Method;
use krakend_api::{Incident, IncidentRemedy, Permission, StagedRollout, VersionList};
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::json;

#[component]
pub fn RemedyButtons(store: AppStore, incident: Memo<Option<Incident>>) -> impl IntoView {
    let remedies = Memo::new(move |_| {
        incident.with(|it| {
            it.as_ref()
                .map(|it| it.remedies.clone())
                .unwrap_or_default()
        })
    });
    move || {
        let buttons = remedies
            .get()
            .into_iter()
            .enumerate()
            .map(|(index, remedy)| {
                let (label, class) = (
                    remedy.label.clone(),
                    if index == 0 { "small primary" } else { "small" },
                );
                let fleet = incident.with_untracked(|shown| shown.as_ref()?.fleet.clone());
                let needs = Requirement::from(permission_for(&remedy)).in_fleet(fleet.as_deref());
                if remedy.action == "roll-back"
                    && store.missing_permission_reason(&needs).is_some()
                    && let Some(team) = incident.with_untracked(|shown| shown.as_ref()?.labels.get("team").cloned())
                {
                    let query = [("fleet", fleet.as_deref().unwrap_or_default()), ("team", &team)];
                    let href = route::build_url("/configuration/teams", &query);
                    return view! { <a class="button small" href=href data-testid="team-remedy">"Roll back under Teams"</a> }.into_any();
                }
                let run = move || {
                    let (Some(incident), remedy) = (incident.get_untracked(), remedy.clone())
                    else {
                        return;
                    };
                    spawn_local(async move {
                        if let Err(failure) = begin(store, &incident, &remedy).await {
                            store.show_toast(failure.message(), true);
                        }
                    });
                };
                view! { <ActionButton store label needs class testid="remedy" run /> }.into_any()
            });
        buttons.collect_view()
    }
}

fn permission_for(remedy: &IncidentRemedy) -> Permission {
    match remedy.action.as_str() {
        // This one only opens the review.
        _ if remedy.change.is_some() => Permission::Read,
        "roll-back" => Permission::Publish,
        verb => Requirement::permission_to_steer(verb),
    }
}

async fn begin(
    store: AppStore,
    incident: &Incident,
    remedy: &IncidentRemedy,
) -> Result<(), RequestError> {
    let fleet = incident.fleet.as_deref().unwrap_or_default();
    let fleet_path = format!("/v1/fleets/{}", route::encode(fleet));
    let subject = &incident.subject;
    if let Some(id) = &remedy.change {
        navigation::navigate(store, &review_url(fleet, id));
        return Ok(());
    }
    match (
        remedy.action.as_str(),
        &subject.node_id,
        subject.rollout,
        remedy.version,
    ) {
        ("drain", Some(id), ..) => confirm_drain(store, id, &subject.name),
        ("restart", Some(id), ..) => confirm_restart(store, id, &subject.name),
        ("roll-back", _, _, Some(version)) => confirm_rollback(store, fleet, version).await?,
        (verb, _, Some(id), _) => {
            let rollout: StagedRollout = api::get(&format!("{fleet_path}/rollouts/{id}")).await?;
            run_rollout_action(store, &rollout.summary, verb);
        }
        _ => store.show_toast(format!("Run {}", remedy.command), false),
    }
    Ok(())
}

async fn confirm_rollback(store: AppStore, fleet: &str, version: u64) -> Result<(), RequestError> {
    let fleet_path = format!("/v1/fleets/{}", route::encode(fleet));
    // Pin the parent before prompting, so that a concurrent publication is not overwritten.
    let list: VersionList = api::get(&format!("{fleet_path}/versions?limit=1")).await?;
    let Some(newest) = list.versions.first() else {
        return Ok(());
    };
    let label = format!("Roll back to v{version}");
    let body = json!({ "to": version, "message": label, "parent": newest.digest }).to_string();
    let mut prompt = ConfirmPrompt {
        title: format!("{label}?"),
        consequences: vec![(
            format!(
                "v{version} is published again as v{}, and replaces v{} by {}.",
                newest.number + 1,
                newest.number,
                newest.author
            ),
            "No requests are lost. Versions in between are kept.".to_owned(),
        )],
        required_input: None,
        cancel_label: format!("Keep v{}", newest.number),
        confirm_label: label,
        dangerous: true,
        run: api::write_action(
            Method::POST,
            format!("{fleet_path}/rollback"),
            Some(body),
            format!("Rolled back to v{version}."),
        ),
    };
    let serving = list.serving_version.unwrap_or(newest.number);
    prompt
        .consequences
        .extend(version_changes(fleet, serving, version).await);
    confirm_in_fleet(store, prompt, Some(fleet));
    Ok(())
}
