//! The notifications page: the destinations with their last delivery or error, and the buttons that test and remove one.

mod add;

use crate::data::store::{AppStore, ConfirmPrompt};
use crate::data::{api, resource};
use crate::pure::{clock, incident, objective, route, token};
use crate::pure::{event::StatusMark, requirement::Requirement};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::cell;
use crate::ui::command::CopyableCommand;
use crate::ui::layout::PageHeader;
use crate::ui::mark::MarkIcon;
use gloo_net::http::Method;
use krakend_api::{Destination, DestinationList, NotificationTestResult, Permission};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// The API name, label and description of each format.
const FORMATS: [(&str, &str, &str); 6] = [
    ("slack", "Slack", "a message to an incoming webhook"),
    (
        "msteams",
        "Teams",
        "a card to the webhook of a workflow in Microsoft Teams",
    ),
    (
        "pagerduty",
        "PagerDuty",
        "an alert through the Events API v2, resolved when the incident ends",
    ),
    (
        "alertmanager",
        "Alertmanager",
        "an alert that fires until the incident ends",
    ),
    (
        "json",
        "Webhook",
        "the incident in JSON, signed as Standard Webhooks are",
    ),
    (
        "heartbeat",
        "Heartbeat",
        "a request each minute, for a watchdog that notices when all managers are down",
    ),
];

fn destination_path(name: &str) -> String {
    format!("/v1/notifications/{}", route::encode_segment(name))
}

#[component]
pub fn NotificationsPage(store: AppStore) -> impl IntoView {
    let list = resource::polled::<DestinationList>(store, || {
        "/v1/notifications?consistency=stale".to_owned()
    });
    let destinations =
        Memo::new(move |_| list.with(|it| it.value.as_ref().map(|it| it.destinations.clone())));
    let is_adding = RwSignal::new(false);
    let actions = view! { <ActionButton store label="Add destination" needs={Requirement::everywhere(Permission::Administer)} class="primary" testid="add-destination" run=move || is_adding.set(true) /> }.into_any();
    let content = move || {
        match destinations.get() {
        None => view! { <div class="cell">{list.with(|it| cell::placeholder(it.failure.as_ref()))}</div> }.into_any(),
        Some(all) if all.is_empty() => view! { <div class="cell"><p class="calm">"No destinations yet, so nobody is notified."</p></div> }.into_any(),
        Some(all) => table(store, all),
    }
    };
    view! {
        <PageHeader store title="Notifications" actions />
        <div class="page-text cell"><p class="text">"Each destination learns when an " <a href="/incidents">"incident"</a> " opens and ends, including rollouts that fail or wait for approval. Failed requests are retried."</p></div>
        <div class="row row-tokens">
            <section class="flush" aria-label="Destinations">{content}</section>
            <section class="cell" aria-labelledby="formats-title">
                <h2 id="formats-title">"Formats"</h2>
                <ul class="rows states-list formats-list">{FORMATS.map(|(_, label, text)| view! { <li><b>{label}</b> <span>{text}</span></li> })}</ul>
                <p class="note">"URLs and keys are secrets, and are not shown again."</p>
                <CopyableCommand text="krakendctl notifications add team --format slack --url-file url.txt" />
            </section>
        </div>
        <add::AddDestinationDialog store open=is_adding existing=destinations />
    }
}

fn table(store: AppStore, destinations: Vec<Destination>) -> AnyView {
    view! {
        <table class="table destinations-table" data-testid="destinations">
            <thead><tr>
                <th scope="col">"Name"</th>
                <th class="hide-phone" scope="col">"Format"</th>
                <th class="hide-phone" scope="col">"Sends"</th>
                <th scope="col">"State"</th>
                <th><span class="reader">"Actions"</span></th>
            </tr></thead>
            <tbody>{destinations.into_iter().map(|it| row(store, it)).collect_view()}</tbody>
        </table>
    }
    .into_any()
}

fn row(store: AppStore, it: Destination) -> impl IntoView {
    let time = |text: &str| {
        clock::parse(text)
            .map(|at| store.zone().format_datetime(at, store.now_ms()))
            .unwrap_or_default()
    };
    let (mark, state) = match (&it.last_error, &it.failing_since, &it.last_delivery_at) {
        (Some(error), Some(since), _) => (
            StatusMark::Refused,
            format!("failing since {}: {error}", time(since)),
        ),
        _ if it.format == "heartbeat" => (StatusMark::Applied, "no errors".to_owned()),
        (_, _, Some(at)) => (StatusMark::Applied, format!("delivered at {}", time(at))),
        _ => (StatusMark::Pending, "no incident sent yet".to_owned()),
    };
    let filter = match it.format.as_str() {
        "heartbeat" => "each minute".to_owned(),
        _ => format!(
            "from {}, fleets: {} {}",
            incident::severity_label(it.severity),
            token::format_fleets(&it.fleets),
            objective::label_texts(&it.labels).join(" ")
        ),
    };
    let format = FORMATS
        .iter()
        .find(|(name, ..)| *name == it.format)
        .map_or(it.format.clone(), |(_, label, _)| (*label).to_owned());
    let (tested, removed) = (it.name.clone(), it.name.clone());
    view! {
        <tr data-testid="destination-row" data-name=it.name.clone()>
            <td><strong>{it.name.clone()}</strong></td>
            <td class="hide-phone" title=it.origin>{format}</td>
            <td class="hide-phone" title=it.fleets.join(", ")>{filter}</td>
            <td class="c-result"><MarkIcon mark /> " " {state}</td>
            <td class="c-menu">
                <ActionButton store label="Test" needs={Requirement::everywhere(Permission::Administer)} class="small" testid="test-destination" run=move || send_test(store, tested.clone()) />
                " "
                <ActionButton store label="Remove" needs={Requirement::everywhere(Permission::Administer)} class="danger small" testid="remove-destination" run=move || confirm_removal(store, &removed) />
            </td>
        </tr>
    }
}

fn send_test(store: AppStore, name: String) {
    spawn_local(async move {
        let response = api::write(
            Method::POST,
            &format!("{}/test", destination_path(&name)),
            None,
            &[],
        )
        .await;
        match response
            .and_then(|text| api::parse::<NotificationTestResult>(&text))
            .map(|it| it.error)
        {
            Ok(None) => store.show_toast(format!("{name} accepted the test."), false),
            Ok(Some(error)) => {
                store.show_toast(format!("The test to {name} failed: {error}"), true)
            }
            Err(failure) => store.show_toast(failure.message(), true),
        }
    });
}

fn confirm_removal(store: AppStore, name: &str) {
    let prompt = ConfirmPrompt {
        title: format!("Remove {name}?"),
        consequences: vec![(
            "It gets no further notifications,".to_owned(),
            "not even the end of the incidents that it knows.".to_owned(),
        )],
        required_input: Some(name.to_owned()),
        cancel_label: format!("Keep {name}"),
        confirm_label: format!("Remove {name}"),
        dangerous: true,
        run: api::removal_action(
            destination_path(name),
            api::Consequences::Shown,
            format!("{name} removed."),
        ),
    };
    confirm(store, prompt);
}
