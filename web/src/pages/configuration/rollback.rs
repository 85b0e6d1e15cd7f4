//! Rolls back by publishing the content of an old version as a new version.

use super::{VersionsPageState, publish};
use crate::data::api;
use crate::data::navigation;
use crate::data::store::{AppStore, AsyncAction, ConfirmPrompt};
use crate::pure::{draft_review, removed_endpoints, route};
use crate::ui::button::{ActionButton, confirm, confirm_in_fleet};
use gloo_net::http::Method;
use krakend_api::{ConfigurationDiff, Permission, Published, RolloutPhase, VersionSummary};
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::json;
use std::sync::Arc;

/// The button that rolls back to the selected version or, if that is the newest, to the last known good version.
#[component]
pub fn RollBackButton(store: AppStore, page: VersionsPageState) -> impl IntoView {
    let newest = move || page.versions.with(|v| v.first().cloned());
    let target = Memo::new(move |_| {
        let selected = page.selected.get()?;
        if newest().is_some_and(|n| n.number == selected.number) {
            let good = store.fleet.with(|fleet| {
                let fleet = fleet.value.as_ref().and_then(Option::as_ref);
                fleet.and_then(|fleet| fleet.roll_back_to)
            });
            let is_good = |v: &&VersionSummary| Some(v.number) == good;
            return page.versions.with(|v| v.iter().find(is_good).cloned());
        }
        Some(selected)
    });
    let label = Signal::derive(move || match target.get() {
        Some(to) => format!("Roll back to v{}", to.number),
        None => "Roll back".to_owned(),
    });
    let blocked = Signal::derive(move || {
        target
            .get()
            .is_none()
            .then(|| "Select the version to go back to.".to_owned())
    });
    let run = move || {
        let (Some(to), Some(newest)) = (target.get_untracked(), newest()) else {
            return;
        };
        let fleet = store.fleet_name.get_untracked();
        let status = untrack(|| store.config_status()).unwrap_or_default();
        let nodes = untrack(|| publish::target_nodes_text(store));
        let number = to.number;
        let message = format!("Roll back to v{number}");
        let body = json!({ "to": number, "message": message, "parent": newest.digest }).to_string();
        let action: AsyncAction = Arc::new(move || {
            let (fleet, body) = (fleet.clone(), body.clone());
            Box::pin(async move {
                let path = format!("/v1/fleets/{}/rollback", route::encode(&fleet));
                let response = api::write(Method::POST, &path, Some(&body), &[]).await?;
                let published: Published = api::parse(&response)?;
                navigation::navigate(store, "/configuration");
                Ok(if published.unchanged {
                    format!("v{} has the content of v{number}.", published.number)
                } else if published.rollout.is_some() {
                    format!(
                        "v{number} is published again as v{}; its rollout begins.",
                        published.number
                    )
                } else {
                    format!("Rolled back to v{number} as v{}.", published.number)
                })
            })
        });
        let republished = format!("v{number} is published again as v{}", newest.number + 1);
        let safety_note = "No requests are lost. The changes of later versions are undone, but those versions stay in the history.";
        let (bold, rest) = match to.rollout_phase {
            Some(phase) if phase != RolloutPhase::Complete => (
                republished + ", like any new version.",
                "Its rollout never completed, so the fleet\u{2019}s policy applies, and content that failed is refused.",
            ),
            _ if status.failed.is_some() && status.version == number => {
                (republished + ".", "The nodes serve it already.")
            }
            _ => (
                format!("{republished} and goes to {nodes} immediately."),
                safety_note,
            ),
        };
        let description = match to.message.as_str() {
            "" => format!("v{number} is by {}.", to.author),
            message => format!("v{number} is \u{201c}{message}\u{201d} by {}.", to.author),
        };
        let mut consequences = vec![(bold, rest.to_owned()), (String::new(), description)];
        consequences.extend(untrack(|| publish::supersede_notice(store)));
        let mut prompt = ConfirmPrompt {
            title: format!("Roll back to v{}?", to.number),
            consequences,
            required_input: None,
            cancel_label: match status.failed {
                Some(_) => "Cancel".to_owned(),
                None => format!("Keep v{}", newest.number),
            },
            confirm_label: format!("Roll back to v{}", to.number),
            dangerous: true,
            run: action,
        };
        spawn_local(async move {
            let fleet = store.fleet_name.get_untracked();
            let saved_policy = super::policy::fetch(store).await;
            if saved_policy.is_ok_and(|saved| saved["enforcement"].is_object()) {
                let rest = "The previous version comes back at once. An older one follows the enforced policy, like any new version.";
                prompt.consequences[0] =
                    (format!("v{number} is published again."), rest.to_owned());
            }
            prompt
                .consequences
                .extend(version_changes(&fleet, status.version, number).await);
            confirm(store, prompt);
        });
    };
    view! { <ActionButton store label needs=Permission::Publish blocked testid="roll-back" run /> }
}

/// Describes what going from version `from` to `to` changes, beginning with the protections and endpoints that it removes. An
/// error does not prevent the rollback, which may be urgent.
pub async fn version_changes(fleet: &str, from: u64, to: u64) -> Vec<(String, String)> {
    part_changes(fleet, from, to, ("team", "")).await
}

/// Opens the prompt of an owner's undo with what it changes. `to` is the version that has the owner's previous part.
pub fn confirm_undo(store: AppStore, team: Option<String>, to: u64, mut prompt: ConfirmPrompt) {
    let fleet = store.fleet_name.get_untracked();
    let serving = untrack(|| store.with_fleet(|fleet| fleet.completed_version.or(fleet.version)));
    spawn_local(async move {
        let part = team
            .as_deref()
            .map_or(("platform", "true"), |team| ("team", team));
        let changes = part_changes(&fleet, serving.unwrap_or_default(), to, part).await;
        prompt.consequences.extend(changes);
        confirm_in_fleet(store, prompt, Some(&fleet));
    });
}

async fn part_changes(
    fleet: &str,
    from: u64,
    to: u64,
    part: (&str, &str),
) -> Vec<(String, String)> {
    let path = route::build_url(
        &format!("/v1/fleets/{}/diff", route::encode(fleet)),
        &[("from", &from.to_string()), ("to", &to.to_string()), part],
    );
    let diff = match api::get::<ConfigurationDiff>(&path).await {
        Ok(diff) => diff,
        Err(failure) => {
            return vec![(
                "Its changes could not be loaded.".to_owned(),
                failure.message(),
            )];
        }
    };
    let mut lines = draft_review::consequence_lines(&diff);
    lines.extend(
        diff.warnings
            .iter()
            .map(|warning| ("Warning:".to_owned(), format!("{warning}."))),
    );
    lines.extend(removed_endpoints::warning(&diff.changes));
    lines.extend(draft_review::change_lines(&diff));
    lines
}
