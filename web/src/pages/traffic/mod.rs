//! Endpoints and backends: lines, heat, top errors. The address says of what: a node, an endpoint, a backend, a stretch of time.

mod beside;
mod charts;
mod range;
mod table;

use std::collections::BTreeSet;

use crate::data::choices::step;
use crate::data::navigation;
use crate::data::resource;
use crate::data::store::{Remote, Store};
use crate::pure::endpoints::{self, Endpoint};
use crate::pure::heat::{self, Measure};
use crate::pure::route::{self, Place};
use crate::pure::{clock, format, series};
use crate::ui::control::{Choice, Ranges};
use crate::ui::frame::Head;
use crate::ui::heat::{Strip, WIDTH};
use crate::ui::reader::Still;
use krakend_api::{SeriesPoint, Statistics, Version};
use leptos::prelude::*;

const FEW: usize = 12;
const TOP: usize = 50;
/// As many as there can be.
const ALL: usize = 2_000;
const ORDERS: [&str; 4] = ["requests", "errors", "p99", "bytes"];

/// What the cells of the page share.
#[derive(Clone, Copy)]
struct View {
    statistics: RwSignal<Remote<Statistics>>,
    /// What the charts draw: requests, or calls to the backend that the address names.
    charted: Memo<Option<Statistics>>,
    /// The stretch that the address names.
    named: Memo<Option<(i64, i64)>>,
    endpoints: Still,
    backends: Still,
    measure: RwSignal<Measure>,
    /// How endpoints are ordered, from the address, too.
    order: Memo<&'static str>,
    /// The endpoint, or else the backend that the address names.
    endpoint: Memo<String>,
    backend: Memo<String>,
    /// The same endpoint in the newest version, which knows its backends.
    configured: Memo<Option<Endpoint>>,
    all_endpoints: RwSignal<bool>,
    all_backends: RwSignal<bool>,
}

/// The page.
#[component]
pub fn Traffic(store: Store) -> impl IntoView {
    let part = move |key: &'static str| {
        let read = move |place: &Place| place.get(key).unwrap_or_default().to_owned();
        Memo::new(move |_| store.place.with(read))
    };
    let (node, method) = (part("node"), part("method"));
    let (endpoint, backend) = (part("endpoint"), part("backend"));
    let order = Memo::new(move |_| {
        let named = |place: &Place| ORDERS.into_iter().find(|o| place.get("order") == Some(*o));
        store.place.with(named).unwrap_or(ORDERS[0])
    });
    let named = Memo::new(move |_| store.place.with(range::window));
    let (all_endpoints, all_backends) = (RwSignal::new(false), RwSignal::new(false));
    let statistics = resource::live::<Statistics>(store, move || {
        let (fleet, order) = (store.fleet_name.get(), order.get());
        let (range, step, from, to) = match named.get() {
            Some((from, to)) => (String::new(), "", clock::rfc3339(from), clock::rfc3339(to)),
            None => {
                let range = store.range_s.get();
                (range.to_string(), step(range), String::new(), String::new())
            }
        };
        let of_one = endpoint.with(|it| !it.is_empty());
        let top = if of_one || all_endpoints.get() || all_backends.get() {
            ALL
        } else {
            TOP
        };
        route::address(
            "/v1/statistics",
            &[
                ("fleet", &fleet),
                ("node", &node.get()),
                ("endpoint", &endpoint.get()),
                ("method", &method.get()),
                ("backend", &backend.get()),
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
    let charted = Memo::new(move |_| {
        let calls = !backend.with(String::is_empty);
        statistics.with(|s| s.value.as_ref().map(|s| series::charted(s, calls)))
    });
    let document =
        resource::once::<Version>(store, move || match endpoint.with(String::is_empty) {
            true => String::new(),
            false => store.newest_version(),
        });
    let configured = Memo::new(move |_| {
        let is = |it: &Endpoint| it.path == endpoint.get() && it.method == method.get();
        document.with(|d| {
            endpoints::of(&d.value.as_ref()?.document)
                .into_iter()
                .find(is)
        })
    });
    let page = View {
        statistics,
        charted,
        named,
        endpoints: Still::new(),
        backends: Still::new(),
        measure: RwSignal::new(Measure::P99),
        order,
        endpoint,
        backend,
        configured,
        all_endpoints,
        all_backends,
    };
    let what = move || match (endpoint.get(), backend.get()) {
        (endpoint, backend) if backend.is_empty() => format!("{} {endpoint}", method.get()),
        (_, backend) => format!("calls to {backend}"),
    };
    let is_filtered = move || !what().trim().is_empty();
    let choices = Memo::new(move |_| {
        let mut out = vec![(String::new(), "all".to_owned())];
        out.extend(nodes(store, statistics));
        out
    });
    let of_whom = Memo::new(move |_| match node.get() {
        id if id.is_empty() => "all nodes".to_owned(),
        id => choices.with(|all| {
            let found = all.iter().find(|(it, _)| *it == id);
            found.map_or_else(|| format!("krakend_{id}"), |(_, name)| name.clone())
        }),
    });
    let context = Signal::derive(move || {
        let mut text = format!("{}, {}", store.fleet_name.get(), of_whom.get());
        if is_filtered() {
            text = format!("{text}, {}", what());
        }
        text
    });
    let choose = move |id: String| navigation::change(store, &[("node", &id)]);
    let unfilter =
        move |_| navigation::change(store, &[("endpoint", ""), ("method", ""), ("backend", "")]);
    let actions = view! {
        {move || is_filtered().then(|| view! { <button type="button" class="button" data-testid="unfilter" on:click=unfilter>"All traffic"</button> })}
        <Choice label="Node" choices chosen=node choose />
        <Ranges store />
        <range::Between store named />
    }
    .into_any();
    view! {
        <Head store title="Traffic" context actions />
        <div class="row row-halves">
            <charts::RequestsCell store page />
            <charts::LatencyCell store page />
        </div>
        <div class="row row-traffic">
            <table::EndpointsCell store page />
            <div class="stack">
                <beside::BackendsCell store page />
                <beside::ErrorsCell store page />
            </div>
        </div>
    }
}

/// Ids and names of the fleet's nodes, and of those that are gone and have figures here yet.
fn nodes(store: Store, statistics: RwSignal<Remote<Statistics>>) -> Vec<(String, String)> {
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

/// From when to when the tables are.
fn span(store: Store, s: &Statistics) -> (i64, i64) {
    let now = store.now_ms();
    (
        clock::parse(&s.from).unwrap_or(now - i64::from(store.range_s.get()) * 1000),
        clock::parse(&s.to).unwrap_or(now).min(now),
    )
}

/// A row over time; nothing for rows of which that is not told.
fn strip(
    store: Store,
    page: View,
    s: &Statistics,
    points: &[SeriesPoint],
    name: &str,
) -> Option<AnyView> {
    if points.is_empty() {
        return None;
    }
    let range = span(store, s);
    let step_ms = s.detail.series_step_ms.max(s.step_ms);
    let cells = heat::cells(points, page.measure.get(), step_ms, range, WIDTH);
    let sentence = format!("{name} over time");
    Some(view! { <Strip cells range hover=store.hover sentence /> }.into_any())
}

/// How many rows are left out, and the button that shows them.
fn more(all: RwSignal<bool>, rest: usize, noun: &'static str) -> Option<AnyView> {
    let what = if rest == 1 {
        noun.to_owned()
    } else {
        format!("{noun}s")
    };
    (rest > 0).then(|| view! {
        <p class="cell more-rows">{move || if all.get() { String::new() } else { format!("{} more {what} ", format::integer(rest as u64)) }}
            <button type="button" class="link" on:click=move |_| all.update(|a| *a = !*a)>{move || if all.get() { "Show less" } else { "Show all" }}</button></p>
    }.into_any())
}
