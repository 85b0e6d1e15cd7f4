//! Renders heat strips (one-row heatmaps) and their legend.

use crate::pure::heat::{self, HeatmapCell, HeatmapMetric, LIMITS_MS, LIMITS_PERCENT};
use crate::pure::scale::tick_label;
use leptos::prelude::*;
use wasm_bindgen::JsCast;

pub const WIDTH: f64 = 240.0;
const HEIGHT: f64 = 18.0;

/// Renders one heat strip. Moving the cross-hair does not re-render its cells.
#[component]
pub fn HeatStrip(
    cells: Vec<HeatmapCell>,
    range: (i64, i64),
    hover: RwSignal<Option<i64>>,
    sentence: String,
) -> impl IntoView {
    let rects = cells
        .into_iter()
        .map(|c| view! { <rect class=format!("h-{}", c.level) x=c.x width=c.width y="0" height=HEIGHT /> })
        .collect_view();
    let x = move || {
        let at = hover.get()?;
        let fraction = (at - range.0) as f64 / (range.1 - range.0).max(1) as f64;
        (0.0..=1.0).contains(&fraction).then_some(fraction * WIDTH)
    };
    let on_pointer_move = move |e: web_sys::PointerEvent| {
        // Use the rendered width, because the strip shrinks in a narrow cell.
        let strip = e
            .current_target()
            .and_then(|t| t.dyn_into::<web_sys::Element>().ok());
        let rendered_width = strip.map(|strip| f64::from(strip.client_width()));
        let width = rendered_width.filter(|width| *width > 0.0).unwrap_or(WIDTH);
        let fraction = (f64::from(e.offset_x()) / width).clamp(0.0, 1.0);
        hover.set(Some(
            range.0 + (fraction * (range.1 - range.0) as f64) as i64,
        ));
    };
    view! {
        <svg class="heat" width=WIDTH height=HEIGHT viewBox="0 0 240 18" preserveAspectRatio="none" role="img" aria-label=sentence on:pointermove=on_pointer_move on:pointerleave=move |_| hover.set(None)>
            {rects}
            {move || x().map(|x| view! { <line class="cross" x1=x x2=x y1="0" y2=HEIGHT /> })}
        </svg>
    }
}

/// The legend that shows each colour with its upper limit.
#[component]
pub fn HeatLegend(#[prop(into)] measure: Signal<HeatmapMetric>) -> impl IntoView {
    move || {
        let (title, limits): (_, &[f64]) = match measure.get() {
            HeatmapMetric::P99 => ("p99, ms", &LIMITS_MS),
            HeatmapMetric::Errors => ("errors, %", &LIMITS_PERCENT),
            HeatmapMetric::Rate => ("share of its own highest rate", &[]),
        };
        let last = heat::LIMITS_MS.len();
        let boxes = (0..=last)
            .map(|level| {
                let limit = limits.get(level).map(|l| tick_label(*l, false));
                view! { <svg width="15" height="10" aria-hidden="true"><rect class=format!("h-{level} key-box") x="0.5" y="0.5" width="14" height="9" /></svg> {limit} }
            })
            .collect_view();
        view! { <span class="heat-key">{title} {boxes}</span> }
    }
}
