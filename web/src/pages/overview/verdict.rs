//! The overview's health verdict, and the list of items that need an operator's attention.

use crate::data::api::RequestError;
use crate::data::store::{AppStore, RemoteData};
use crate::pages::incidents::RemedyButtons;
use crate::pure::attention;
use crate::pure::verdict::{HealthVerdict, HealthVerdictInputs, VerdictSeverity};
use crate::pure::{format, incident};
use crate::ui::cell;
use crate::ui::icon::{IconName, IconView};
use crate::ui::mark::MarkIcon;
use leptos::prelude::*;

/// The number of items that fit next to the verdict, so that a new alarm does not shift the layout.
const MAX_COLLAPSED_ITEMS: usize = 3;

/// Shows the fleet's overall health and its consequences.
#[component]
pub fn VerdictCell(store: AppStore) -> impl IntoView {
    let verdict = Memo::new(move |_| current_verdict(store));
    let incident = Memo::new(move |_| verdict.with(|it| it.as_ref()?.incident.clone()));
    let incident_url = Memo::new(move |_| incident.with(|it| it.as_ref().map(incident::page_url)));
    // A problem becomes an incident only once it has lasted.
    let link_label = move || match incident.with(|shown| shown.as_ref()?.id) {
        Some(_) => "Open the incident",
        None => "Show where",
    };
    view! {
        <section class="cell verdict-cell" class:bad=move || verdict.get().is_some_and(|v| v.severity == VerdictSeverity::Bad) aria-live="polite">
            {move || match verdict.get() {
                None => cell::placeholder(missing_state(store.status).or(missing_state(store.nodes)).flatten().as_ref()),
                Some(verdict) => {
                    let lines = verdict.lines.into_iter().map(|line| view! { <p>{link_node_names(store, &line)}</p> }).collect_view();
                    view! {
                        <MarkIcon mark=verdict.mark />
                        <div>
                            <h2 data-testid="verdict">{verdict.title}</h2>
                            {lines}
                        </div>
                    }
                    .into_any()
                }
            }}
            {move || incident_url.get().map(|href| view! {
                <div class="actions"><RemedyButtons store incident /> <a class="button small" href=href data-testid="open-incident">{link_label}</a></div>
            })}
        </section>
    }
}

/// Renders a line of the verdict with every node name as a link.
fn link_node_names(store: AppStore, line: &str) -> AnyView {
    store.nodes.with_untracked(|nodes| {
        let nodes = nodes.value.as_deref().unwrap_or_default();
        let words = line.split_inclusive(' ').map(|word| {
            let name = word.trim_end_matches([' ', ',', '.', ':']);
            let rest = word[name.len()..].to_owned();
            match nodes.iter().find(|n| n.name == name) {
                Some(n) => view! { <a href=format!("/nodes/{}", n.id)>{n.name.clone()}</a> {rest} }
                    .into_any(),
                None => word.to_owned().into_any(),
            }
        });
        words.collect_view().into_any()
    })
}

fn current_verdict(store: AppStore) -> Option<HealthVerdict> {
    if store
        .newest
        .with(|newest| newest.value.is_none() && newest.failure.is_none())
    {
        return None;
    }
    let config_status = store.config_status();
    let requests_per_s = store.live_metrics.get().requests_per_s;
    let fleet = store.fleet_name.get();
    store.status.with(|status| {
        store.nodes.with(|nodes| {
            Some(HealthVerdict::evaluate(&HealthVerdictInputs {
                fleet: &fleet,
                status: status.value.as_ref()?,
                nodes: nodes.value.as_ref()?,
                requests_per_s,
                config_status,
                now_ms: store.clock_ms.get(),
                zone: store.zone(),
            }))
        })
    })
}

/// Lists the items that need an operator's attention.
#[component]
pub fn AttentionCell(store: AppStore) -> impl IntoView {
    let items = Memo::new(move |_| attention_items(store));
    let is_expanded = RwSignal::new(false);
    let more = move || {
        let more = items.with(Vec::len).saturating_sub(MAX_COLLAPSED_ITEMS);
        let label = if is_expanded.get() {
            "Show less".to_owned()
        } else {
            format!("Show {} more", format::integer(more as u64))
        };
        (more > 0).then(|| view! { <button type="button" class="link" data-testid="more-attention" on:click=move |_| is_expanded.update(|a| *a = !*a)>{label}</button> })
    };
    view! {
        <section class="cell attention" aria-labelledby="attention-title">
            <h2 id="attention-title">
                "Needs attention"
                <span class="count">{move || Some(items.with(Vec::len)).filter(|n| *n > 0).map(|n| format::integer(n as u64))}</span>
                {more}
            </h2>
            {move || {
                let mut list = items.get();
                if list.is_empty() {
                    return match missing_inputs(store) {
                        Some(failure) => cell::placeholder(failure.as_ref()),
                        None => view! { <p class="calm">"All clear"</p> }.into_any(),
                    };
                }
                if !is_expanded.get() {
                    list.truncate(MAX_COLLAPSED_ITEMS);
                }
                let rows = list.into_iter().map(|item| view! {
                    <li>
                        <a href=item.href>
                            <MarkIcon mark=item.mark />
                            <strong title=item.title.clone()>{item.title.clone()}</strong>
                            <span>{item.detail}</span>
                            <IconView icon=IconName::Right />
                        </a>
                    </li>
                }).collect_view();
                view! { <ul>{rows}</ul> }.into_any()
            }}
        </section>
    }
}

/// Returns `Some` if any input of the attention list has not loaded, with the error if there is one.
fn missing_inputs(store: AppStore) -> Option<Option<RequestError>> {
    let parts = [
        missing_state(store.status),
        missing_state(store.nodes),
        missing_state(store.newest),
    ];
    parts.into_iter().flatten().reduce(Option::or)
}

fn missing_state<T: Send + Sync + 'static>(
    part: RwSignal<RemoteData<T>>,
) -> Option<Option<RequestError>> {
    part.with(|p| p.value.is_none().then(|| p.failure.clone()))
}

fn attention_items(store: AppStore) -> Vec<attention::AttentionItem> {
    let (status, nodes, config_status) =
        (store.status.get(), store.nodes.get(), store.config_status());
    attention::items(&attention::AttentionInputs {
        fleet: &store.fleet_name.get(),
        status: status.value.as_ref(),
        nodes: nodes.value.as_deref().unwrap_or_default(),
        config_status: config_status.as_ref(),
        now_ms: store.clock_ms.get(),
    })
}
