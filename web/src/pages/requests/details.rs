//! The panel with everything that is known about one request.

use crate::data::store::AppStore;
use crate::pure::{clock, format, request_search, route};
use crate::ui::icon::{IconName, IconView};
use krakend_api::{BackendCall, RequestSample};
use leptos::html::Button;
use leptos::prelude::*;

pub(super) fn panel(
    store: AppStore,
    request: &RequestSample,
    close: impl Fn() + Copy + 'static,
) -> AnyView {
    let close_button = NodeRef::<Button>::new();
    close_button.on_load(|button| button.focus().unwrap_or_default());
    let link = |href: String, text: String| view! { <a href=href>{text}</a> }.into_any();
    let text = |text: Option<String>| text.map(IntoAny::into_any);
    let rows = [
        (
            "Ended",
            text(clock::parse(&request.time).map(|at| store.zone().format_full(at))),
        ),
        ("Status", text(Some(request_search::status_text(request)))),
        (
            "Rejected",
            text(request.rejection.as_ref().map(|it| it.title.clone())),
        ),
        (
            "Duration",
            text(Some(format::latency_text(Some(request.duration_ms)))),
        ),
        (
            "Endpoint",
            Some(link(
                route::build_url(
                    "/traffic",
                    &[("endpoint", &request.endpoint), ("method", &request.method)],
                ),
                request.endpoint.clone(),
            )),
        ),
        (
            "Node",
            Some(link(
                format!("/nodes/{}", route::encode(&request.node_id)),
                request.node_name.clone(),
            )),
        ),
        (
            "Version",
            request
                .version
                .map(|it| link(format!("/configuration/{it}"), format!("v{it}"))),
        ),
        ("Client", text(request.client.clone())),
        ("API key", text(request.key_name.clone())),
        ("Request id", text(request.request_id.clone())),
        ("Trace id", text(request.trace_id.clone())),
    ];
    let rows = rows.into_iter().filter_map(|(label, value)| {
        value.map(|value| view! { <div><dt>{label}</dt><dd>{value}</dd></div> })
    });
    let title = format!(
        "{} {}",
        request.method,
        request.path.as_ref().unwrap_or(&request.endpoint)
    );
    let calls = (!request.backends.is_empty()).then(|| view! { <h3>"Backends"</h3> <ul class="causes">{request.backends.iter().map(call).collect_view()}</ul> });
    view! {
        <aside class="cell details" aria-label="Details" data-testid="details" on:keydown=move |event| if event.key() == "Escape" { close() }>
            <div class="cell-head">
                <h2>{title}</h2> <span class="grow"></span>
                <button type="button" class="quiet-icon" aria-label="Close" node_ref=close_button on:click=move |_| close()><IconView icon=IconName::Close /></button>
            </div>
            <dl class="pairs">{rows.collect_view()}</dl>
            {calls}
        </aside>
    }
    .into_any()
}

fn call(call: &BackendCall) -> AnyView {
    let origin = match call.duration_ms {
        Some(ms) => format!("after {}", format::latency_text(Some(ms))),
        None => "from KrakenD's log, matched by endpoint and time".to_owned(),
    };
    view! {
        <li><strong>{request_search::call_text(call)}</strong> <span>{origin}</span> {call.error.clone().map(|error| view! { <code>{error}</code> })}</li>
    }
    .into_any()
}
