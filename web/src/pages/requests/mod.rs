//! The requests page: why requests fail, and the samples of failed and slow requests from all nodes.

mod causes;
mod details;

pub use causes::CauseList;

use std::time::Duration;

use crate::data::store::AppStore;
use crate::data::{navigation, resource};
use crate::pure::event::StatusMark;
use crate::pure::request_search::{self, RequestScope};
use crate::pure::{clock, format};
use crate::ui::cell;
use crate::ui::control::{Dropdown, SearchField};
use crate::ui::icon::{IconName, IconView};
use crate::ui::layout::PageHeader;
use crate::ui::mark::MarkIcon;
use krakend_api::{BackendFailureReport, RequestSample, RequestSearchResult};
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use web_sys::HtmlElement;

/// Each search queries every node, so it waits for a pause in typing.
const TYPING_PAUSE: Duration = Duration::from_millis(300);

/// The request in the details panel, and the button that gets the focus back when the panel closes.
#[derive(Clone, Copy)]
struct Selection {
    request: RwSignal<Option<RequestSample>>,
    opener: StoredValue<Option<HtmlElement>, LocalStorage>,
}

fn query_param(store: AppStore, key: &'static str) -> Memo<String> {
    Memo::new(move |_| {
        store
            .location
            .with(|it| it.get(key).unwrap_or_default().to_owned())
    })
}

/// The page is not polled, so that its rows stay in place while they are read.
#[component]
pub fn RequestsPage(store: AppStore) -> impl IntoView {
    let scope = Memo::new(move |_| store.location.with(RequestScope::from_location));
    let (text, outcome) = (query_param(store, "q"), query_param(store, "only"));
    // Causes are counted by path, so only the samples have a method.
    let method = query_param(store, "method");
    let refreshes = RwSignal::new(0_u32);
    let search_url = move |path: &str, others: &[(&str, &str)]| {
        let (fleet, refreshes) = (store.fleet_name.get(), refreshes.get().to_string());
        scope.with(|it| {
            it.url(
                path,
                &[
                    &[("fleet", fleet.as_str()), ("refresh", &refreshes)],
                    others,
                ]
                .concat(),
            )
        })
    };
    let failures =
        resource::once::<BackendFailureReport>(store, move || search_url("/v1/failures", &[]));
    let requests = resource::once_with::<RequestSearchResult>(
        store,
        krakend_api::Permission::Inspect,
        move || {
            let flag = |name: &str| if outcome.get() == name { "true" } else { "" };
            search_url(
                "/v1/requests",
                &[
                    ("search", &text.get()),
                    ("method", &method.get()),
                    ("failed", flag("failed")),
                    ("slow", flag("slow")),
                ],
            )
        },
    );
    let selection = Selection {
        request: RwSignal::new(None),
        opener: StoredValue::new_local(None),
    };
    let close = move || {
        selection.request.set(None);
        selection
            .opener
            .with_value(|it| it.iter().for_each(|it| it.focus().unwrap_or_default()));
    };
    let refresh = view! { <button type="button" class="button" data-testid="refresh" on:click=move |_| refreshes.update(|it| *it += 1)>"Refresh"</button> };
    view! {
        <PageHeader store title="Incidents" middle=super::incidents::tabs(2) actions=refresh.into_any() />
        <RequestsToolbar store scope text outcome />
        <div class="events-page incidents-page" class:with-details=move || selection.request.with(Option::is_some)>
            <div class="events-list">
                <Show when=move || text.with(String::is_empty)>
                    <section class="cell" aria-labelledby="causes-title">
                        <div class="cell-head"><h2 id="causes-title">"Why requests failed"</h2></div>
                        <CauseList store failures />
                    </section>
                </Show>
                {move || requests.with(|it| match &it.value {
                    Some(list) => table(store, list, selection),
                    None => view! { <div class="cell">{cell::placeholder(it.failure.as_ref())}</div> }.into_any(),
                })}
            </div>
            {move || selection.request.with(|it| it.as_ref().map(|it| details::panel(store, it, close)))}
        </div>
    }
}

#[component]
fn RequestsToolbar(
    store: AppStore,
    scope: Memo<RequestScope>,
    text: Memo<String>,
    outcome: Memo<String>,
) -> impl IntoView {
    let method = query_param(store, "method");
    let typed = RwSignal::new(String::new());
    Effect::new(move |_| typed.set(text.get()));
    let search = move |text: String| {
        typed.set(text.clone());
        let apply = move || {
            if typed.try_get_untracked().as_ref() == Some(&text) {
                navigation::update_query(store, &[("q", &text)]);
            }
        };
        set_timeout(apply, TYPING_PAUSE);
    };
    let choices = [
        ("", "failed and slow"),
        ("failed", "failed"),
        ("slow", "slow"),
    ]
    .map(|(value, label)| (value.to_owned(), label.to_owned()));
    let filter_button = move |(key, value): (&'static str, &str)| {
        let time = clock::parse(value).map(|at| store.zone().format_datetime(at, store.now_ms()));
        let label = format!("{key} {}", time.as_deref().unwrap_or(value));
        let remove = move |_| navigation::update_query(store, &[(key, "")]);
        view! { <button type="button" class="button small filter" title="Remove this filter" on:click=remove>{label} <IconView icon=IconName::Close /></button> }
    };
    view! {
        <div class="toolbar">
            <SearchField placeholder="Path, request id or client" text=typed change=search />
            <Dropdown label="Requests" choices=Signal::stored(choices.to_vec()) chosen=outcome choose=move |it: String| navigation::update_query(store, &[("only", &it)]) />
            {move || scope.with(|it| it.filters().map(filter_button).collect_view())}
            {move || (!method.read().is_empty()).then(|| filter_button(("method", &method.get())))}
        </div>
    }
}

fn table(store: AppStore, list: &RequestSearchResult, selection: Selection) -> AnyView {
    let note = match (list.requests.is_empty(), list.has_more) {
        (true, _) if list.complete_from.is_some() => "No sample matches. ",
        (true, _) => "No failed or slow request matches. ",
        (false, true) => "Older requests match too: narrow the search. ",
        (false, false) => "",
    };
    let hidden = list
        .is_confined_to_teams
        .then_some("Requests to endpoints outside your teams are hidden. ");
    view! {
        <table class="table events-table requests-table" data-testid="requests">
            <thead><tr>
                <th class="c-time" scope="col">"Time"</th>
                <th scope="col">"Status"</th>
                <th scope="col">"Request"</th>
                <th class="c-kind" scope="col">"Cause"</th>
                <th class="c-by" scope="col">"Node"</th>
                <th class="number c-index" scope="col">"Duration"</th>
            </tr></thead>
            <tbody>{list.requests.iter().map(|it| row(store, it, selection)).collect_view()}</tbody>
        </table>
        <div class="cell more-rows">{note} {hidden} {missing_text(store, list.complete_from.as_deref())} " " {request_search::skipped_text(&list.skipped_nodes)}</div>
    }
    .into_any()
}

fn missing_text(store: AppStore, complete_from: Option<&str>) -> Option<String> {
    let time = store
        .zone()
        .format_datetime(clock::parse(complete_from?)?, store.now_ms());
    Some(format!(
        "Samples from before {time} are missing: they last a day, and a restart can lose them. Traffic counts all requests."
    ))
}

fn row(store: AppStore, request: &RequestSample, selection: Selection) -> AnyView {
    let stored = StoredValue::new(request.clone());
    let is_selected = move || {
        selection
            .request
            .with(|selected| stored.with_value(|it| selected.as_ref() == Some(it)))
    };
    let open = move |event: web_sys::MouseEvent| {
        selection
            .opener
            .set_value(event.target().and_then(|it| it.dyn_into().ok()));
        selection.request.set(Some(stored.get_value()));
    };
    let mark = match request.status {
        500.. => StatusMark::Refused,
        _ if request.failed => StatusMark::Unreachable,
        _ => StatusMark::Held,
    };
    let at = clock::parse(&request.time).unwrap_or_default();
    let target = format!(
        "{} {}",
        request.method,
        request.path.as_ref().unwrap_or(&request.endpoint)
    );
    view! {
        <tr class:selected=is_selected data-testid="request-row">
            <td class="c-time"><time title=clock::format_utc(at)>{store.zone().format_event_time(at, store.now_ms())}</time></td>
            <td><MarkIcon mark /> " " {request_search::status_text(request)}</td>
            <td class="wide"><button type="button" class="row-link" data-testid="open-request" on:click=open>{target}</button></td>
            <td class="c-kind c-cause">{request_search::cause_text(request)}</td>
            <td class="c-by">{request.node_name.clone()}</td>
            <td class="number c-index">{format::latency_text(Some(request.duration_ms))}</td>
        </tr>
    }
    .into_any()
}
