//! The page with a fleet's changes: those that are pending, and the newest outcomes.

mod review;

use super::configuration::{confirm_undo, context, tabs};
use super::teams::{fleet_teams, selected_team, team_filter};
use crate::data::store::{AppStore, ConfirmPrompt};
use crate::data::{api, resource};
use crate::pure::{clock, format, requirement::Requirement, route, team};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::cell;
use crate::ui::layout::PageHeader;
use gloo_net::http::Method;
use krakend_api::{Change, ChangeAction, ChangeList, Owner, Permission, PublicationStatus};
use leptos::prelude::*;

pub use review::ReviewPage;

const SHOWN_OUTCOMES: &str = "30";

pub fn review_url(fleet: &str, id: &str) -> String {
    route::with_fleet(
        &format!("/configuration/changes/{}", route::encode(id)),
        fleet,
    )
}

#[component]
pub fn ChangesPage(store: AppStore) -> impl IntoView {
    let team = selected_team(store);
    let lists = [("true", "1000"), ("false", SHOWN_OUTCOMES)].map(|(pending, limit)| {
        resource::polled::<ChangeList>(store, move || {
            let team = team.get();
            let query = [
                ("team", team.as_str()),
                ("pending", pending),
                ("limit", limit),
                ("consistency", "stale"),
            ];
            route::build_url(&store.fleet_path("changes"), &query)
        })
    });
    let changes = Memo::new(move |_| {
        let mut all: Vec<Change> = Vec::new();
        for change in lists
            .iter()
            .filter_map(|list| list.get().value)
            .flat_map(|list| list.changes)
        {
            // One that has just ended can be in both responses.
            all.retain(|known| known.id != change.id);
            all.push(change);
        }
        all
    });
    let footer = move || {
        lists[0].with(|list| match &list.value {
            None => cell::placeholder(list.failure.as_ref()),
            Some(_) if changes.with(Vec::is_empty) => {
                view! { <p class="calm">"No changes. Each publication and rollback appears here with its outcome."</p> }.into_any()
            }
            Some(_) => ().into_any(),
        })
    };
    let actions =
        view! { {team_filter(store, fleet_teams(store))} {undo_button(store)} }.into_any();
    view! {
        <PageHeader store title="Configuration" context=context(store) middle=tabs(store, 1) actions />
        <table class="table access-table alerting-table change-list" data-testid="change-list">
            <thead><tr>
                <th scope="col">"Change"</th>
                <th scope="col">"Status"</th>
                <th class="hide-phone" scope="col">"Submitted"</th>
                <th class="hide-phone" scope="col">"Version"</th>
                <th><span class="reader">"Actions"</span></th>
            </tr></thead>
            <tbody><For each=move || changes.get() key=|change| (change.description.clone(), change.position, change.waits_for.clone()) let(change)>{row(store, change)}</For></tbody>
        </table>
        <div class="cell more-rows">{footer}</div>
    }
}

/// The tag of a change's status, and what the tag does not say.
fn status(change: &Change) -> AnyView {
    let (label, class) = team::status_tag(change.status);
    let detail = match (change.status, &change.waits_for, change.position) {
        (PublicationStatus::Failed | PublicationStatus::Reverted, ..) => {
            format::capitalize(&change.description)
        }
        (_, Some(blocker), _) => format!("because {blocker}"),
        (_, _, Some(position)) => format!("position {position}"),
        _ => String::new(),
    };
    view! { <span class=class>{label}</span> " " {detail} }.into_any()
}

fn version_link(change: &Change) -> Option<AnyView> {
    let number = change.version?;
    Some(view! { <a href=format!("/configuration/{number}")>{format!("v{number}")}</a> }.into_any())
}

fn row(store: AppStore, change: Change) -> AnyView {
    let owner = change.team.clone().unwrap_or_else(|| "platform".to_owned());
    let url = review_url(&change.fleet, &change.id);
    let message = match change.action {
        ChangeAction::Gateway | ChangeAction::Restart => format::capitalize(&change.summary),
        _ => change.message.clone(),
    };
    let submitted = clock::parse(&change.submitted_at)
        .map(|at| store.zone().format_datetime(at, store.now_ms()));
    let review = (change.status == PublicationStatus::AwaitingApproval).then(|| {
        view! { <a class="button primary small" href=url.clone() data-testid="review-change">"Review"</a> }
    });
    view! {
        <tr data-testid="change-row" data-name=owner.clone()>
            <td class="wraps"><a href=url><strong>{format!("{}: {owner}", change.id)}</strong></a> " " {message}</td>
            <td class="wraps">{status(&change)}</td>
            <td class="hide-phone wraps">{submitted} " by " {change.author.clone()}</td>
            <td class="hide-phone">{version_link(&change)}</td>
            <td class="c-menu">{review} {cancel_button(store, &change, "danger small")}</td>
        </tr>
    }
    .into_any()
}

fn action_path(change: &Change, action: &str) -> String {
    format!(
        "/v1/fleets/{}/changes/{}/{action}",
        route::encode(&change.fleet),
        change.id
    )
}

fn cancel_button(store: AppStore, change: &Change, class: &'static str) -> Option<AnyView> {
    if !change.status.is_pending() {
        return None;
    }
    let needs = Requirement::for_owner(Permission::Publish, change.team.as_deref());
    let id = change.id.clone();
    let path = action_path(change, "cancel");
    let run = move || {
        let prompt = ConfirmPrompt {
            title: format!("Cancel change {id}?"),
            consequences: vec![(
                "It will not serve.".to_owned(),
                "If it is rolling out, the nodes go back, and other owners go on without it."
                    .to_owned(),
            )],
            required_input: None,
            cancel_label: "Keep it".to_owned(),
            confirm_label: "Cancel it".to_owned(),
            dangerous: true,
            run: api::write_action(
                Method::POST,
                path.clone(),
                None,
                format!("Change {id} is cancelled."),
            ),
        };
        confirm(store, prompt);
    };
    Some(
        view! { <ActionButton store label="Cancel" needs class testid="cancel-change" run /> }
            .into_any(),
    )
}

/// It names the change, so that it undoes what its prompt says even if another has come since.
fn undo_button(store: AppStore) -> AnyView {
    let owner =
        resource::polled::<Owner>(store, move || store.fleet_path("owner?consistency=stale"));
    let target = Memo::new(move |_| {
        let owner = owner.get().value?;
        owner.serving_change.zip(owner.roll_back_to)
    });
    let blocked = Signal::derive(move || {
        target
            .with(Option::is_none)
            .then(|| "No change of the platform serves that could be undone.".to_owned())
    });
    let run = move || {
        let Some((id, version)) = target.get_untracked() else {
            return;
        };
        let path = untrack(|| store.fleet_path(&format!("platform/rollback?change={id}")));
        let prompt = ConfirmPrompt {
            title: format!("Undo change {id} of the platform?"),
            consequences: vec![(
                format!("All nodes get at once the part that the platform had in v{version}."),
                "Its pending changes end. The teams\u{2019} endpoints stay.".to_owned(),
            )],
            required_input: None,
            cancel_label: "Cancel".to_owned(),
            confirm_label: "Roll back".to_owned(),
            dangerous: true,
            run: api::write_action(Method::POST, path, None, format!("Change {id} is undone.")),
        };
        confirm_undo(store, None, version, prompt);
    };
    view! { <ActionButton store label="Roll back the platform" needs=Permission::Publish blocked testid="roll-back-platform" run /> }.into_any()
}
