//! The table of endpoints, with their heat strips.

use std::cmp::Reverse;

use super::{COLLAPSED_ENDPOINTS, TrafficPageState, heat_strip, show_more, time_range};
use crate::data::navigation;
use crate::data::store::AppStore;
use crate::pages::nodes::row::{no_data, with_unit};
use crate::pages::traffic_widgets::{error_rate, row_link};
use crate::pure::heat::HeatmapMetric;
use crate::pure::sort::SortExt;
use crate::pure::{format, series};
use crate::ui::cell;
use crate::ui::control::SegmentedControl;
use crate::ui::heat::HeatLegend;
use crate::ui::link_table::path_text;
use krakend_api::{EndpointTotals, Statistics, Totals};
use leptos::prelude::*;

#[component]
pub(super) fn EndpointsCell(store: AppStore, page: TrafficPageState) -> impl IntoView {
    let description = move || {
        page.statistics.with(|s| {
            s.value.as_ref().map(|s| {
                let all = endpoint_count(s);
                let visible = if page.all_endpoints.get() {
                    all
                } else {
                    all.min(COLLAPSED_ENDPOINTS)
                };
                let by = match page.order.get() {
                    "errors" => "errors",
                    "p99" => "p99",
                    "bytes" => "bytes sent",
                    _ => "rate",
                };
                let visible = format::n_of_m(visible as u64, all as u64);
                format!("{visible} by {by}, latency in ms")
            })
        })
    };
    let choices = vec![
        (HeatmapMetric::P99, "p99"),
        (HeatmapMetric::Errors, "Errors"),
        (HeatmapMetric::Rate, "Rate"),
    ];
    view! {
        <section class="cell flush endpoints" aria-labelledby="endpoints-title">
            <div class="cell-head">
                <h2 id="endpoints-title">"Endpoints"</h2>
                <span class="context">{description}</span>
                <span class="grow"></span>
                <HeatLegend measure=page.measure />
                <SegmentedControl label="Colour by" choices chosen=page.measure choose=move |m| page.measure.set(m) />
            </div>
            {cell::remote(page.statistics, move |s: &Statistics| endpoint_table(store, page, s))}
        </section>
    }
}

/// Marks an endpoint whose responses have status 200, but lack a backend's data.
fn partial_tag(totals: &Totals) -> Option<AnyView> {
    let share = format::percent(totals.incomplete as f64 / totals.requests.max(1) as f64);
    (totals.incomplete > 0)
        .then(|| view! { <span class="tag warn">{format!("{share} % partial")}</span> }.into_any())
}

fn endpoint_table(store: AppStore, page: TrafficPageState, s: &Statistics) -> AnyView {
    if s.endpoints.is_empty() {
        return view! { <p class="cell calm">"No requests in this range."</p> }.into_any();
    }
    let mut list: Vec<&EndpointTotals> = s.endpoints.iter().collect();
    // Only 5xx responses count as errors, as on the other pages. 4xx responses appear among the top errors, but are not failures
    // of the fleet.
    let errors = |e: &EndpointTotals| e.totals.status_5xx;
    let has_byte_counts = series::bytes_sent(s).is_some();
    match page.order.get() {
        "errors" => list.order_by_key(|e| Reverse(errors(e))),
        "p99" => list.order_by(|a, b| {
            b.latency
                .p99_ms
                .unwrap_or(-1.0)
                .total_cmp(&a.latency.p99_ms.unwrap_or(-1.0))
        }),
        "bytes" => list.order_by_key(|e| Reverse(e.totals.bytes_sent)),
        _ => list.order_by_key(|e| Reverse(e.totals.requests)),
    }
    let key = |e: &&EndpointTotals| format!("{} {}", e.method, e.endpoint);
    page.endpoints
        .arrange(&mut list, key, page.order.get(), &s.to);
    // The sum of the remaining endpoints outranks each single one, and tells least.
    list.order_by_key(|row| row.endpoint == "(other)");
    if !page.all_endpoints.get() {
        list.truncate(COLLAPSED_ENDPOINTS);
    }
    let now = store.now_ms();
    let range = time_range(store, s);
    let query = store
        .location
        .with_untracked(|location| location.query.clone());
    let seconds = series::covered_seconds(s, now);
    let mut p99: Vec<f64> = s
        .endpoints
        .iter()
        .filter_map(|e| e.latency.p99_ms)
        .collect();
    p99.order_by(f64::total_cmp);
    let median = p99.get(p99.len() / 2).copied().unwrap_or(f64::MAX);
    let rows = list
        .into_iter()
        .map(|e| {
            let series = s.endpoint_series.iter().find(|it| it.endpoint == e.endpoint && it.method == e.method);
            let points = series.map_or(&[][..], |it| &it.points);
            let name = path_text(&e.endpoint);
            let params = [("endpoint", e.endpoint.as_str()), ("method", e.method.as_str()), ("backend", "")];
            let outlier = e.latency.p99_ms.is_some_and(|ms| p99.len() >= 3 && ms > 1.3 * median && ms > 50.0);
            let ms = |value: Option<f64>| value.map_or_else(|| view! { <span class="none">{format::NO_DATA}</span> }.into_any(), |v| format::latency_ms(v).into_any());
            view! {
                <tr data-testid="endpoint" data-endpoint=e.endpoint.clone()>
                    <td class="method"><code>{e.method.clone()}</code></td>
                    <td class="wide">{row_link(&query, &params, name)} {partial_tag(&e.totals)}</td>
                    <td class="c-heat">{heat_strip(store, page, s, points, &e.endpoint).unwrap_or_else(|| view! { <span class="none">"no series"</span> }.into_any())}</td>
                    <td class="number">{format::tenths(e.totals.requests as f64 / seconds)}</td>
                    <td class="number hide-phone" data-testid="endpoint-sent">{sent_rate(&e.totals, seconds, has_byte_counts)}</td>
                    <td class="number">{error_rate(errors(e), e.totals.requests)}</td>
                    <td class="number">{ms(e.latency.p50_ms)}</td>
                    <td class="number hide-phone c-extra">{ms(e.latency.p90_ms)}</td>
                    <td class="number" class:outlier=outlier>{ms(e.latency.p99_ms)}</td>
                    <td class="number hide-phone c-extra">{ms(e.latency.p999_ms)}</td>
                </tr>
            }
        })
        .collect_view();
    let head = |order: &'static str, label: &'static str| {
        view! { <button type="button" class="head-sort" aria-pressed=move || (page.order.get() == order).to_string() on:click=move |_| navigation::update_query(store, &[("order", order)])>{label} {move || (page.order.get() == order).then(|| view! { <crate::ui::icon::IconView icon=crate::ui::icon::IconName::SortedDown /> })}</button> }
    };
    view! {
        <table class="table dense endpoints-table" data-testid="endpoints"
            on:pointerenter=move |_| page.endpoints.interaction.set_hovered(true) on:pointerleave=move |_| page.endpoints.interaction.set_hovered(false)
            on:focusin=move |_| page.endpoints.interaction.set_focused(true) on:focusout=move |_| page.endpoints.interaction.set_focused(false)>
            <thead><tr>
                <th scope="col" colspan="2">"Endpoint"</th>
                <th class="c-heat" scope="col"><span class="ends"><span>{store.zone().format_datetime(range.0, now)}</span><span>{store.zone().format_datetime(range.1, now)}</span></span></th>
                <th class="number" scope="col">{head("requests", "Requests/s")}</th><th class="number hide-phone" scope="col">{head("bytes", "Sent/s")}</th><th class="number" scope="col">{head("errors", "Errors")}</th>
                <th class="number" scope="col">"p50"</th><th class="number hide-phone c-extra" scope="col">"p90"</th><th class="number" scope="col">{head("p99", "p99")}</th><th class="number hide-phone c-extra" scope="col">"p99.9"</th>
            </tr></thead>
            <tbody>{rows}</tbody>
        </table>
        {show_more(page.all_endpoints, endpoint_count(s).saturating_sub(COLLAPSED_ENDPOINTS), "endpoint")}
    }
    .into_any()
}

/// Returns the number of endpoints, including those that are aggregated into one row.
fn endpoint_count(s: &Statistics) -> usize {
    s.endpoints.len().max(s.detail.endpoints as usize)
}

/// Renders the response bytes per second, or a placeholder if the nodes do not report bytes.
fn sent_rate(totals: &Totals, seconds: f64, has_byte_counts: bool) -> AnyView {
    if !has_byte_counts {
        return no_data();
    }
    let (value, unit) = format::byte_parts(totals.bytes_sent as f64 / seconds);
    with_unit(value, unit)
}
