//! Commits, lag and leaders over time, as the managers measured them.

use crate::data::store::{Remote, Store};
use crate::pure::chart::{Chart, Moment, MomentKind, Sample, Series};
use crate::pure::order::Ordered;
use crate::pure::{clock, label_layout, scale, timeline};
use crate::ui::cell;
use crate::ui::chart::LineChart;
use krakend_api::{EventKind, EventList, ManagerRole, Measurements};
use leptos::prelude::*;

const DAY_MS: i64 = 86_400_000;
const MINUTE_MS: i64 = 60_000;
const LINES: [&str; 6] = ["s-p99", "s-p90", "s-p50", "s-p999", "s-p90", "s-p50"];
/// Letters of a manager's name that have room at the end of its line.
const SHORT: usize = 12;

/// What the leader measured in the last hour: commits, or who was behind.
#[component]
pub fn HourCell(
    store: Store,
    measured: RwSignal<Remote<Measurements>>,
    events: RwSignal<Remote<EventList>>,
    title: &'static str,
    context: &'static str,
    series: fn(Store, &Measurements) -> Vec<Series>,
) -> impl IntoView {
    let chart = Memo::new(move |_| {
        measured.with(|m| match &m.value {
            Some(m) => {
                let minutes = m.minutes_commit_p99_ms.len() as i64;
                let from = clock::parse(&m.minutes_from).unwrap_or_default();
                frame(store, events, (from, minutes), series(store, m))
            }
            None => frame(store, events, (store.now_ms(), 1), Vec::new()),
        })
    });
    let sentence = Signal::stored(format!("{title}, {context}"));
    view! {
        <section class="cell" aria-label=title>
            <div class="cell-head"><h2>{title}</h2> <span class="context">{context}</span></div>
            <LineChart chart sentence hover=store.hover lost=cell::lost(measured) />
        </section>
    }
}

fn frame(
    store: Store,
    events: RwSignal<Remote<EventList>>,
    (from, minutes): (i64, i64),
    series: Vec<Series>,
) -> Chart {
    let elected = events.with(|events| {
        let all = events.value.iter().flat_map(|e| &e.events);
        let elected = all.filter(|e| e.kind == EventKind::LeaderElected);
        let moment = elected.filter_map(|e| {
            Some(Moment {
                at: clock::parse(&e.time)?,
                kind: MomentKind::Elected,
                title: e.message.clone(),
            })
        });
        moment.collect()
    });
    Chart {
        from,
        to: from + minutes * MINUTE_MS,
        logarithmic: false,
        bytes: false,
        series,
        moments: elected,
        zone: store.zone(),
        limit: None,
    }
}

/// One value a minute.
fn line(m: &Measurements, class: &'static str, label: String, values: Vec<Option<f64>>) -> Series {
    let from = clock::parse(&m.minutes_from).unwrap_or_default();
    let samples = (0..).zip(values).map(|(n, value)| Sample {
        from: from + n * MINUTE_MS,
        to: from + (n + 1) * MINUTE_MS,
        value,
    });
    Series {
        class,
        area: label.is_empty(),
        label,
        steps: false,
        samples: samples.collect(),
    }
}

/// How long writes took.
pub fn commits(_: Store, m: &Measurements) -> Vec<Series> {
    let values = m.minutes_commit_p99_ms.clone();
    vec![line(m, "s-all", String::new(), values)]
}

/// How far each follower was behind.
pub fn behind(store: Store, m: &Measurements) -> Vec<Series> {
    let leads = store.managers.with(|managers| {
        let mut all = managers.value.iter().flatten();
        all.find(|m| m.role == ManagerRole::Leader)
            .map(|m| m.id.clone())
    });
    let follow = m
        .minutes_behind
        .iter()
        .filter(|b| Some(&b.id) != leads.as_ref());
    let lines = follow.zip(LINES).map(|(b, class)| {
        let before = b.name.chars().count().saturating_sub(SHORT);
        let name = b.name.chars().skip(before).collect();
        let values = b.entries.iter().map(|n| n.map(|n| n as f64));
        line(m, class, name, values.collect())
    });
    lines.collect()
}

/// Who led in the last day, by the events.
#[component]
pub fn LeadersCell(store: Store, events: RwSignal<Remote<EventList>>) -> impl IntoView {
    view! {
        <section class="cell" aria-labelledby="leaders-title">
            <div class="cell-head"><h2 id="leaders-title">"Leaders"</h2> <span class="context">"last 24 h"</span></div>
            {cell::remote(events, move |events: &EventList| lanes(store, events))}
        </section>
    }
}

fn lanes(store: Store, events: &EventList) -> AnyView {
    const LEFT: f64 = 78.0;
    const WIDTH: f64 = 360.0;
    let now = store.now_ms();
    // A young group is shown closely.
    let first = events
        .events
        .last()
        .and_then(|e| clock::parse(&e.time))
        .unwrap_or(now - DAY_MS);
    let span = (now - first).clamp(600_000, DAY_MS);
    let range = (now - span, now);
    let led = timeline::leaders(&events.events, range);
    if led.is_empty() {
        return view! { <p class="calm">"No elections in the last 24 h."</p> }.into_any();
    }
    let mut names: Vec<String> = store
        .managers
        .with_untracked(|m| m.value.iter().flatten().map(|m| m.name.clone()).collect());
    names.extend(led.iter().map(|l| l.0.clone()));
    names.order_by(Ord::cmp);
    names.dedup();
    names.truncate(7);
    let height = 26.0 * names.len() as f64 + 26.0;
    let x = |share: f64| LEFT + share * (WIDTH - LEFT);
    let rows = names.iter().enumerate().map(|(n, name)| {
        let y = 22.0 + 26.0 * n as f64;
        view! { <text class="axis" x="0" y=y + 4.0>{name.clone()}</text> <line class="grid" x1=LEFT x2=WIDTH y1=y y2=y /> }
    }).collect_view();
    // Over all lanes at once: a text may hang over the lane of the one that led next.
    let begun: Vec<_> = led
        .iter()
        .map(|(_, s)| (x(s.from) - 3.0, vec![s.label.clone()]))
        .collect();
    let labels = label_layout::beside(&begun, WIDTH, None);
    let bars = led.iter().zip(labels).filter_map(|((name, s), label)| {
        let y = 22.0 + 26.0 * names.iter().position(|n| n == name)? as f64;
        let width = (x(s.to) - x(s.from)).max(3.0);
        let leads = s.to >= 1.0;
        let title = format!("{name}, {} from {}", s.label, store.zone().moment(s.at_ms, now));
        Some(view! {
            <rect class=if leads { "led now" } else { "led" } x=x(s.from) y=y - 4.0 width=width height="8" rx="1.5"><title>{title}</title></rect>
            {label.map(|l| view! { <text class="axis" x=l.x y=y - 8.0>{l.text}</text> })}
        })
    }).collect_view();
    let label = |at: i64| scale::time_label(at, range.0, range.1, store.zone());
    let whole = |at: &i64| {
        let share = (at - range.0) as f64 / (range.1 - range.0) as f64;
        x(share) + label_layout::width(&label(*at)) / 2.0 <= WIDTH
    };
    let ticks = scale::time_ticks(range.0, range.1, 5, store.zone())
        .into_iter()
        .filter(whole)
        .map(|at| {
            let share = (at - range.0) as f64 / (range.1 - range.0) as f64;
            view! { <text class="axis axis-x" x=x(share) y=height - 6.0>{label(at)}</text> }
        })
        .collect_view();
    view! { <svg class="lanes" viewBox=format!("0 0 360 {height:.0}") role="img" aria-label="Leaders over time">{rows} {bars} {ticks}</svg> }.into_any()
}
