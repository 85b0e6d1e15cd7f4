//! A line chart that is drawn at its actual pixel size, with a cross-hair that all charts share.

use crate::pure::chart::{AnnotationIcon, AnnotationKind, ChartLayout, ChartSpec};
use crate::pure::event::StatusMark;
use leptos::html::Div;
use leptos::prelude::*;
use wasm_bindgen::closure::Closure;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::ResizeObserver;

use super::icon::{IconName, IconView};
use super::mark::MarkIcon;
use super::{cell, chart_table};

const HEIGHT: f64 = 154.0;
const TALL_HEIGHT: f64 = 190.0;
/// The width of the time label below the cross-hair.
const TIME_BADGE_WIDTH: f64 = 40.0;

/// Draws `chart` as wide as its cell.
#[component]
pub fn LineChart(
    #[prop(into)] chart: Signal<ChartSpec>,
    /// The chart's description for screen readers.
    #[prop(into)]
    sentence: Signal<String>,
    hover: RwSignal<Option<i64>>,
    #[prop(optional)] tall: bool,
    /// Whether the data is still loading or failed to load. See [`cell::missing_state`].
    missing_data: Signal<cell::MissingDataState>,
) -> impl IntoView {
    let missing_data = Memo::new(move |_| missing_data.get());
    let height = if tall { TALL_HEIGHT } else { HEIGHT };
    let container = NodeRef::<Div>::new();
    let width = observe_width(container);
    let layout = Memo::new(move |_| chart.with(|c| c.layout(width.get(), height)));
    let on_pointer_move = move |event: web_sys::PointerEvent| {
        // The SVG ignores pointer events, so the offset is relative to the chart's container.
        let x = f64::from(event.offset_x());
        hover.set(layout.with_untracked(|d| d.time_at(x)));
    };
    let on_key_down = move |event: web_sys::KeyboardEvent| {
        let later = match event.key().as_str() {
            "ArrowLeft" => false,
            "ArrowRight" => true,
            "Escape" => return hover.set(None),
            _ => return,
        };
        event.prevent_default();
        let at = hover.get_untracked();
        hover.set(chart.with_untracked(|c| c.adjacent_step(at, later)));
    };
    let as_table = RwSignal::new(false);
    view! {
        <div class="chart-frame" class:tall=tall>
        <div class="chart" class:tall=tall class:away=move || as_table.get() || missing_data.with(Option::is_some) node_ref=container tabindex="0" role="group" aria-label="Chart: the left and right arrow keys move through time"
            on:pointermove=on_pointer_move on:pointerleave=move |_| hover.set(None) on:keydown=on_key_down on:blur=move |_| hover.set(None)>
            <svg role="img" aria-label=sentence width=move || layout.with(|d| d.width) height=height
                viewBox=move || layout.with(|d| format!("0 0 {:.0} {height:.0}", d.width))>
                {move || layout.with(body)}
                {move || hover.get().and_then(|at| layout.with(|d| d.x_of(at).map(|x| (at, x, d.width, d.top, d.bottom)))).map(|(at, x, width, top, bottom)| {
                    let zone = chart.with_untracked(|c| c.zone);
                    // Clamp the time label, so that it is not clipped at either end of the axis.
                    let middle = x.min(width - TIME_BADGE_WIDTH / 2.0).max(TIME_BADGE_WIDTH / 2.0);
                    let dots = chart.with_untracked(|c| layout.with(|d| c.dots(d, at)));
                    let dots = dots.into_iter().map(|(class, x, y)| view! { <circle class=format!("line dot {class}") cx=x cy=y r="3.5" /> });
                    view! {
                        <line class="cross" x1=x x2=x y1=top - 6.0 y2=bottom />
                        {dots.collect_view()}
                        <rect class="today" x=middle - TIME_BADGE_WIDTH / 2.0 y=bottom + 4.0 width=TIME_BADGE_WIDTH height="17" rx="3" />
                        <text class="today-text" x=middle y=bottom + 16.5>{zone.format_hm(at)}</text>
                    }
                })}
            </svg>
        </div>
        {move || missing_data.with(|l| l.as_ref().map(|failure| cell::placeholder(failure.as_ref())))}
        {move || as_table.get().then(|| chart.with(|c| chart_table::table(c, sentence.get())))}
        <button type="button" class="quiet-icon chart-switch" data-testid="chart-table" aria-pressed=move || as_table.get().to_string()
            aria-label="Show as a table" title="Show as a table" on:click=move |_| as_table.update(|t| *t = !*t)><IconView icon=IconName::List /></button>
        </div>
    }
}

fn body(d: &ChartLayout) -> impl IntoView + use<> {
    let (left, right, top, bottom) = (d.left, d.right, d.top, d.bottom);
    let grid = d.y_ticks.iter().map(|(y, label)| {
        let (y, label) = (*y, label.clone());
        view! {
            <line class="grid" x1=left x2=right y1=y y2=y />
            <text class="axis axis-y" x=left - 6.0 y=y + 4.0>{label}</text>
        }
    });
    let times = d.x_ticks.iter().map(|(x, label)| {
        let (x, label) = (*x, label.clone());
        view! {
            <line class="base" x1=x x2=x y1=bottom y2=bottom + 4.0 />
            <text class="axis axis-x" x=x y=bottom + 17.0>{label}</text>
        }
    });
    let hatches = d.gaps.iter().map(|(x, width)| {
        view! { <rect class="hatch" x=*x y=top width=*width height=bottom - top fill="url(#hatch)" /> }
    });
    let lines = d.series.iter().map(|s| {
        let end = s
            .end_label
            .clone()
            .map(|(label, y)| view! { <text class="axis" x=right + 6.0 y=y + 4.0>{label}</text> });
        view! {
            <path class=format!("area {}", s.class) d=s.area.clone() />
            <path class=format!("line {}", s.class) d=s.line.clone() />
            {end}
        }
    });
    let empty = d.series.iter().all(|s| s.line.is_empty()) && d.gaps.is_empty();
    let empty = empty.then(|| {
        let (x, y) = ((left + right) / 2.0, (top + bottom) / 2.0);
        view! { <text class="axis axis-x" x=x y=y>"no data yet"</text> }
    });
    let annotations = d.annotations.iter().map(|(x, annotation, icon)| {
        let class = match annotation.kind {
            AnnotationKind::Warning => "moment t-warn",
            AnnotationKind::Published | AnnotationKind::Elected => "moment t-accent",
        };
        let mark = match icon {
            AnnotationIcon::Merged => None,
            AnnotationIcon::Visible(AnnotationKind::Warning) => Some(StatusMark::Unreachable),
            AnnotationIcon::Visible(AnnotationKind::Published) => Some(StatusMark::Published),
            AnnotationIcon::Visible(AnnotationKind::Elected) => Some(StatusMark::Leader),
        };
        view! {
            <g class=class>
                <title>{annotation.title.clone()}</title>
                <line x1=*x x2=*x y1=if mark.is_some() { top + 7.0 } else { top } y2=bottom />
                {mark.map(|mark| view! { <svg x=*x - 6.0 y=top - 6.0 width="12" height="12" class="moment-mark"><MarkIcon mark /></svg> })}
            </g>
        }
    });
    let limit = d.limit.clone().map(|(y, name)| {
        view! {
            <line class="limit" x1=left x2=right y1=y y2=y />
            <text class="axis limit-name" x=left + 4.0 y=y - 4.0>{name}</text>
        }
    });
    view! {
        {hatches.collect_view()}
        {grid.collect_view()}
        <line class="base" x1=left x2=right y1=bottom y2=bottom />
        {times.collect_view()}
        {lines.collect_view()}
        {limit}
        {annotations.collect_view()}
        {empty}
    }
}

/// Defines the SVG hatch patterns for gaps in the data. It is rendered once per page.
#[component]
pub fn HatchPattern() -> impl IntoView {
    view! {
        <svg class="defs" width="0" height="0" aria-hidden="true">
            <defs>
                <pattern id="hatch" width="6" height="6" patternUnits="userSpaceOnUse" patternTransform="rotate(45)">
                    <line class="hatch-line" x1="1" x2="1" y1="0" y2="6" />
                </pattern>
                <pattern id="hatch-warn" width="6" height="6" patternUnits="userSpaceOnUse" patternTransform="rotate(45)">
                    <line class="hatch-warn-line" x1="1" x2="1" y1="0" y2="6" />
                </pattern>
            </defs>
        </svg>
    }
}

/// Calls `draw` with the container's width in pixels, for custom SVG graphics. Scaling a fixed-size SVG instead would also scale
/// its text.
pub fn with_measured_width(draw: impl Fn(f64) -> AnyView + Send + 'static) -> AnyView {
    let container = NodeRef::<Div>::new();
    let width = observe_width(container);
    view! { <div node_ref=container>{move || draw(width.get())}</div> }.into_any()
}

/// The element's width in pixels, kept up to date.
fn observe_width(container: NodeRef<Div>) -> RwSignal<f64> {
    let width = RwSignal::new(320.0);
    Effect::new(move |_| {
        let Some(element) = container.get() else {
            return;
        };
        let observed = element.clone();
        let on_resize = Closure::<dyn FnMut(JsValue, ResizeObserver)>::new(
            move |_, observer: ResizeObserver| {
                // The chart has been unmounted. Disconnect, because another chart may be reusing its element.
                let Some(previous) = width.try_get_untracked() else {
                    return observer.disconnect();
                };
                let current = f64::from(observed.client_width());
                if current > 0.0 && (current - previous).abs() >= 1.0 {
                    width.set(current);
                }
            },
        );
        if let Ok(observer) = ResizeObserver::new(on_resize.as_ref().unchecked_ref()) {
            observer.observe(&element);
        }
        // Leak the closure, because the observer calls it until it is disconnected.
        on_resize.forget();
    });
    width
}
