//! The page that lists a fleet's objectives with their remaining budgets.

use super::objective_form::{objective_form, objective_path};
use super::{label_tags, tabs};
use crate::data::store::{AppStore, ConfirmPrompt};
use crate::data::{api, resource};
use crate::pages::teams::{fleet_teams, selected_team, team_filter};
use crate::pure::{format, objective, requirement::Requirement};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::cell;
use crate::ui::dialog::ModalDialog;
use crate::ui::layout::PageHeader;
use krakend_api::{BudgetUse, Objective, ObjectiveList, Permission};
use leptos::prelude::*;

const EMPTY_TEXT: &str = "No objectives, so each endpoint pages when a quarter of its requests fail. An objective sets your own target for errors and latency.";

#[component]
pub fn ObjectivesPage(store: AppStore) -> impl IntoView {
    let list = resource::polled::<ObjectiveList>(store, move || {
        store.fleet_path("objectives?consistency=stale")
    });
    let objectives = Memo::new(move |_| {
        list.with(|list| {
            list.value
                .iter()
                .flat_map(|list| list.objectives.clone())
                .collect::<Vec<_>>()
        })
    });
    let footer = move || {
        list.with(|list| match &list.value {
            None => cell::placeholder(list.failure.as_ref()),
            Some(list) if list.objectives.is_empty() => view! { <p class="calm">{EMPTY_TEXT}</p> }.into_any(),
            Some(_) => view! { <p class="note">"A budget is the bad requests that the target allows in the last 30 days."</p> }.into_any(),
        })
    };
    let open = RwSignal::new(false);
    let edited = StoredValue::new(None::<Objective>);
    let edit = Callback::new(move |name: Option<String>| {
        let all = objectives.get_untracked();
        edited.set_value(
            all.into_iter()
                .find(|objective| Some(&objective.name) == name.as_ref()),
        );
        open.set(true);
    });
    let team = selected_team(store);
    let shown = move || {
        let mut shown = objectives.get();
        team.with(|team| {
            shown.retain(|objective| team.is_empty() || objective.team.as_ref() == Some(team))
        });
        shown
    };
    let actions = view! { {team_filter(store, fleet_teams(store))} <ActionButton store label="Add objective" needs={Requirement::for_any_owner(Permission::Respond)} class="primary" testid="add-objective" run=move || edit.run(None) /> }.into_any();
    let key = |objective: &Objective| {
        format!(
            "{} {:?} {:?}",
            objective.name, objective.definition, objective.unmatched
        )
    };
    view! {
        <PageHeader store title="Incidents" middle=tabs(3) actions />
        <table class="table access-table alerting-table" data-testid="objectives">
            <thead><tr>
                <th scope="col">"Objective"</th>
                <th class="hide-phone" scope="col">"Endpoints"</th>
                <th class="hide-phone" scope="col">"Target"</th>
                <th scope="col">"Error budget"</th>
                <th class="hide-phone" scope="col">"Latency budget"</th>
                <th><span class="reader">"Actions"</span></th>
            </tr></thead>
            <tbody><For each=shown key=key let(objective)>{row(store, objectives, objective, edit)}</For></tbody>
        </table>
        <div class="cell more-rows">{footer}</div>
        <ModalDialog open title="Objective" wide=true>{objective_form(store, open, edited.get_value(), objectives)}</ModalDialog>
    }
}

pub(super) fn budget_tag(used: BudgetUse) -> AnyView {
    let title = format!(
        "{} requests missed the target",
        format::n_of_m(used.bad, used.requests)
    );
    view! { <span class=objective::budget_class(used) title=title>{used.summary()}</span> }
        .into_any()
}

/// A row's elements stay while its budget changes, so that its buttons keep the focus.
fn row(
    store: AppStore,
    all: Memo<Vec<Objective>>,
    shown: Objective,
    edit: Callback<Option<String>>,
) -> AnyView {
    let name = StoredValue::new(shown.name.clone());
    let budget = Memo::new(move |_| {
        let name = name.get_value();
        all.with(|all| {
            Some(
                all.iter()
                    .find(|objective| objective.name == name)?
                    .budget
                    .clone(),
            )
        })
    });
    let needs = Requirement::for_owner(Permission::Respond, shown.team.as_deref());
    let definition = shown.definition;
    let endpoints = if definition.endpoints.is_empty() {
        "all".to_owned()
    } else {
        definition.endpoints.join(", ")
    };
    let latency = definition
        .slower_than_ms
        .map(|limit_ms| format!(" within {}", format::latency_text(Some(limit_ms.into()))));
    let unmatched = shown.unmatched.iter().map(
        |pattern| view! { <span class="tag warn">{format!("nothing matches {pattern}")}</span> },
    );
    view! {
        <tr data-testid="objective-row" data-name=shown.name.clone()>
            <td class="wraps"><strong>{shown.name.clone()}</strong> {label_tags(&definition.labels)}</td>
            <td class="hide-phone wraps">{endpoints} " " {unmatched.collect_view()}</td>
            <td class="hide-phone">{format!("{} %", definition.target)} {latency}</td>
            <td>{move || budget.get().map(|budget| budget_tag(budget.errors))}</td>
            <td class="hide-phone">{move || budget.get().and_then(|budget| budget.latency).map(budget_tag)}</td>
            <td class="c-menu">
                <ActionButton store label="Edit" needs={needs.clone()} class="small" testid="edit-objective" run=move || edit.run(Some(name.get_value())) />
                <ActionButton store label="Remove" needs class="danger small" testid="remove-objective" run=move || confirm_removal(store, &name.get_value()) />
            </td>
        </tr>
    }
    .into_any()
}

fn confirm_removal(store: AppStore, name: &str) {
    let prompt = ConfirmPrompt {
        title: format!("Remove the objective {name}?"),
        consequences: vec![(
            "Its endpoints are judged by the default rules again,".to_owned(),
            "and their new incidents no longer get its labels.".to_owned(),
        )],
        required_input: None,
        cancel_label: "Keep it".to_owned(),
        confirm_label: "Remove it".to_owned(),
        dangerous: true,
        run: api::removal_action(
            objective_path(store, name),
            api::Consequences::Shown,
            format!("{name} removed."),
        ),
    };
    confirm(store, prompt);
}
