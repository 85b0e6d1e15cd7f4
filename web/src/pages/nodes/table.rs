//! The virtualised node table: only the visible rows are in the DOM.

use super::NodesPageState;
use super::row;
use crate::data::store::AppStore;
use crate::pages::traffic_widgets::error_percent;
use crate::pure::format;
use crate::pure::nodes::{self, FleetTotals, NodeColumn};
use crate::ui::icon::{IconName, IconView};
use leptos::html::Div;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use wasm_bindgen::closure::Closure;

const ROW_PX: f64 = 36.0;
const PHONE_ROW_PX: f64 = 63.0;

/// The table of the nodes that match the filter.
#[component]
pub fn NodeTable(store: AppStore, page: NodesPageState) -> impl IntoView {
    let container = NodeRef::<Div>::new();
    let scroll = RwSignal::new((0.0, 900.0, ROW_PX));
    let measure = move || {
        // The resize observer fires once more after the component is unmounted.
        let element = container.try_get_untracked().flatten();
        if let (Some(element), Some(previous)) = (element, scroll.try_get_untracked()) {
            let phone = element.client_width() < 640;
            let row = if phone { PHONE_ROW_PX } else { ROW_PX };
            let current = (
                f64::from(element.scroll_top()),
                f64::from(element.client_height()),
                row,
            );
            // Round the scroll offset to four rows, so that small scrolls cause no re-render.
            let step = row * 4.0;
            let current = ((current.0 / step).floor() * step, current.1, current.2);
            if previous != current {
                scroll.set(current);
            }
        }
    };
    Effect::new(move |_| {
        let Some(element) = container.get() else {
            return;
        };
        let on_resize = Closure::<dyn FnMut()>::new(measure);
        if let Ok(observer) = web_sys::ResizeObserver::new(on_resize.as_ref().unchecked_ref()) {
            observer.observe(&element);
        }
        // Leak the closure, because the observer calls it for as long as the element exists.
        on_resize.forget();
    });
    let visible_range = Memo::new(move |_| {
        let (top, height, row) = scroll.get();
        let rows = page.rows.with(Vec::len);
        nodes::visible_range(top, height, row, rows)
    });
    let head = move || {
        let columns = page.columns.get().into_iter();
        columns
            .map(|column| view! { <SortableHeader page column /> })
            .collect_view()
    };
    let peers = Memo::new(move |_| {
        store.nodes.with(|n| {
            let nodes = n.value.as_deref().unwrap_or_default();
            let all = nodes.iter().filter_map(|n| n.latency_p99_ms);
            row::NodeRowContext {
                columns: page.columns.get(),
                group: page.filter.with(|f| f.group.clone()),
                median_p99: row::median_p99(nodes),
                max_p99: all.fold(0.0, f64::max),
            }
        })
    });
    let visible_ids = move || {
        let (from, to) = visible_range.get();
        page.rows.with(|rows| {
            let visible = rows.get(from..to.min(rows.len()));
            visible.unwrap_or_default().to_vec()
        })
    };
    let spacer = move |rows: usize| {
        let (span, height) = (
            page.columns.with(Vec::len) + 1,
            rows as f64 * scroll.get().2,
        );
        (rows > 0).then(|| {
            view! {
                <tr class="space" aria-hidden="true"><td colspan=span><svg width="1" height=height></svg></td></tr>
            }
        })
    };
    let below = move || {
        page.rows
            .with(Vec::len)
            .saturating_sub(visible_range.get().1)
    };
    view! {
        <div class="table-scroll" node_ref=container on:scroll=move |_| measure() tabindex="-1">
            <table class="table nodes-table" data-testid="nodes-table" aria-rowcount=move || page.rows.with(Vec::len)
                on:pointerenter=move |_| page.interaction.set_hovered(true) on:pointerleave=move |_| page.interaction.set_hovered(false)
                on:focusin=move |_| page.interaction.set_focused(true) on:focusout=move |_| page.interaction.set_focused(false)>
                <thead>
                    <tr>{head}</tr>
                    {move || totals_row(store, &page.columns.get())}
                </thead>
                <tbody>
                    {move || spacer(visible_range.get().0)}
                    <For each=visible_ids key=String::clone let(id)><row::NodeRow store id peers /></For>
                    {move || spacer(below())}
                </tbody>
            </table>
            {move || page.rows.with(Vec::is_empty).then(|| view! { <p class="cell calm">"No matching nodes. " <a href="/nodes">"Show all"</a></p> })}
        </div>
        <footer class="page-foot">
            <span>"Fleet percentiles are computed from all requests, not from averages."</span>
            <span class="grow"></span>
            <span class="key-hints" aria-hidden="true"><kbd>"J"</kbd> <kbd>"K"</kbd> " move " <kbd>"Enter"</kbd> " open " <kbd>"/"</kbd> " filter " <kbd>"?"</kbd> " shortcuts"</span>
        </footer>
    }
}

#[component]
fn SortableHeader(page: NodesPageState, column: NodeColumn) -> impl IntoView {
    let sort_position = Memo::new(move |_| {
        page.order.with(|order| {
            let at = order.iter().position(|(c, _)| *c == column)?;
            Some((at + 1, order[at].1, order.len()))
        })
    });
    let sort = move || match sort_position.get() {
        Some((1, true, _)) => "descending",
        Some((1, false, _)) => "ascending",
        _ => "none",
    };
    let spark = (column == NodeColumn::Requests)
        .then(|| view! { <th class="c-spark"><span class="reader">"Over time"</span></th> });
    let class = format!(
        "c-{}{}",
        column.key(),
        if column.is_number() { " number" } else { "" }
    );
    view! {
        {spark}
        <th class=class aria-sort=sort scope="col">
            <button type="button" class="head-sort" data-testid=format!("sort-{}", column.key()) on:click=move |_| page.order.update(|order| *order = nodes::order_after_click(order, column))>
                {column.name()}
                {move || sort_position.get().map(|(at, descending, levels)| view! {
                    <IconView icon=if descending { IconName::SortedDown } else { IconName::SortedUp } />
                    {(levels > 1).then(|| view! { <small>{at}</small> })}
                })}
            </button>
        </th>
    }
}

fn totals_row(store: AppStore, columns: &[NodeColumn]) -> AnyView {
    let now_ms = store.clock_ms.get();
    let totals: FleetTotals = store
        .nodes
        .with(|n| nodes::totals(n.value.as_deref().unwrap_or_default(), now_ms));
    let running = store.is_publishing();
    let cells = columns
        .iter()
        .skip(NodeColumn::FIXED_COUNT)
        .map(|column| total_cell(store, &totals, *column, running))
        .collect_view();
    view! {
        <tr class="sums">
            <td colspan="3" class="c-state">"Fleet, " {format::n_of_m(totals.reporting as u64, totals.total as u64)} " reporting"</td>
            {cells}
        </tr>
    }
    .into_any()
}

fn total_cell(store: AppStore, totals: &FleetTotals, column: NodeColumn, running: bool) -> AnyView {
    let content = match column {
        NodeColumn::Configuration => store
            .config_status()
            .map_or_else(
                || "no version".to_owned(),
                |status| {
                    let applied = format::n_of_m(
                        status.progress.applied.into(),
                        status.progress.total.into(),
                    );
                    format!("{applied} on v{}", status.version)
                },
            )
            .into_any(),
        NodeColumn::Requests => totals
            .requests_per_s
            .map_or_else(row::no_data, |r| format::tenths(r).into_any()),
        NodeColumn::Errors => totals.error_ratio.map_or_else(row::no_data, error_percent),
        NodeColumn::P99 => row::latency(store.live_metrics.get().latency.p99_ms),
        NodeColumn::Cpu => totals
            .cpu_percent
            .map_or_else(row::no_data, |p| row::with_unit(format!("{p:.0}"), "%")),
        NodeColumn::Memory => totals.memory_bytes.map_or_else(row::no_data, row::bytes),
        NodeColumn::Lease => totals
            .lease_left_ms
            .map(|ms| format!("min {}", format::duration(ms)))
            .into_any(),
        _ => ().into_any(),
    };
    let mut class = format!("c-{}", column.key());
    if column.is_number() {
        class.push_str(" number");
    }
    if running && column == NodeColumn::Generation {
        class.push_str(" running");
    }
    let spark = (column == NodeColumn::Requests).then(|| view! { <td class="c-spark"></td> });
    view! { {spark} <td class=class>{content}</td> }.into_any()
}
