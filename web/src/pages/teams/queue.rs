//! The table of teams' publications: those that are pending, and the newest outcomes.

use super::selected_team;
use crate::data::store::{AppStore, ConfirmPrompt};
use crate::data::{api, resource};
use crate::pure::{draft_review, format, route, team};
use crate::ui::button::{ActionButton, confirm};
use gloo_net::http::Method;
use krakend_api::{ConfigurationDiff, Publication, PublicationList, PublicationStatus, Role};
use leptos::prelude::*;
use leptos::task::spawn_local;

const SHOWN_OUTCOMES: &str = "10";

pub fn queue_table(store: AppStore) -> AnyView {
    let team = selected_team(store);
    let lists = [("true", "1000"), ("false", SHOWN_OUTCOMES)].map(|(pending, limit)| {
        resource::polled::<PublicationList>(store, move || {
            let team = team.get();
            let query = [
                ("team", team.as_str()),
                ("pending", pending),
                ("limit", limit),
                ("consistency", "stale"),
            ];
            route::build_url(&store.fleet_path("publications"), &query)
        })
    });
    let publications = Memo::new(move |_| {
        let mut all: Vec<Publication> = Vec::new();
        for publication in lists
            .iter()
            .filter_map(|list| list.get().value)
            .flat_map(|list| list.publications)
        {
            // One that has just ended can be in both responses.
            all.retain(|known| known.id != publication.id);
            all.push(publication);
        }
        all
    });
    let blocker = move || {
        let reason = publications.with(|all| {
            all.iter()
                .find_map(|publication| publication.waits_for.clone())
        })?;
        Some(
            view! { <p class="cell note" role="status">"The queue waits, because " {reason} "."</p> },
        )
    };
    let is_shown = Memo::new(move |_| !publications.with(Vec::is_empty));
    let table = move || {
        view! {
            <table class="table access-table alerting-table" data-testid="publications">
                <thead><tr>
                    <th scope="col">"Publication"</th>
                    <th scope="col">"Status"</th>
                    <th class="hide-phone" scope="col">"By"</th>
                    <th class="hide-phone" scope="col">"Version"</th>
                    <th><span class="reader">"Actions"</span></th>
                </tr></thead>
                <tbody><For each=move || publications.get() key=|publication| (publication.id, publication.description.clone(), publication.position) let(publication)>{row(store, publication)}</For></tbody>
            </table>
            {blocker}
        }
    };
    (move || is_shown.get().then(table)).into_any()
}

fn row(store: AppStore, publication: Publication) -> AnyView {
    let (label, class) = team::status_tag(publication.status);
    let detail = match (publication.status, publication.position) {
        (PublicationStatus::Failed | PublicationStatus::Reverted, _) => {
            format::capitalize(&publication.description)
        }
        (_, Some(position)) => format!("position {position}"),
        _ => String::new(),
    };
    let version = publication.version.map(
        |number| view! { <a href=format!("/configuration/{number}")>{format!("v{number}")}</a> },
    );
    let id = publication.id;
    let approval = (publication.status == PublicationStatus::AwaitingApproval).then(|| view! {
        <ActionButton store label="Review" required_role=Role::Operator class="primary small" testid="approve-publication" run=move || spawn_local(confirm_approval(store, id)) />
    });
    let cancellation = publication.status.is_pending().then(|| view! {
        <ActionButton store label="Cancel" required_role=Role::Operator class="danger small" testid="cancel-publication" run=move || confirm_cancellation(store, id) />
    });
    view! {
        <tr data-testid="publication-row" data-name=publication.team.clone()>
            <td class="wraps"><strong>{format!("{id}: {}", publication.team)}</strong> " " {publication.message}</td>
            <td class="wraps"><span class=class>{label}</span> " " {detail}</td>
            <td class="hide-phone wraps">{publication.author}</td>
            <td class="hide-phone">{version}</td>
            <td class="c-menu">{approval} {cancellation}</td>
        </tr>
    }
    .into_any()
}

fn action_path(store: AppStore, id: u64, action: &str) -> String {
    untrack(|| store.fleet_path(&format!("publications/{id}/{action}")))
}

async fn confirm_approval(store: AppStore, id: u64) {
    let path = action_path(store, id, "approve");
    let diff: ConfigurationDiff = match api::get(&action_path(store, id, "diff")).await {
        Ok(diff) => diff,
        Err(failure) => return store.show_toast(failure.message(), true),
    };
    let prompt = ConfirmPrompt {
        title: format!("Approve publication {id}?"),
        consequences: draft_review::team_lines(&diff),
        required_input: None,
        cancel_label: "Not now".to_owned(),
        confirm_label: "Approve".to_owned(),
        dangerous: draft_review::takes_away(&diff),
        run: api::write_action(
            Method::POST,
            path,
            None,
            format!("Publication {id} is queued."),
        ),
    };
    confirm(store, prompt);
}

fn confirm_cancellation(store: AppStore, id: u64) {
    let prompt = ConfirmPrompt {
        title: format!("Cancel publication {id}?"),
        consequences: vec![(
            "Its endpoints will not serve.".to_owned(),
            "If it is rolling out, its batch is rolled back, and the other teams go on without it."
                .to_owned(),
        )],
        required_input: None,
        cancel_label: "Keep it".to_owned(),
        confirm_label: "Cancel it".to_owned(),
        dangerous: true,
        run: api::write_action(
            Method::POST,
            action_path(store, id, "cancel"),
            None,
            format!("Publication {id} is cancelled."),
        ),
    };
    confirm(store, prompt);
}
