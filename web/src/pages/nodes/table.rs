//! The table: only the rows that are seen are in the page.

use super::View;
use super::row;
use crate::data::store::Store;
use crate::pages::node_parts::failed_share;
use crate::pure::format;
use crate::pure::nodes::{self, Column, Sums};
use crate::ui::icon::{Icon, IconView};
use leptos::html::Div;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use wasm_bindgen::closure::Closure;

const ROW_PX: f64 = 36.0;
const PHONE_ROW_PX: f64 = 63.0;

/// The rows that the filter lets through.
#[component]
pub fn Table(store: Store, page: View) -> impl IntoView {
    let host = NodeRef::<Div>::new();
    let scroll = RwSignal::new((0.0, 900.0, ROW_PX));
    let measure = move || {
        // The observer calls once more when the page is gone.
        let element = host.try_get_untracked().flatten();
        if let (Some(element), Some(before)) = (element, scroll.try_get_untracked()) {
            let phone = element.client_width() < 640;
            let row = if phone { PHONE_ROW_PX } else { ROW_PX };
            let now = (
                f64::from(element.scroll_top()),
                f64::from(element.client_height()),
                row,
            );
            // Steps of four rows: scrolling by a pixel draws nothing anew.
            let step = row * 4.0;
            let now = ((now.0 / step).floor() * step, now.1, now.2);
            if before != now {
                scroll.set(now);
            }
        }
    };
    Effect::new(move |_| {
        let Some(element) = host.get() else { return };
        let on_resize = Closure::<dyn FnMut()>::new(measure);
        if let Ok(observer) = web_sys::ResizeObserver::new(on_resize.as_ref().unchecked_ref()) {
            observer.observe(&element);
        }
        // It ends with the element.
        on_resize.forget();
    });
    let shown = Memo::new(move |_| {
        let (top, height, row) = scroll.get();
        let rows = page.rows.with(Vec::len);
        nodes::window(top, height, row, rows)
    });
    let head = move || {
        let columns = page.columns.get().into_iter();
        columns
            .map(|column| view! { <HeadCell page column /> })
            .collect_view()
    };
    let peers = Memo::new(move |_| {
        store.nodes.with(|n| {
            let nodes = n.value.as_deref().unwrap_or_default();
            let all = nodes.iter().filter_map(|n| n.latency_p99_ms);
            row::Peers {
                columns: page.columns.get(),
                group: page.filter.with(|f| f.group.clone()),
                median: row::median(nodes),
                most: all.fold(0.0, f64::max),
            }
        })
    });
    let drawn = move || {
        let (from, to) = shown.get();
        page.rows.with(|rows| {
            let seen = rows.get(from..to.min(rows.len()));
            seen.unwrap_or_default().to_vec()
        })
    };
    let space = move |rows: usize| {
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
    let below = move || page.rows.with(Vec::len).saturating_sub(shown.get().1);
    view! {
        <div class="table-scroll" node_ref=host on:scroll=move |_| measure() tabindex="-1">
            <table class="table nodes-table" data-testid="nodes-table" aria-rowcount=move || page.rows.with(Vec::len)
                on:pointerenter=move |_| page.reader.points(true) on:pointerleave=move |_| page.reader.points(false)
                on:focusin=move |_| page.reader.focuses(true) on:focusout=move |_| page.reader.focuses(false)>
                <thead>
                    <tr>{head}</tr>
                    {move || sums_row(store, &page.columns.get())}
                </thead>
                <tbody>
                    {move || space(shown.get().0)}
                    <For each=drawn key=String::clone let(id)><row::Row store id peers /></For>
                    {move || space(below())}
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
fn HeadCell(page: View, column: Column) -> impl IntoView {
    let place = Memo::new(move |_| {
        page.order.with(|order| {
            let at = order.iter().position(|(c, _)| *c == column)?;
            Some((at + 1, order[at].1, order.len()))
        })
    });
    let sort = move || match place.get() {
        Some((1, true, _)) => "descending",
        Some((1, false, _)) => "ascending",
        _ => "none",
    };
    let spark = (column == Column::Requests)
        .then(|| view! { <th class="c-spark"><span class="reader">"Over time"</span></th> });
    let class = format!(
        "c-{}{}",
        column.key(),
        if column.is_number() { " number" } else { "" }
    );
    view! {
        {spark}
        <th class=class aria-sort=sort scope="col">
            <button type="button" class="head-sort" data-testid=format!("sort-{}", column.key()) on:click=move |_| page.order.update(|order| *order = nodes::clicked(order, column))>
                {column.name()}
                {move || place.get().map(|(at, descends, levels)| view! {
                    <IconView icon=if descends { Icon::Sorted } else { Icon::SortedUp } />
                    {(levels > 1).then(|| view! { <small>{at}</small> })}
                })}
            </button>
        </th>
    }
}

fn sums_row(store: Store, columns: &[Column]) -> AnyView {
    let now_ms = store.clock_ms.get();
    let sums: Sums = store
        .nodes
        .with(|n| nodes::sums(n.value.as_deref().unwrap_or_default(), now_ms));
    let running = store.is_publishing();
    let cells = columns
        .iter()
        .skip(Column::FIXED)
        .map(|column| sum(store, &sums, *column, running))
        .collect_view();
    view! {
        <tr class="sums">
            <td colspan="3" class="c-state">"Fleet, " {format::of(sums.reporting as u64, sums.total as u64)} " reporting"</td>
            {cells}
        </tr>
    }
    .into_any()
}

fn sum(store: Store, sums: &Sums, column: Column, running: bool) -> AnyView {
    let content = match column {
        Column::Configuration => store
            .standing()
            .map_or_else(
                || "no version".to_owned(),
                |now| {
                    let applied =
                        format::of(now.progress.applied.into(), now.progress.total.into());
                    format!("{applied} on v{}", now.version)
                },
            )
            .into_any(),
        Column::Requests => sums
            .requests_per_s
            .map_or_else(row::none, |r| format::tenths(r).into_any()),
        Column::Errors => sums.error_ratio.map_or_else(row::none, failed_share),
        Column::P99 => row::latency(store.now.get().latency.p99_ms),
        Column::Cpu => sums
            .cpu_percent
            .map_or_else(row::none, |p| row::with_unit(format!("{p:.0}"), "%")),
        Column::Memory => sums.memory_bytes.map_or_else(row::none, row::bytes),
        Column::Lease => sums
            .lease_left_ms
            .map(|ms| format!("min {}", format::duration(ms)))
            .into_any(),
        _ => ().into_any(),
    };
    let mut class = format!("c-{}", column.key());
    if column.is_number() {
        class.push_str(" number");
    }
    if running && column == Column::Generation {
        class.push_str(" running");
    }
    let spark = (column == Column::Requests).then(|| view! { <td class="c-spark"></td> });
    view! { {spark} <td class=class>{content}</td> }.into_any()
}
