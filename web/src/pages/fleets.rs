//! The fleets page: creates and removes fleets, and changes their engine.

use crate::data::api;
use crate::data::navigation;
use crate::data::reviewed_state::ReviewedState;
use crate::data::store::{AppStore, ConfirmPrompt, DEFAULT_FLEET};
use crate::pure::{format, requirement::Requirement, route};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::control::SegmentedControl;
use crate::ui::dialog::ModalDialog;
use crate::ui::layout::{HeaderTabs, PageHeader};
use gloo_net::http::Method;
use krakend_api::{EmbeddedFeatures, Fleet, GatewayKind, Permission, RolloutRequest};
use leptos::prelude::*;
use leptos::task::spawn_local;
use std::sync::Arc;

fn engine_name(engine: GatewayKind) -> &'static str {
    match engine {
        GatewayKind::Krakend => "KrakenD",
        GatewayKind::Embedded => "Embedded",
    }
}

/// The API path of a fleet. A `PUT` to it declares `engine`.
fn fleet_url(name: &str, engine: Option<GatewayKind>) -> String {
    let path = format!("/v1/fleets/{}", route::encode_segment(name));
    let engine = engine.map_or("", engine_name).to_lowercase();
    route::build_url(&path, &[("gateway", &engine)])
}

pub fn tabs(current: usize) -> AnyView {
    let tabs = vec![
        ("/fleets".to_owned(), "Fleets", None),
        ("/fleets/promotion".to_owned(), "Promotion", None),
    ];
    view! { <HeaderTabs tabs current /> }.into_any()
}

#[component]
pub fn FleetsPage(store: AppStore) -> impl IntoView {
    let creating = RwSignal::new(false);
    let fleets = Memo::new(move |_| store.fleets.get());
    let count = Signal::derive(move || format::count(fleets.with(Vec::len) as u64, "fleet"));
    let actions = view! { <ActionButton store label="Create fleet" needs={Requirement::everywhere(Permission::Operate)} class="primary add" testid="create-fleet" run=move || creating.set(true) /> }.into_any();
    view! {
        <PageHeader store title="Fleets" context=count middle=tabs(0) actions />
        <div class="page-text cell"><p class="text">"A fleet is a set of nodes that share one configuration, such as staging or production."</p></div>
        <table class="table fleets-table" data-testid="fleets">
            <thead><tr><th scope="col">"Name"</th><th class="number" scope="col">"Nodes"</th><th class="hide-phone" scope="col">"Serving"</th><th scope="col">"Engine"</th><th class="hide-phone" scope="col">"Rollouts"</th><th><span class="reader">"Actions"</span></th></tr></thead>
            <tbody>{move || fleets.get().into_iter().map(|fleet| row(store, fleet)).collect_view()}</tbody>
        </table>
        <CreateFleetDialog store open=creating />
    }
}

fn row(store: AppStore, fleet: Fleet) -> impl IntoView {
    let engines = match fleet.running_gateways.as_slice() {
        [] => Vec::from_iter(fleet.gateway),
        running => running.to_vec(),
    };
    let names: Vec<_> = engines.iter().copied().map(engine_name).collect();
    let names = if names.is_empty() {
        "not set".to_owned()
    } else {
        names.join(" and ")
    };
    let rollouts = match (&fleet.freeze, fleet.has_policy) {
        (Some(_), _) => "frozen",
        (None, true) => "staged",
        (None, false) => "all at once",
    };
    let version = fleet
        .completed_version
        .map_or_else(|| "no version".to_owned(), |it| format!("v{it}"));
    let (name, nodes) = (fleet.name.clone(), fleet.nodes);
    let blocked = match (name.as_str(), nodes) {
        (DEFAULT_FLEET, _) => Some("The default fleet cannot be removed.".to_owned()),
        (_, 0) => None,
        _ => Some("Remove its nodes first.".to_owned()),
    };
    let fleet = StoredValue::new(fleet);
    let switches = [GatewayKind::Embedded, GatewayKind::Krakend]
        .into_iter()
        .filter(|it| engines != [*it]);
    let switches = switches.map(|engine| view! {
        <ActionButton store label=format!("Switch to {}", engine_name(engine)) needs={Requirement::from(Permission::Operate).in_fleet(Some(&name))} class="small" testid=format!("switch-{name}-to-{}", engine_name(engine)) run=move || spawn_local(confirm_engine(store, fleet.get_value(), engine)) />
    }).collect_view();
    view! {
        <tr data-testid="fleet-row" data-name=name.clone()>
            <td class="wide fleet-name"><a href=route::build_url("/", &[("fleet", &name)])>{name.clone()}</a></td>
            <td class="number">{format::integer(nodes.into())}</td>
            <td class="hide-phone">{version}</td>
            <td>{names}</td>
            <td class="hide-phone">{rollouts}</td>
            <td><div class="fleet-actions">{switches} <ActionButton store label="Remove" needs={Requirement::everywhere(Permission::Administer)} class="danger small" testid=format!("remove-{name}") blocked=Signal::stored(blocked) run=move || confirm_removal(store, fleet.get_value().name) /></div></td>
        </tr>
    }
}

/// Warns about each feature of the serving version that the engine lacks.
pub async fn lost_features(fleet: &str, engine: GatewayKind) -> Vec<(String, String)> {
    if engine == GatewayKind::Embedded {
        return Vec::new();
    }
    match api::get::<EmbeddedFeatures>(&(fleet_url(fleet, None) + "/embedded-features")).await {
        Ok(found) => Vec::from_iter(found.features.iter().map(|it| {
            (
                format!("v{} needs the embedded gateway:", found.version),
                format!("{it}."),
            )
        })),
        Err(failure) => vec![(
            "The configuration could not be checked for KrakenD.".to_owned(),
            failure.message(),
        )],
    }
}

async fn confirm_engine(store: AppStore, fleet: Fleet, engine: GatewayKind) {
    let (name, target) = (fleet.name.clone(), engine_name(engine));
    let consequence = match (fleet.nodes, fleet.has_policy) {
        (0, _) => (
            "The fleet has no nodes.",
            "Until it has, configurations are checked for this engine.",
        ),
        (_, true) => (
            "The nodes switch in steps, by the fleet\u{2019}s policy.",
            "Each node checks the configuration first. No requests are lost.",
        ),
        (_, false) => (
            "The nodes switch one at a time.",
            "Each node checks the configuration first. No requests are lost.",
        ),
    };
    let reviewed = match ReviewedState::fetch(&name).await {
        Ok(reviewed) => reviewed,
        Err(failure) => return store.show_toast(failure.message(), true),
    };
    let mut consequences = lost_features(&name, engine).await;
    consequences.push((consequence.0.to_owned(), consequence.1.to_owned()));
    confirm(
        store,
        ConfirmPrompt {
            title: format!("Switch {name} to {target}?"),
            consequences,
            required_input: None,
            cancel_label: "Cancel".to_owned(),
            confirm_label: format!("Switch to {target}"),
            dangerous: fleet.nodes > 0,
            run: reviewed.guard(Arc::new(move || {
                let name = name.clone();
                Box::pin(async move {
                    if fleet.nodes == 0 {
                        api::write(Method::PUT, &fleet_url(&name, Some(engine)), None, &[]).await?;
                        store.refresh();
                        return Ok(format!("{name} is now meant for {target}."));
                    }
                    let body = serde_json::to_string(&RolloutRequest {
                        gateway: Some(engine),
                    })
                    .unwrap_or_default();
                    api::write(
                        Method::POST,
                        &(fleet_url(&name, None) + "/rollouts"),
                        Some(&body),
                        &[],
                    )
                    .await?;
                    navigation::navigate(
                        store,
                        &route::build_url("/configuration", &[("fleet", &name)]),
                    );
                    Ok(format!("{name} is switching to {target}."))
                })
            })),
        },
    );
}

fn confirm_removal(store: AppStore, name: String) {
    let remove = api::removal_action(
        fleet_url(&name, None),
        api::Consequences::Unknown,
        format!("{name} removed."),
    );
    confirm(
        store,
        ConfirmPrompt {
            title: format!("Remove the fleet {name}?"),
            consequences: vec![(
                "Its versions, its API keys and your draft for it are deleted.".to_owned(),
                "Only a backup can restore them.".to_owned(),
            )],
            required_input: Some(name.clone()),
            cancel_label: format!("Keep {name}"),
            confirm_label: format!("Remove {name}"),
            dangerous: true,
            run: Arc::new(move || {
                let name = name.clone();
                let removal = remove();
                Box::pin(async move {
                    let message = removal.await?;
                    for draft in store.drafts().iter().filter(|draft| draft.fleet == name) {
                        store.delete_draft(&draft.name());
                    }
                    if store.fleet_name.get_untracked() == name {
                        navigation::choose_fleet(store, DEFAULT_FLEET);
                    }
                    Ok(message)
                })
            }),
        },
    );
}

#[component]
fn CreateFleetDialog(store: AppStore, open: RwSignal<bool>) -> impl IntoView {
    let form = move || {
        let name = RwSignal::new(String::new());
        let engine = RwSignal::new(String::new());
        let error = RwSignal::new(None::<String>);
        let create = move |event: web_sys::SubmitEvent| {
            event.prevent_default();
            let name = name.get_untracked().trim().to_owned();
            // For an existing fleet, the request would succeed and change its engine.
            if store
                .fleets
                .with_untracked(|all| all.iter().any(|it| it.name == name))
            {
                return error.set(Some(format!("There is a fleet named {name} already.")));
            }
            let mut engines = [GatewayKind::Embedded, GatewayKind::Krakend].into_iter();
            let url = fleet_url(
                &name,
                engines.find(|it| engine.get_untracked() == engine_name(*it)),
            );
            spawn_local(async move {
                match api::write(Method::PUT, &url, None, &[("If-None-Match", "*")]).await {
                    Ok(_) => {
                        open.set(false);
                        store.show_toast(format!("{name} is ready for its first node."), false);
                        navigation::navigate(store, &route::build_url("/", &[("fleet", &name)]));
                    }
                    Err(failure) => error.set(Some(failure.message())),
                }
            });
        };
        let engines = ["Embedded", "KrakenD"].map(|it| (it.to_owned(), it));
        let choices = [&[(String::new(), "Not set")], &engines[..]].concat();
        view! {
            <form class="dialog-form" on:submit=create>
                <label for="fleet-name">"Name"</label>
                <div class="field"><input id="fleet-name" data-testid="fleet-name" required maxlength="63" autofocus autocomplete="off" autocapitalize="off" spellcheck="false" on:input=move |e| name.set(event_target_value(&e)) /></div>
                <p class="note">"Lower-case letters, digits and hyphens, beginning with a letter."</p>
                <p class="label">"Engine"</p>
                <SegmentedControl label="Engine" choices chosen=engine choose=move |it| engine.set(it) />
                <p class="note">"Until the fleet has nodes, configurations are checked for this engine."</p>
                <p class="field-note" role="alert">{move || error.get()}</p>
                <div class="dialog-foot">
                    <button type="button" class="button" on:click=move |_| open.set(false)>"Cancel"</button>
                    <button type="submit" class="button primary" data-testid="submit-fleet">"Create fleet"</button>
                </div>
            </form>
        }
    };
    view! { <ModalDialog open title="Create a fleet">{form()}</ModalDialog> }
}
