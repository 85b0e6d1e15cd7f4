//! The cells for backends and top errors, next to the endpoint table.

use super::{TrafficPageState, heat_strip, range, show_more};
use crate::data::store::AppStore;
use crate::pages::traffic_widgets::{backends_table, error_rate, latency, row_link};
use crate::pure::request_search::RequestScope;
use crate::pure::{backend_names, format, series};
use crate::ui::cell;
use krakend_api::{BackendTotals, Statistics};
use leptos::prelude::*;

/// The number of rows in a collapsed list. Fewer fit if long backend names need a line of their own.
const COLLAPSED_ROWS: usize = 5;
const COLLAPSED_ROWS_LONG_NAMES: usize = 4;

fn collapsed_rows(s: &Statistics) -> usize {
    if backend_names::names(&s.backends).long {
        COLLAPSED_ROWS_LONG_NAMES
    } else {
        COLLAPSED_ROWS
    }
}

#[component]
pub(super) fn BackendsCell(store: AppStore, page: TrafficPageState) -> impl IntoView {
    let description = move || {
        let is_narrowed = (page.statistics)
            .with(|data| Some(data.value.as_ref()?.detail.backends_of_endpoint))?;
        match (page.endpoint.with(String::is_empty), is_narrowed) {
            (true, _) => None,
            (false, true) => Some("of this endpoint, with calls from others"),
            (false, false) => Some("of all endpoints"),
        }
    };
    view! {
        <section class="cell flush backends" aria-labelledby="backends-title"
            on:pointerenter=move |_| page.backends.interaction.set_hovered(true) on:pointerleave=move |_| page.backends.interaction.set_hovered(false)
            on:focusin=move |_| page.backends.interaction.set_focused(true) on:focusout=move |_| page.backends.interaction.set_focused(false)>
            <div class="cell-head"><h2 id="backends-title">"Backends"</h2> <span class="context">{description}</span></div>
            {cell::remote(page.statistics, move |s: &Statistics| {
                let seconds = series::covered_seconds(s, store.now_ms());
                let query = store.location.with_untracked(|location| location.query.clone());
                let mut backends = s.backends.clone();
                let key = |it: &BackendTotals| format!("{}{}", it.host, it.url_pattern);
                page.backends.arrange(&mut backends, key, page.order.get(), &s.to);
                let limit = collapsed_rows(s);
                let visible = backends.get(..limit).filter(|_| !page.all_backends.get());
                let table = backends_table(
                    visible.unwrap_or(&backends),
                    &["Calls/s", "Errors", "p99"],
                    &query,
                    &|b| heat_strip(store, page, s, &b.points, &b.url_pattern),
                    &|b| vec![
                        format::rate(b.calls as f64 / seconds).into_any(),
                        error_rate(b.errors, b.calls),
                        latency(b.latency.p99_ms),
                    ],
                );
                let all = backends.len().max(s.detail.backends as usize);
                view! { {table} {show_more(page.all_backends, all.saturating_sub(limit), "backend")} }
            })}
        </section>
    }
}

#[component]
pub(super) fn ErrorsCell(store: AppStore, page: TrafficPageState) -> impl IntoView {
    let all = RwSignal::new(false);
    let range = move || {
        // Statistics do not link a request's status to a backend.
        let scope = if page.backend.read().is_empty() {
            ""
        } else {
            " to any backend"
        };
        format!(
            "requests{scope} in {}",
            format::duration(
                i64::from(range::effective_range(store, page.custom_range.get()).1) * 1000
            )
        )
    };
    let requests_url = move || {
        let from = (page.statistics).with(|data| Some(data.value.as_ref()?.from.clone()));
        store.location.with(|location| {
            let scope = RequestScope::from_traffic_page(location, &from.unwrap_or_default());
            scope.url(
                "/requests",
                &[("method", location.get("method").unwrap_or_default())],
            )
        })
    };
    view! {
        <section class="cell" aria-labelledby="top-errors-title">
            <div class="cell-head"><h2 id="top-errors-title">"Top errors"</h2> <span class="grow"></span> <span class="context">{range}</span> <a href=requests_url data-testid="open-requests">"Why"</a></div>
            {cell::remote(page.statistics, move |s: &Statistics| {
                let failed = s.totals.status_4xx + s.totals.status_5xx;
                let partial = (s.totals.incomplete > 0).then(|| view! {
                    <p class="text" data-testid="partial">{format::count(s.totals.incomplete, "response")} " with status 200 lacked a backend's data."</p>
                });
                if s.top_errors.is_empty() {
                    if partial.is_some() && failed == 0 {
                        return partial.into_any();
                    }
                    let text = if failed == 0 { "No errors in this range.".to_owned() } else { format!("{} failed requests; this manager does not break them down.", format::integer(failed)) };
                    return view! { <p class="calm">{text}</p> }.into_any();
                }
                let max_requests = s.top_errors.iter().map(|e| e.requests).max().unwrap_or(1).max(1);
                let query = store.location.with_untracked(|location| location.query.clone());
                let limit = collapsed_rows(s);
                let visible = s.top_errors.get(..limit).filter(|_| !all.get());
                let rows = visible.unwrap_or(&s.top_errors).iter().map(|e| {
                    let name = view! { <code>{e.method.clone()} " " {e.endpoint.clone()}</code> }.into_any();
                    let params = [("endpoint", e.endpoint.as_str()), ("method", e.method.as_str()), ("backend", "")];
                    let width = (e.requests as f64 / max_requests as f64 * 300.0).max(2.0);
                    let class = if e.status >= 500 { "error-bar s-5xx" } else { "error-bar s-4xx" };
                    view! {
                        <li><p><strong>{e.status}</strong> {row_link(&query, &params, name)} <span class="grow"></span> <span>{format::integer(e.requests)}</span></p>
                            <svg class=class viewBox="0 0 300 4" preserveAspectRatio="none" aria-hidden="true"><rect class="rest" width="300" height="4" rx="2" /><rect class="share" width=width height="4" rx="2" /></svg></li>
                    }
                }).collect_view();
                let rest = s.top_errors.len().saturating_sub(limit);
                view! { <ul class="top-errors">{rows}</ul> {show_more(all, rest, "error")} {partial} }.into_any()
            })}
        </section>
    }
}
