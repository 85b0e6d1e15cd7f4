//! The list of the reasons why calls to backends have failed, and why the gateway has rejected requests.

use crate::data::store::{AppStore, RemoteData};
use crate::pure::{format, request_search};
use crate::ui::cell;
use krakend_api::{BackendFailure, BackendFailureReport, RejectedRequests};
use leptos::prelude::*;

const COLLAPSED_CAUSES: usize = 4;

/// The most frequent causes, with a button for the others.
#[component]
pub fn CauseList(
    store: AppStore,
    failures: RwSignal<RemoteData<BackendFailureReport>>,
) -> impl IntoView {
    let is_expanded = RwSignal::new(false);
    let hidden = Memo::new(move |_| {
        failures.with(|it| {
            it.value.as_ref().map_or(0, |it| {
                (it.failures.len() + it.rejections.len()).saturating_sub(COLLAPSED_CAUSES)
            })
        })
    });
    let items = move |list: &BackendFailureReport| {
        let limit = if is_expanded.get() {
            usize::MAX
        } else {
            COLLAPSED_CAUSES
        };
        let causes = (list.failures.iter().map(failure_item))
            .chain(list.rejections.iter().map(rejection_item));
        let missing = super::missing_text(store, list.complete_from.as_deref());
        view! {
            {(list.failures.is_empty() && missing.is_none()).then(|| view! { <p class="text">"No call to a backend has failed."</p> })}
            <ul class="causes" data-testid="causes">{causes.take(limit).collect_view()}</ul>
            {missing.map(|text| view! { <p class="text" data-testid="samples-missing">{text}</p> })}
            {request_search::skipped_text(&list.skipped_nodes).map(|text| view! { <p class="text">{text}</p> })}
        }
    };
    let label = move || {
        if is_expanded.get() {
            "Show fewer".to_owned()
        } else {
            format!("Show {} more", hidden.get())
        }
    };
    view! {
        {cell::remote(failures, items)}
        <Show when=move || hidden.get() != 0>
            <button type="button" class="link" on:click=move |_| is_expanded.update(|it| *it = !*it)>{label}</button>
        </Show>
    }
}

fn rejection_item(rejected: &RejectedRequests) -> AnyView {
    let counts = format!(
        "{} for {} got {}, on {}",
        format::count(rejected.count, "request"),
        rejected.endpoint,
        rejected.status,
        format::count(rejected.nodes, "node")
    );
    view! { <li><strong>{request_search::rejection_text(&rejected.rejection)}</strong> <span>{counts}</span></li> }.into_any()
}

fn failure_item(failure: &BackendFailure) -> AnyView {
    let counts = format!(
        "{} for {}, on {}",
        format::count(failure.count, "call"),
        failure.endpoint,
        format::count(failure.nodes, "node")
    );
    view! {
        <li>
            <strong>{request_search::call_text(&failure.call)}</strong>
            <span>{counts}</span>
            {failure.call.error.clone().map(|error| view! { <code>{error}</code> })}
        </li>
    }
    .into_any()
}
