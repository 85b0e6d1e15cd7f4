//! The traffic page: charts, heat strips and top errors for endpoints and backends. The URL can filter by team, node, endpoint, backend
//! and time range.

mod charts;
mod range;
mod side_cells;
mod table;

use std::collections::BTreeSet;

use crate::data::navigation;
use crate::data::resource;
use crate::data::selection::step_param;
use crate::data::store::{AppStore, RemoteData};
use crate::pages::teams::{fleet_teams, selected_team, team_filter};
use crate::pure::heat::{self, HeatmapMetric};
use crate::pure::route::{self, PageLocation};
use crate::pure::{catalog, clock, format, series};
use crate::ui::control::{Dropdown, TimeRangePicker};
use crate::ui::heat::{HeatStrip, WIDTH};
use crate::ui::interaction::RowOrderStabilizer;
use crate::ui::layout::PageHeader;
use krakend_api::{SeriesPoint, Statistics};
use leptos::prelude::*;

const COLLAPSED_ENDPOINTS: usize = 12;
const DEFAULT_TOP: usize = 50;
/// The highest possible number of rows, requested when all of them are needed.
const MAX_TOP: usize = 2_000;
const SORT_KEYS: [&str; 4] = ["requests", "errors", "p99", "bytes"];

/// The state that the components of the traffic page share.
#[derive(Clone, Copy)]
struct TrafficPageState {
    statistics: RwSignal<RemoteData<Statistics>>,
    /// The data for the charts: client requests, or backend calls if the URL selects a backend.
    chart_statistics: Memo<Option<Statistics>>,
    /// The custom time range from the URL, if there is one.
    custom_range: Memo<Option<(i64, i64)>>,
    endpoints: RowOrderStabilizer,
    backends: RowOrderStabilizer,
    measure: RwSignal<HeatmapMetric>,
    /// The sort key of the endpoints, from the URL.
    order: Memo<&'static str>,
    /// The endpoint or the backend that the URL filters by. Each is empty if unset.
    endpoint: Memo<String>,
    backend: Memo<String>,
    all_endpoints: RwSignal<bool>,
    all_backends: RwSignal<bool>,
}

/// Fetches the statistics that the URL selects.
fn load(store: AppStore) -> TrafficPageState {
    let query_param = move |key: &'static str| {
        let read = move |location: &PageLocation| location.get(key).unwrap_or_default().to_owned();
        Memo::new(move |_| store.location.with(read))
    };
    let (node, method) = (query_param("node"), query_param("method"));
    let (endpoint, backend) = (query_param("endpoint"), query_param("backend"));
    let team = selected_team(store);
    let order = Memo::new(move |_| {
        let named = |location: &PageLocation| {
            SORT_KEYS
                .into_iter()
                .find(|o| location.get("order") == Some(*o))
        };
        store.location.with(named).unwrap_or(SORT_KEYS[0])
    });
    let named = Memo::new(move |_| store.location.with(range::from_location));
    let (all_endpoints, all_backends) = (RwSignal::new(false), RwSignal::new(false));
    let statistics = resource::polled::<Statistics>(store, move || {
        let (fleet, order) = (store.fleet_name.get(), order.get());
        let (range, step, from, to) = match named.get() {
            Some((from, to)) => (String::new(), "", clock::rfc3339(from), clock::rfc3339(to)),
            None => {
                let range = store.range_s.get();
                (
                    range.to_string(),
                    step_param(range),
                    String::new(),
                    String::new(),
                )
            }
        };
        let team = team.get();
        let has_endpoint_filter = endpoint.with(|it| !it.is_empty());
        let top = if all_endpoints.get() || all_backends.get() {
            MAX_TOP
        } else {
            DEFAULT_TOP
        };
        route::build_url(
            "/v1/statistics",
            &[
                ("fleet", &fleet),
                ("node", &node.get()),
                ("endpoint", &endpoint.get()),
                ("method", &method.get()),
                ("backend", &backend.get()),
                // An endpoint or a backend that a link has chosen may be another team's.
                (
                    "team",
                    if has_endpoint_filter || !backend.read().is_empty() {
                        ""
                    } else {
                        &team
                    },
                ),
                ("range_s", &range),
                ("step", step),
                ("from", &from),
                ("to", &to),
                ("top", &top.to_string()),
                ("order", order),
                ("consistency", "stale"),
            ],
        )
    });
    let chart_statistics = Memo::new(move |_| {
        let calls = !backend.with(String::is_empty);
        statistics.with(|s| s.value.as_ref().map(|s| series::chart_statistics(s, calls)))
    });
    TrafficPageState {
        statistics,
        chart_statistics,
        custom_range: named,
        endpoints: RowOrderStabilizer::new(),
        backends: RowOrderStabilizer::new(),
        measure: RwSignal::new(HeatmapMetric::P99),
        order,
        endpoint,
        backend,
        all_endpoints,
        all_backends,
    }
}

fn charts_row(store: AppStore, page: TrafficPageState) -> AnyView {
    view! {
        <div class="row row-halves">
            <charts::RequestsCell store page />
            <charts::LatencyCell store page />
        </div>
    }
    .into_any()
}

/// The charts of the endpoint that the URL names.
pub fn endpoint_charts(store: AppStore) -> AnyView {
    charts_row(store, load(store))
}

/// The page that shows the fleet's traffic by endpoint and backend.
#[component]
pub fn TrafficPage(store: AppStore) -> impl IntoView {
    let page = load(store);
    let TrafficPageState {
        statistics,
        endpoint,
        backend,
        custom_range: named,
        ..
    } = page;
    let node = Memo::new(move |_| store.query_param("node"));
    let method = Memo::new(move |_| store.query_param("method"));
    let endpoint_link = move || {
        let path = Some(endpoint.get()).filter(|path| path.starts_with('/'))?;
        Some(
            view! { <a class="button" data-testid="endpoint-link" href=catalog::endpoint_url(&method.get(), &path)>"Details"</a> },
        )
    };
    let filter_text = move || match (endpoint.get(), backend.get()) {
        (endpoint, backend) if backend.is_empty() => format!("{} {endpoint}", method.get()),
        (_, backend) => format!("calls to {backend}"),
    };
    let is_filtered = move || !filter_text().trim().is_empty();
    let choices = Memo::new(move |_| {
        let mut out = vec![(String::new(), "all".to_owned())];
        out.extend(nodes(store, statistics));
        out
    });
    let node_text = Memo::new(move |_| match node.get() {
        id if id.is_empty() => "all nodes".to_owned(),
        id => choices.with(|all| {
            let found = all.iter().find(|(it, _)| *it == id);
            found.map_or_else(|| format!("krakend_{id}"), |(_, name)| name.clone())
        }),
    });
    let context = Signal::derive(move || {
        let mut text = format!("{}, {}", store.fleet_name.get(), node_text.get());
        if is_filtered() {
            text = format!("{text}, {}", filter_text());
        }
        text
    });
    let choose = move |id: String| navigation::update_query(store, &[("node", &id)]);
    let clear_filter = move |_| {
        navigation::update_query(store, &[("endpoint", ""), ("method", ""), ("backend", "")])
    };
    let actions = view! {
        {endpoint_link}
        {move || is_filtered().then(|| view! { <button type="button" class="button" data-testid="unfilter" on:click=clear_filter>"All traffic"</button> })}
        {team_filter(store, fleet_teams(store))}
        <Dropdown label="Node" choices chosen=node choose />
        <TimeRangePicker store />
        <range::CustomRangePicker store named />
    }
    .into_any();
    view! {
        <PageHeader store title="Traffic" context actions />
        {move || coverage_text(store, page).map(|text| view! { <p class="cell text" data-testid="coverage">{text}</p> })}
        {charts_row(store, page)}
        <div class="row row-traffic">
            <table::EndpointsCell store page />
            <div class="stack">
                <side_cells::BackendsCell store page />
                <side_cells::ErrorsCell store page />
            </div>
        </div>
    }
}

/// Says which period the numbers cover, if it is not the chosen one.
fn coverage_text(store: AppStore, page: TrafficPageState) -> Option<String> {
    let data = page.statistics.read();
    let statistics = data.value.as_ref()?;
    let time = |at| store.zone().format_datetime(at, store.now_ms());
    let from = clock::parse(&statistics.from)?;
    let to = clock::parse(&statistics.to)?;
    let mut sentences = Vec::new();
    if let Some((chosen_from, chosen_to)) = page.custom_range.get()
        && (chosen_from - from >= 60_000 || (chosen_to - to).abs() >= 60_000)
    {
        sentences.push(format!(
            "Older statistics are stored by the hour, so this page covers {} to {}.",
            time(from),
            time(to)
        ));
    }
    let details_from = statistics.detail.endpoints_from.as_deref();
    if let Some(since) = details_from.and_then(clock::parse)
        && since - from > 2 * 60_000
    {
        sentences.push(format!(
            "A node's endpoints and backends are known only since {}.",
            time(since)
        ));
    }
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

/// Returns the ids and names of the fleet's nodes, and of removed nodes that still have statistics.
fn nodes(store: AppStore, statistics: RwSignal<RemoteData<Statistics>>) -> Vec<(String, String)> {
    let mut out = store.nodes.with(|n| {
        let nodes = n.value.iter().flatten();
        nodes
            .map(|n| (n.id.clone(), n.name.clone()))
            .collect::<Vec<_>>()
    });
    let known: BTreeSet<String> = out.iter().map(|(id, _)| id.clone()).collect();
    statistics.with(|s| {
        for n in s.value.iter().flat_map(|s| &s.nodes) {
            if let Some(name) = n.name.as_ref().filter(|_| !known.contains(&n.node_id)) {
                out.push((n.node_id.clone(), name.clone()));
            }
        }
    });
    out
}

/// Returns the start and end of the time range that the tables cover.
fn time_range(store: AppStore, s: &Statistics) -> (i64, i64) {
    let now = store.now_ms();
    (
        clock::parse(&s.from).unwrap_or(now - i64::from(store.range_s.get()) * 1000),
        clock::parse(&s.to).unwrap_or(now).min(now),
    )
}

/// Renders the heat strip of a table row, or `None` if the row has no time series.
fn heat_strip(
    store: AppStore,
    page: TrafficPageState,
    s: &Statistics,
    points: &[SeriesPoint],
    name: &str,
) -> Option<AnyView> {
    if points.is_empty() {
        return None;
    }
    let range = time_range(store, s);
    let step_ms = s.detail.series_step_ms.max(s.step_ms);
    let cells = heat::cells(points, page.measure.get(), step_ms, range, WIDTH);
    let sentence = format!("{name} over time");
    Some(view! { <HeatStrip cells range hover=store.hover sentence /> }.into_any())
}

/// Renders the number of hidden rows, and the button that shows them.
fn show_more(is_expanded: RwSignal<bool>, hidden: usize, noun: &'static str) -> Option<AnyView> {
    let nouns = if hidden == 1 {
        noun.to_owned()
    } else {
        format!("{noun}s")
    };
    (hidden > 0).then(|| view! {
        <p class="cell more-rows">{move || if is_expanded.get() { String::new() } else { format!("{} more {nouns} ", format::integer(hidden as u64)) }}
            <button type="button" class="link" on:click=move |_| is_expanded.update(|a| *a = !*a)>{move || if is_expanded.get() { "Show less" } else { "Show all" }}</button></p>
    }.into_any())
}
