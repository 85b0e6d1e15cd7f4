//! What the node was in the last days, by its events.

use super::View;
use crate::data::past;
use crate::data::store::{Remote, Store};
use crate::pure::timeline::{self, Stretch};
use crate::pure::{clock, format, label_layout};
use crate::ui::cell;
use crate::ui::chart::at_width;
use krakend_api::{Event, EventKind, EventList};
use leptos::prelude::*;
use std::sync::Arc;

const DAYS: i64 = 14;
const DAY_MS: i64 = 86_400_000;
/// The node's own events of these days.
pub fn events(store: Store, id: String) -> RwSignal<Remote<EventList>> {
    let own = move |e: &Event| e.subject_id.as_deref() == Some(id.as_str());
    past::events(store, DAYS, Arc::new(own))
}

/// One line of 14 days with the versions that were applied.
#[component]
pub fn HistoryCell(store: Store, page: View) -> impl IntoView {
    view! {
        <section class="cell" aria-labelledby="history-title">
            <div class="cell-head"><h2 id="history-title">"History, 14 days"</h2> <span class="grow"></span> <span class="context">{move || page.events.with(|e| e.value.as_ref().map(|e| summary(store, page, e)))}</span></div>
            {at_width(move |width| cell::remote(page.events, move |events: &EventList| line(store, page, events, width)).into_any())}
        </section>
    }
}

fn stretches(store: Store, page: View, events: &EventList) -> (Vec<Stretch>, (i64, i64)) {
    let now = store.now_ms();
    let range = (now - DAYS * DAY_MS, now);
    let joined = page.time(|n| Some(n.joined_at.clone()));
    let found = page
        .id
        .with_value(|id| timeline::history(&events.events, id, joined, range));
    (found, range)
}

fn summary(store: Store, page: View, events: &EventList) -> String {
    let (line, range) = stretches(store, page, events);
    let totals = timeline::totals(&line, range);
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

fn line(store: Store, page: View, events: &EventList, w: f64) -> impl IntoView + use<> {
    let (found, range) = stretches(store, page, events);
    let zone = store.zone();
    let now = store.now_ms();
    let rects = found
        .iter()
        .map(|s| {
            let title = format!("{} from {}", s.label, zone.moment(s.at_ms, now));
            let width = ((s.to - s.from) * w).max(2.0);
            view! { <rect class=format!("state {}", s.kind) x=s.from * w y="20" width=width height="10"><title>{title}</title></rect> }
        })
        .collect_view();
    let share = |at: i64| (at - range.0) as f64 / (range.1 - range.0) as f64 * w;
    let mut applied: Vec<(f64, Vec<String>)> = page.id.with_value(|id| {
        let own = events
            .events
            .iter()
            .filter(|e| e.kind == EventKind::VersionApplied && e.subject_id.as_deref() == Some(id));
        own.filter_map(|e| {
            Some((
                share(clock::parse(&e.time)?),
                vec![format!("v{}", e.version?)],
            ))
        })
        .filter(|(x, _)| *x >= 0.0)
        .collect()
    });
    applied.reverse();
    let labels = label_layout::beside(&applied, w, None);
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
    // Where there is room for a day's name every other day.
    let every = if w < 500.0 { 4 } else { 2 };
    let days = (1..DAYS)
        .step_by(every)
        .map(|day| {
            let at = range.0 + day * DAY_MS;
            view! { <text class="axis axis-x" x=share(at) y="48">{zone.day(at, now)}</text> }
        })
        .collect_view();
    view! {
        <svg class="history" viewBox=format!("0 0 {w:.0} 52") role="img" aria-label="States of the last 14 days">
            <rect class="state unknown" x="0" y="20" width=w height="10" />
            {rects} {versions} {days}
        </svg>
    }
}
