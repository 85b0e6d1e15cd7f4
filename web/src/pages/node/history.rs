//! The node's state history over the last days, reconstructed from its events.

use super::NodePageState;
use crate::data::event_history;
use crate::data::store::{AppStore, RemoteData};
use crate::pure::timeline::{self, TimelineSegment};
use crate::pure::{clock, format, label_layout};
use crate::ui::cell;
use crate::ui::chart::with_measured_width;
use krakend_api::{Event, EventKind, EventList};
use leptos::prelude::*;
use std::sync::Arc;

const HISTORY_DAYS: i64 = 14;
const DAY_MS: i64 = 86_400_000;
/// Loads the node's events of the last [`HISTORY_DAYS`] days.
pub fn events(store: AppStore, id: String) -> RwSignal<RemoteData<EventList>> {
    let is_about_node = move |e: &Event| e.subject_id.as_deref() == Some(id.as_str());
    event_history::events(store, HISTORY_DAYS, Arc::new(is_about_node))
}

/// Shows a 14-day timeline of the node's states and the versions that it applied.
#[component]
pub fn HistoryCell(store: AppStore, page: NodePageState) -> impl IntoView {
    view! {
        <section class="cell" aria-labelledby="history-title">
            <div class="cell-head"><h2 id="history-title">"History, 14 days"</h2> <span class="grow"></span> <span class="context">{move || page.events.with(|e| e.value.as_ref().map(|e| summary(store, page, e)))}</span></div>
            {with_measured_width(move |width| cell::remote(page.events, move |events: &EventList| render_timeline(store, page, events, width)).into_any())}
        </section>
    }
}

fn state_segments(
    store: AppStore,
    page: NodePageState,
    events: &EventList,
) -> (Vec<TimelineSegment>, (i64, i64)) {
    let now = store.now_ms();
    let range = (now - HISTORY_DAYS * DAY_MS, now);
    let joined = page.timestamp(|n| Some(n.joined_at.clone()));
    let segments = page
        .id
        .with_value(|id| timeline::node_history(&events.events, id, joined, range));
    (segments, range)
}

fn summary(store: AppStore, page: NodePageState, events: &EventList) -> String {
    let (segments, range) = state_segments(store, page, events);
    let totals = timeline::totals(&segments, range);
    let all: i64 = totals.iter().map(|t| t.1).sum();
    let parts = totals.iter().map(|(kind, ms)| match *kind {
        "active" => format!(
            "active {} %",
            format::percent(*ms as f64 / all.max(1) as f64)
        ),
        kind => format!("{kind} {}", format::duration(*ms)),
    });
    parts.collect::<Vec<_>>().join(", ")
}

fn render_timeline(
    store: AppStore,
    page: NodePageState,
    events: &EventList,
    w: f64,
) -> impl IntoView + use<> {
    let (segments, range) = state_segments(store, page, events);
    let zone = store.zone();
    let now = store.now_ms();
    let rects = segments
        .iter()
        .map(|s| {
            let title = format!("{} from {}", s.label, zone.format_datetime(s.at_ms, now));
            let width = ((s.to - s.from) * w).max(2.0);
            view! { <rect class=format!("state {}", s.kind) x=s.from * w y="20" width=width height="10"><title>{title}</title></rect> }
        })
        .collect_view();
    let to_x = |at: i64| (at - range.0) as f64 / (range.1 - range.0) as f64 * w;
    let mut applied: Vec<(f64, Vec<String>)> = page.id.with_value(|id| {
        let node_events = events
            .events
            .iter()
            .filter(|e| e.kind == EventKind::VersionApplied && e.subject_id.as_deref() == Some(id));
        node_events
            .filter_map(|e| {
                Some((
                    to_x(clock::parse(&e.time)?),
                    vec![format!("v{}", e.version?)],
                ))
            })
            .filter(|(x, _)| *x >= 0.0)
            .collect()
    });
    applied.reverse();
    let labels = label_layout::arrange(&applied, w, None);
    let versions = applied
        .iter()
        .zip(labels)
        .map(|((x, _), label)| {
            view! {
                <line class="applied-line" x1=*x x2=*x y1="10" y2="34" />
                {label.map(|l| view! { <text class="axis applied" x=l.x y="14">{l.text}</text> })}
            }
        })
        .collect_view();
    // Label every second day if there is room, otherwise every fourth.
    let label_step_days = if w < 500.0 { 4 } else { 2 };
    let days = (1..HISTORY_DAYS)
        .step_by(label_step_days)
        .map(|day| {
            let at = range.0 + day * DAY_MS;
            view! { <text class="axis axis-x" x=to_x(at) y="48">{zone.format_day(at, now)}</text> }
        })
        .collect_view();
    view! {
        <svg class="history" viewBox=format!("0 0 {w:.0} 52") role="img" aria-label="States of the last 14 days">
            <rect class="state unknown" x="0" y="20" width=w height="10" />
            {rects} {versions} {days}
        </svg>
    }
}
