//! The overview's cells for requests, errors and latency. Each has a headline number and a chart.

use crate::data::resource;
use crate::data::store::{AppStore, EventStreamState};
use crate::pure::chart::ChartSpec;
use crate::pure::clock;
use crate::pure::format;
use crate::pure::route;
use crate::pure::series::{self, ChartInputs};
use crate::ui::cell;
use crate::ui::chart::LineChart;
use krakend_api::Statistics;
use leptos::prelude::*;

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 1_440 * MINUTE_MS;

/// Returns a chart that is rebuilt whenever the store's statistics change.
fn chart_memo(store: AppStore, build: fn(&ChartInputs<'_>) -> ChartSpec) -> Memo<ChartSpec> {
    let annotations = Memo::new(move |_| store.chart_annotations());
    Memo::new(move |_| {
        store.statistics.with(|statistics| {
            annotations.with(|annotations| {
                build(&ChartInputs {
                    statistics: statistics.value.as_ref(),
                    live: (!store.is_stale()).then(|| store.live_metrics.get()),
                    now_ms: store.clock_ms.get(),
                    range_s: store.range_s.get(),
                    zone: store.zone(),
                    annotations,
                })
            })
        })
    })
}

/// Renders the value and time under the cross-hair, or `fallback` while no chart is hovered.
fn hover_value_or(
    store: AppStore,
    chart: Memo<ChartSpec>,
    series: usize,
    unit: &'static str,
    fallback: impl Fn() -> String + Send + 'static,
) -> impl IntoView {
    move || {
        let Some(at) = store.hover.get() else {
            return fallback();
        };
        let value = chart.with(|c| c.series.get(series).and_then(|s| s.value_at(at)));
        let value = match (value, unit) {
            (None, _) => format::NO_DATA.to_owned(),
            (Some(v), "%") => format!("{} %", format::percent(v / 100.0)),
            (Some(v), "ms") => format::latency_text(Some(v)),
            (Some(v), unit) => format!("{} {unit}", format::rate(v)),
        };
        format!(
            "{value} at {}, {}",
            store.zone().format_hm(at),
            clock::format_utc(at)
        )
    }
}

/// While the event stream is interrupted, returns a label with the time of the last update.
pub(super) fn stale_label(store: AppStore) -> Option<String> {
    match store.connection.get() {
        EventStreamState::Reconnecting { last_message_ms } => {
            Some(format!("at {}", store.zone().format_hms(last_message_ms)))
        }
        _ => None,
    }
}

/// Returns `text`, which depends on live metrics, or the time of the last update if those are stale.
fn stale_label_or(store: AppStore, text: impl Fn() -> String) -> String {
    stale_label(store).unwrap_or_else(text)
}

/// Returns the placeholder for a missing headline number. It is empty while the first request is pending.
fn placeholder(store: AppStore) -> String {
    let is_loading = store
        .statistics
        .with(|s| s.value.is_none() && s.failure.is_none());
    if is_loading { "" } else { format::NO_DATA }.to_owned()
}

/// Compares the current request rate with the five minutes from the same time yesterday.
fn change_since_yesterday(store: AppStore) -> impl Fn() -> Option<String> {
    let from = move || store.clock_ms.get() / MINUTE_MS * MINUTE_MS - DAY_MS;
    let yesterday = resource::polled::<Statistics>(store, move || {
        route::build_url(
            "/v1/statistics",
            &[
                ("fleet", &store.fleet_name.get()),
                ("from", &clock::rfc3339(from())),
                ("to", &clock::rfc3339(from() + 5 * MINUTE_MS)),
                ("top", "1"),
                ("consistency", "stale"),
            ],
        )
    });
    move || {
        let current = store.live_metrics.get().requests_per_s?;
        let change = yesterday.with(|b| series::rate_change(current, b.value.as_ref()?))?;
        let time = store.zone().format_hm(from());
        Some(format!("{change} vs yesterday, {time}"))
    }
}

/// Shows the fleet's request rate and its chart.
#[component]
pub fn RequestsCell(store: AppStore) -> impl IntoView {
    let chart = chart_memo(store, |input| input.requests());
    let current_rate = move || store.live_metrics.get().requests_per_s;
    let sentence = Signal::derive(move || {
        format!(
            "Requests per second over time; now {}.",
            format::rate_text(current_rate())
        )
    });
    let total = move || {
        store.statistics.with(|s| {
            s.value.as_ref().map_or_else(String::new, |s| {
                let requests = format::integer(s.totals.requests);
                match series::bytes_sent(s) {
                    Some(sent) => {
                        format!("{requests} in this range, {} sent", format::bytes(sent))
                    }
                    None => format!("{requests} in this range"),
                }
            })
        })
    };
    let yesterday = change_since_yesterday(store);
    let compared = move || stale_label_or(store, || yesterday().unwrap_or_else(total));
    view! {
        <section class="cell" aria-labelledby="requests-title">
            <div class="cell-head">
                <h2 id="requests-title"><a class="title-link" href="/traffic">"Requests"</a></h2>
                <span class="grow"></span>
                <span class="legend"><i class="key s-all"></i> "all"</span>
                <span class="legend"><i class="key s-4xx"></i> "4xx and 5xx"</span>
            </div>
            <p class="leading">
                {move || match current_rate() {
                    Some(rate) => view! { <strong data-testid="requests-per-s"><a class="title-link" href="/traffic">{format::rate(rate)}</a></strong> <span class="unit">"req/s"</span> }.into_any(),
                    None => view! { <strong class="none" data-testid="requests-per-s">{placeholder(store)}</strong> }.into_any(),
                }}
                <span class="beside">{hover_value_or(store, chart, 0, "req/s", compared)}</span>
            </p>
            <LineChart chart sentence hover=store.hover missing_data=cell::missing_state(store.statistics) />
        </section>
    }
}

/// Shows the fleet's error rate and its chart.
#[component]
pub fn ErrorsCell(store: AppStore) -> impl IntoView {
    let chart = chart_memo(store, |input| input.errors());
    let ratio = move || store.live_metrics.get().error_ratio();
    let text = move || ratio().map_or_else(|| placeholder(store), format::percent);
    let sentence =
        Signal::derive(move || format!("Percentage of failed requests over time; now {}.", text()));
    let rate = move || {
        stale_label_or(store, || match store.live_metrics.get().errors_per_s {
            Some(_) if ratio().is_none() => "no requests right now".to_owned(),
            Some(0.0) => "no errors right now".to_owned(),
            Some(rate) => format!("{} req/s answered 5xx", format::rate(rate)),
            None => String::new(),
        })
    };
    view! {
        <section class="cell" aria-labelledby="errors-title">
            <div class="cell-head"><h2 id="errors-title"><a class="title-link" href="/traffic?order=errors">"Errors"</a></h2></div>
            <p class="leading">
                <strong class:none=move || ratio().is_none()><a class="title-link" href="/traffic?order=errors" data-testid="errors-share">{text}</a></strong>
                <span class="unit">{move || ratio().map(|_| "% of requests")}</span>
                <span class="beside">{hover_value_or(store, chart, 0, "%", rate)}</span>
            </p>
            <LineChart chart sentence hover=store.hover missing_data=cell::missing_state(store.statistics) />
        </section>
    }
}

/// Shows the fleet's p99 latency and the chart of its percentiles.
#[component]
pub fn LatencyCell(store: AppStore) -> impl IntoView {
    let chart = chart_memo(store, |input| input.latency());
    let p99 = move || store.live_metrics.get().latency.p99_ms;
    let number = move || p99().map_or_else(|| (placeholder(store), ""), format::latency);
    let sentence = Signal::derive(move || {
        format!(
            "Latency percentiles over time; p99 now {}.",
            format::latency_text(p99())
        )
    });
    let median = move || {
        stale_label_or(store, || {
            let p50 = store.live_metrics.get().latency.p50_ms;
            p50.map_or_else(String::new, |_| {
                format!("p50 {}", format::latency_text(p50))
            })
        })
    };
    view! {
        <section class="cell" aria-labelledby="latency-title">
            <div class="cell-head"><h2 id="latency-title"><a class="title-link" href="/traffic?order=p99">"Latency"</a></h2></div>
            <p class="leading">
                <strong class:none=move || p99().is_none()><a class="title-link" href="/traffic?order=p99">{move || number().0}</a></strong>
                <span class="unit">{move || p99().map(|_| format!("{}, p99 of the fleet", number().1))}</span>
                <span class="beside">{hover_value_or(store, chart, 2, "ms", median)}</span>
            </p>
            <LineChart chart sentence hover=store.hover missing_data=cell::missing_state(store.statistics) />
        </section>
    }
}
