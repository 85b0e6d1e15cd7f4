//! The page with a fleet's teams, and the filter that other pages offer.

mod grant_form;

use super::configuration::{confirm_undo, context, tabs};
use crate::data::store::{AppStore, ConfirmPrompt};
use crate::data::{api, navigation, resource};
use crate::pure::{requirement::Requirement, route};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::cell;
use crate::ui::control::Dropdown;
use crate::ui::dialog::ModalDialog;
use crate::ui::layout::PageHeader;
use gloo_net::http::Method;
use krakend_api::{Permission, Team, TeamList};
use leptos::prelude::*;

const EMPTY_TEXT: &str = "No teams. A team owns the endpoints under its path prefixes, and publishes them from its own repository.";

/// The fleet's teams. There are none until they have loaded.
pub fn fleet_teams(store: AppStore) -> Memo<Vec<Team>> {
    let list =
        resource::polled::<TeamList>(store, move || store.fleet_path("teams?consistency=stale"));
    Memo::new(move |_| {
        list.with(|list| {
            list.value
                .iter()
                .flat_map(|list| list.teams.clone())
                .collect()
        })
    })
}

/// The team that the URL filters by. Empty for all.
pub fn selected_team(store: AppStore) -> Memo<String> {
    Memo::new(move |_| {
        store
            .location
            .with(|location| location.get("team").unwrap_or_default().to_owned())
    })
}

/// The team stays in the URL when the user switches to another fleet, unless that one lacks it.
pub fn drop_unknown_team(store: AppStore) {
    let team = selected_team(store);
    let list = resource::polled::<TeamList>(store, move || {
        if team.read().is_empty() {
            return String::new();
        }
        store.fleet_path("teams?consistency=stale")
    });
    Effect::new(move |_| {
        let name = team.get_untracked();
        let is_unknown = list.read().value.as_ref().is_some_and(|list| {
            list.next_cursor.is_none() && list.teams.iter().all(|known| known.name != name)
        });
        if is_unknown && !name.is_empty() {
            navigation::update_query(store, &[("team", "")]);
        }
    });
}

/// A drop-down of teams, which a fleet without any does not show.
pub fn team_filter(store: AppStore, teams: Memo<Vec<Team>>) -> AnyView {
    let choices = Memo::new(move |_| {
        let mut choices = vec![(String::new(), "all".to_owned())];
        choices.extend(
            teams
                .get()
                .into_iter()
                .map(|team| (team.name.clone(), team.name)),
        );
        choices
    });
    let chosen = selected_team(store);
    let is_shown = Memo::new(move |_| choices.with(Vec::len) > 1 || !chosen.with(String::is_empty));
    let choose =
        move |name: String| navigation::update_query(store, &[("team", &name), ("after", "")]);
    (move || {
        is_shown
            .get()
            .then(|| view! { <Dropdown label="Team" choices chosen choose testid="team-filter" /> })
    })
    .into_any()
}

pub fn team_path(store: AppStore, name: &str, rest: &str) -> String {
    untrack(|| store.fleet_path(&format!("teams/{}{rest}", route::encode_segment(name))))
}

#[component]
pub fn TeamsPage(store: AppStore) -> impl IntoView {
    let list =
        resource::polled::<TeamList>(store, move || store.fleet_path("teams?consistency=stale"));
    let teams = Memo::new(move |_| {
        list.with(|list| {
            list.value
                .iter()
                .flat_map(|list| list.teams.clone())
                .collect::<Vec<_>>()
        })
    });
    let selected = selected_team(store);
    let shown = move || {
        let mut shown = teams.get();
        selected.with(|name| shown.retain(|team| name.is_empty() || team.name == *name));
        shown
    };
    let footer = move || {
        list.with(|list| match &list.value {
            None => cell::placeholder(list.failure.as_ref()),
            Some(list) if list.teams.is_empty() => view! { <p class="calm">{EMPTY_TEXT}</p> }.into_any(),
            Some(_) => view! { <p class="note">"A team publishes with " <code>"krakendctl config publish --team NAME DIR --wait"</code> "."</p> }.into_any(),
        })
    };
    let open = RwSignal::new(false);
    let edited = StoredValue::new(None::<Team>);
    let edit = Callback::new(move |team: Option<Team>| {
        edited.set_value(team);
        open.set(true);
    });
    let actions = view! {
        {team_filter(store, teams)}
        <ActionButton store label="Add team" needs=Permission::Administer class="primary" testid="add-team" run=move || edit.run(None) />
    }
    .into_any();
    view! {
        <PageHeader store title="Configuration" context=context(store) middle=tabs(store, 5) actions />
        <table class="table access-table alerting-table" data-testid="teams">
            <thead><tr>
                <th scope="col">"Team"</th>
                <th scope="col">"Prefixes"</th>
                <th class="hide-phone" scope="col">"Hosts"</th>
                <th class="hide-phone" scope="col">"Requires"</th>
                <th><span class="reader">"Actions"</span></th>
            </tr></thead>
            <tbody><For each=shown key=|team| serde_json::to_string(team).unwrap_or_default() let(team)>{row(store, team, edit)}</For></tbody>
        </table>
        <div class="cell more-rows">{footer}</div>
        <ModalDialog open title="Team" wide=true>{grant_form::grant_form(store, open, edited.get_value(), teams)}</ModalDialog>
    }
}

fn row(store: AppStore, team: Team, edit: Callback<Option<Team>>) -> AnyView {
    let required = team
        .grant
        .required
        .keys()
        .cloned()
        .collect::<Vec<_>>()
        .join(", ");
    let endpoints_url = route::build_url("/endpoints", &[("team", &team.name)]);
    let has_no_target = team.roll_back_to.is_none();
    let blocked = Signal::derive(move || {
        has_no_target.then(|| "No change serves that could be rolled back.".to_owned())
    });
    let stored = StoredValue::new(team.clone());
    view! {
        <tr data-testid="team-row" data-name=team.name.clone()>
            <td class="wraps"><a href=endpoints_url><strong>{team.name.clone()}</strong></a></td>
            <td class="wraps"><code>{team.grant.prefixes.join(" ")}</code></td>
            <td class="hide-phone wraps">{team.grant.hosts.join(", ")}</td>
            <td class="hide-phone wraps">{required}</td>
            <td class="c-menu">
                <ActionButton store label="Roll back" needs={Requirement::for_owner(Permission::Publish, Some(&team.name))} class="small" blocked testid="roll-back-team" run=move || confirm_rollback(store, &stored.get_value()) />
                <ActionButton store label="Edit" needs=Permission::Administer class="small" testid="edit-team" run=move || edit.run(Some(stored.get_value())) />
                <ActionButton store label="Remove" needs=Permission::Administer class="danger small" testid="remove-team" run=move || confirm_removal(store, &stored.get_value().name) />
            </td>
        </tr>
    }
    .into_any()
}

fn confirm_rollback(store: AppStore, team: &Team) {
    let name = &team.name;
    let prompt = ConfirmPrompt {
        title: format!("Roll back the endpoints of {name}?"),
        consequences: vec![(
            format!(
                "All nodes get at once the endpoints that {name} had in v{}.",
                team.roll_back_to.unwrap_or_default()
            ),
            "Its pending changes end. No other endpoint changes.".to_owned(),
        )],
        required_input: None,
        cancel_label: "Cancel".to_owned(),
        confirm_label: "Roll back".to_owned(),
        dangerous: true,
        run: api::write_action(
            Method::POST,
            team_path(
                store,
                name,
                &format!(
                    "/rollback?change={}",
                    team.serving_publication.unwrap_or_default()
                ),
            ),
            None,
            format!("{name} is rolled back."),
        ),
    };
    confirm_undo(
        store,
        Some(name.clone()),
        team.roll_back_to.unwrap_or_default(),
        prompt,
    );
}

fn confirm_removal(store: AppStore, name: &str) {
    let prompt = ConfirmPrompt {
        title: format!("Remove the team {name}?"),
        consequences: vec![
            (
                "Its endpoints belong to the platform again.".to_owned(),
                "They serve until a version without them is published.".to_owned(),
            ),
            (
                "Its tokens, its sign-in rules and its list of changes are deleted.".to_owned(),
                "Its versions, its events and the audit trail stay.".to_owned(),
            ),
        ],
        required_input: None,
        cancel_label: "Keep it".to_owned(),
        confirm_label: "Remove it".to_owned(),
        dangerous: true,
        run: api::removal_action(
            team_path(store, name, ""),
            api::Consequences::Unknown,
            format!("{name} removed."),
        ),
    };
    confirm(store, prompt);
}
