//! Requests, latency, backends and process of one node.

use super::NodePageState;
use crate::data::store::AppStore;
use crate::pages::nodes::row::{bytes, latency, no_data, with_unit};
use crate::pages::traffic_widgets::{backends_table, error_percent, error_rate};
use crate::pure::chart::{self, ChartSpec};
use crate::pure::event::StatusMark;
use crate::pure::format;
use crate::pure::nodes::error_ratio;
use crate::pure::route;
use crate::pure::series::{self, ChartInputs};
use crate::ui::cell;
use crate::ui::chart::LineChart;
use crate::ui::mark::MarkIcon;
use krakend_api::{BackendTotals, Node, NodeState, ProcessPoint, Statistics};
use leptos::prelude::*;

fn chart_memo(
    store: AppStore,
    page: NodePageState,
    build: fn(&ChartInputs<'_>) -> ChartSpec,
) -> Memo<ChartSpec> {
    Memo::new(move |_| {
        let annotations = store.chart_annotations();
        page.statistics.with(|statistics| {
            build(&ChartInputs {
                statistics: statistics.value.as_ref(),
                live: None,
                now_ms: store.clock_ms.get(),
                range_s: store.range_s.get(),
                zone: store.zone(),
                annotations: &annotations,
            })
        })
    })
}

/// Returns the URL of the traffic page for this node, sorted by `order`.
fn traffic_url(page: NodePageState, order: &str) -> String {
    page.id
        .with_value(|id| route::build_url("/traffic", &[("node", id), ("order", order)]))
}

fn live_metric(page: NodePageState, read: fn(&Node) -> Option<f64>) -> Option<f64> {
    page.with_node(|n| (n.state == NodeState::Active).then(|| read(n)).flatten())
}

/// Shows the node's request rate and its chart.
#[component]
pub fn RequestsCell(store: AppStore, page: NodePageState) -> impl IntoView {
    let chart = chart_memo(store, page, |input| input.requests());
    let rate = move || live_metric(page, |n| n.requests_per_s);
    let share = move || {
        let all = store
            .live_metrics
            .get()
            .requests_per_s
            .filter(|r| *r > 0.0)?;
        let share = format::percent((rate()? / all).min(1.0));
        Some(view! { <a class="context title-link" href="/traffic">{share} " % of the fleet"</a> })
    };
    let failed = move || {
        let share = live_metric(page, error_ratio)?;
        Some(
            view! { <a class="failed-share title-link" data-testid="node-failed" href=traffic_url(page, "errors")>{error_percent(share)} " failed"</a> },
        )
    };
    let sentence = Signal::derive(move || {
        format!(
            "Requests per second over time; now {}.",
            format::rate_text(rate())
        )
    });
    view! {
        <section class="cell" aria-labelledby="requests-title">
            <div class="cell-head"><h2 id="requests-title">"Requests"</h2> <span class="grow"></span> {failed} {share}</div>
            <p class="leading">
                <strong class:none=move || rate().is_none()><a class="title-link" href=traffic_url(page, "")>{move || rate().map_or_else(|| format::NO_DATA.to_owned(), format::rate)}</a></strong>
                <span class="unit">{move || rate().map(|_| "req/s")}</span>
            </p>
            <LineChart chart sentence hover=store.hover tall=true missing_data=cell::missing_state(page.statistics) />
        </section>
    }
}

/// Shows the node's p99 latency and the chart of its percentiles.
#[component]
pub fn LatencyCell(store: AppStore, page: NodePageState) -> impl IntoView {
    let chart = chart_memo(store, page, |input| input.latency());
    let p99 = move || live_metric(page, |n| n.latency_p99_ms);
    let number = move || p99().map_or_else(|| (format::NO_DATA.to_owned(), ""), format::latency);
    let median = move || {
        let p50 = page
            .statistics
            .with(|s| s.value.as_ref().and_then(|s| s.latency.p50_ms));
        p50.map(|ms| format!("p50 {} in this range", format::latency_text(Some(ms))))
    };
    let sentence = Signal::derive(move || {
        format!(
            "Latency percentiles over time; p99 now {}.",
            format::latency_text(p99())
        )
    });
    view! {
        <section class="cell" aria-labelledby="latency-title">
            <div class="cell-head"><h2 id="latency-title">"Latency"</h2> <span class="grow"></span> <span class="context">{median}</span></div>
            <p class="leading">
                <strong class:none=move || p99().is_none()><a class="title-link" href=traffic_url(page, "p99")>{move || number().0}</a></strong>
                <span class="unit">{move || p99().map(|_| format!("{}, p99", number().1))}</span>
            </p>
            <LineChart chart sentence hover=store.hover tall=true missing_data=cell::missing_state(page.statistics) />
        </section>
    }
}

/// Shows the statistics of this node's calls to each backend.
#[component]
pub fn BackendsCell(store: AppStore, page: NodePageState) -> impl IntoView {
    view! {
        <section class="cell flush backends" aria-labelledby="backends-title">
            <div class="cell-head"><h2 id="backends-title">"Backends seen from this node"</h2></div>
            {move || page.node.with(|node| node.as_ref().and_then(ejected_hosts))}
            {cell::remote(page.statistics, move |s: &Statistics| backends(s, page, series::covered_seconds(s, store.now_ms())))}
        </section>
    }
}

/// Lists the ejected hosts separately. They receive no calls, so the backend table may not include them.
fn ejected_hosts(node: &Node) -> Option<AnyView> {
    let hosts = node.ejected_hosts.iter();
    let lines: Vec<_> = hosts
        .map(|it| format!("{}: {}", it.host, it.reason))
        .collect();
    (!lines.is_empty()).then(|| {
        view! {
            <div class="ejected-hosts">
                <p class="story"><MarkIcon mark=StatusMark::Refused /> <strong>"Ejected hosts"</strong> <span>"They get no requests until they recover"</span></p>
                <pre class="quote" data-testid="ejected-hosts">{lines.join("\n")}</pre>
            </div>
        }
        .into_any()
    })
}

/// Renders the node's backends. Uses the response's overall backend totals if it has no breakdown by node.
fn backends(statistics: &Statistics, page: NodePageState, seconds: f64) -> AnyView {
    let list: &[BackendTotals] = match statistics.nodes.first() {
        Some(node) if statistics.nodes.len() == 1 && !node.backends.is_empty() => &node.backends,
        _ => &statistics.backends,
    };
    let per_s = |count: u64| format::rate(count as f64 / seconds).into_any();
    let heads = ["Calls/s", "Errors", "Timeouts/s", "p50", "p99"];
    let query = [("node".to_owned(), page.id.with_value(String::clone))];
    backends_table(list, &heads, &query, &|_| None, &|b| {
        vec![
            per_s(b.calls),
            error_rate(b.errors, b.calls),
            b.timeouts.map_or_else(no_data, per_s),
            latency(b.latency.p50_ms),
            latency(b.latency.p99_ms),
        ]
    })
}

/// Shows CPU, memory, connections, response bytes and restarts.
#[component]
pub fn ProcessCell(store: AppStore, page: NodePageState) -> impl IntoView {
    let points = Memo::new(move |_| {
        page.statistics.with(|s| {
            s.value
                .as_ref()
                .map(|s| s.process.clone())
                .unwrap_or_default()
        })
    });
    let spark = move |read: fn(&ProcessPoint) -> Option<f64>| {
        points.with(|points| {
            let values: Vec<Option<f64>> = points.iter().map(read).collect();
            chart::sparkline(&values, 150.0, 20.0)
        })
    };
    let line = move |read: fn(&ProcessPoint) -> Option<f64>| {
        view! { <svg class="spark-cell" width="150" height="20" viewBox="0 0 150 20" aria-hidden="true"><path class="line s-all" d=move || spark(read) /></svg> }
    };
    let sent = Memo::new(move |_| {
        let now = store.clock_ms.get();
        page.statistics
            .with(|s| series::bytes_per_s(s.value.as_ref(), now))
    });
    let sent_now = move || sent.with(|s| s.last().copied().flatten());
    let restarts =
        move || points.with(|p| (!p.is_empty()).then(|| p.iter().map(|p| p.restarts).sum::<u32>()));
    view! {
        <section class="cell" aria-labelledby="process-title">
            <div class="cell-head"><h2 id="process-title">"Process"</h2> <span class="grow"></span> <span class="context">"in this range, now"</span></div>
            <dl class="pairs process">
                <div><dt>"CPU"</dt>{line(|p| p.cpu_percent)}<dd>{move || page.with_node(|n| n.cpu_percent).map_or_else(no_data, |c| with_unit(format!("{c:.0}"), "%"))}</dd></div>
                <div><dt>"Memory"</dt>{line(|p| p.memory_bytes.map(|b| b as f64))}<dd>{move || page.with_node(|n| n.memory_bytes).map_or_else(no_data, bytes)}</dd></div>
                <div><dt>"Connections"</dt>{line(|p| p.connections.map(|c| c as f64))}<dd>{move || page.with_node(|n| n.connections).map_or_else(no_data, |c| format::integer(c).into_any())}</dd></div>
                <div><dt>"Sent"</dt><svg class="spark-cell" width="150" height="20" viewBox="0 0 150 20" aria-hidden="true"><path class="line s-all" d=move || sent.with(|s| chart::sparkline(s, 150.0, 20.0)) /></svg><dd data-testid="node-sent">{move || sent_now().map_or_else(no_data, |b| format::byte_rate(b).into_any())}</dd></div>
                <div><dt>"Restarts"</dt><dd>{move || restarts().map_or_else(no_data, |n| format!("{n} in this range").into_any())}</dd></div>
            </dl>
        </section>
    }
}
