//! Charts of commit latency, replication lag and leadership over time.

use crate::data::store::{AppStore, RemoteData};
use crate::pure::chart::{AnnotationKind, ChartAnnotation, ChartSample, ChartSeries, ChartSpec};
use crate::pure::sort::SortExt;
use crate::pure::{clock, label_layout, scale, timeline};
use crate::ui::cell;
use crate::ui::chart::LineChart;
use krakend_api::{EventKind, EventList, ManagerRole, Measurements};
use leptos::prelude::*;

const DAY_MS: i64 = 86_400_000;
const MINUTE_MS: i64 = 60_000;
const LINE_CLASSES: [&str; 6] = ["s-p99", "s-p90", "s-p50", "s-p999", "s-p90", "s-p50"];
/// The number of characters of a manager's name that fit at the end of its line in the chart.
const MAX_LABEL_CHARS: usize = 12;

/// Charts one of the leader's measurements over the last hour: commit latency or replication lag.
#[component]
pub fn LastHourChart(
    store: AppStore,
    measured: RwSignal<RemoteData<Measurements>>,
    events: RwSignal<RemoteData<EventList>>,
    title: &'static str,
    context: &'static str,
    series: fn(AppStore, &Measurements) -> Vec<ChartSeries>,
) -> impl IntoView {
    let chart = Memo::new(move |_| {
        measured.with(|m| match &m.value {
            Some(m) => {
                let minutes = m.minutes_commit_p99_ms.len() as i64;
                let from = clock::parse(&m.minutes_from).unwrap_or_default();
                build_chart(store, events, from, minutes, series(store, m))
            }
            None => build_chart(store, events, store.now_ms(), 1, Vec::new()),
        })
    });
    let sentence = Signal::stored(format!("{title}, {context}"));
    view! {
        <section class="cell" aria-label=title>
            <div class="cell-head"><h2>{title}</h2> <span class="context">{context}</span></div>
            <LineChart chart sentence hover=store.hover missing_data=cell::missing_state(measured) />
        </section>
    }
}

fn build_chart(
    store: AppStore,
    events: RwSignal<RemoteData<EventList>>,
    from: i64,
    minutes: i64,
    series: Vec<ChartSeries>,
) -> ChartSpec {
    let elected = events.with(|events| {
        let all = events.value.iter().flat_map(|e| &e.events);
        let elected = all.filter(|e| e.kind == EventKind::LeaderElected);
        let annotations = elected.filter_map(|e| {
            Some(ChartAnnotation {
                at: clock::parse(&e.time)?,
                kind: AnnotationKind::Elected,
                title: e.message.clone(),
            })
        });
        annotations.collect()
    });
    ChartSpec {
        from,
        to: from + minutes * MINUTE_MS,
        logarithmic: false,
        bytes: false,
        series,
        annotations: elected,
        zone: store.zone(),
        limit: None,
    }
}

/// Builds a series from one value per minute.
fn minute_series(
    m: &Measurements,
    class: &'static str,
    label: String,
    values: Vec<Option<f64>>,
) -> ChartSeries {
    let from = clock::parse(&m.minutes_from).unwrap_or_default();
    let samples = (0..).zip(values).map(|(n, value)| ChartSample {
        from: from + n * MINUTE_MS,
        to: from + (n + 1) * MINUTE_MS,
        value,
    });
    ChartSeries {
        class,
        area: label.is_empty(),
        label,
        steps: false,
        samples: samples.collect(),
    }
}

/// Returns the series of the p99 commit latency.
pub fn commit_latency_series(_: AppStore, m: &Measurements) -> Vec<ChartSeries> {
    let values = m.minutes_commit_p99_ms.clone();
    vec![minute_series(m, "s-all", String::new(), values)]
}

/// Returns a series for each follower with the number of entries that it was behind the leader.
pub fn replication_lag_series(store: AppStore, m: &Measurements) -> Vec<ChartSeries> {
    let leader_id = store.managers.with(|managers| {
        let mut all = managers.value.iter().flatten();
        all.find(|m| m.role == ManagerRole::Leader)
            .map(|m| m.id.clone())
    });
    let followers = m
        .minutes_behind
        .iter()
        .filter(|b| Some(&b.id) != leader_id.as_ref());
    let lines = followers.zip(LINE_CLASSES).map(|(b, class)| {
        let skipped = b.name.chars().count().saturating_sub(MAX_LABEL_CHARS);
        let name = b.name.chars().skip(skipped).collect();
        let values = b.entries.iter().map(|n| n.map(|n| n as f64));
        minute_series(m, class, name, values.collect())
    });
    lines.collect()
}

/// Shows which manager was the leader during the last 24 hours, based on election events.
#[component]
pub fn LeadersCell(store: AppStore, events: RwSignal<RemoteData<EventList>>) -> impl IntoView {
    view! {
        <section class="cell" aria-labelledby="leaders-title">
            <div class="cell-head"><h2 id="leaders-title">"Leaders"</h2> <span class="context">"last 24 h"</span></div>
            {cell::remote(events, move |events: &EventList| leader_timeline(store, events))}
        </section>
    }
}

fn leader_timeline(store: AppStore, events: &EventList) -> AnyView {
    const LEFT: f64 = 78.0;
    const WIDTH: f64 = 360.0;
    let now = store.now_ms();
    // If the history is shorter than a day, zoom in on it.
    let first = events
        .events
        .last()
        .and_then(|e| clock::parse(&e.time))
        .unwrap_or(now - DAY_MS);
    let span = (now - first).clamp(600_000, DAY_MS);
    let range = (now - span, now);
    let terms = timeline::leaders(&events.events, range);
    if terms.is_empty() {
        return view! { <p class="calm">"No elections in the last 24 h."</p> }.into_any();
    }
    let mut names: Vec<String> = store
        .managers
        .with_untracked(|m| m.value.iter().flatten().map(|m| m.name.clone()).collect());
    names.extend(terms.iter().map(|l| l.0.clone()));
    names.order_by(Ord::cmp);
    names.dedup();
    names.truncate(7);
    let height = 26.0 * names.len() as f64 + 26.0;
    let x = |share: f64| LEFT + share * (WIDTH - LEFT);
    let rows = names.iter().enumerate().map(|(n, name)| {
        let y = 22.0 + 26.0 * n as f64;
        view! { <text class="axis" x="0" y=y + 4.0>{name.clone()}</text> <line class="grid" x1=LEFT x2=WIDTH y1=y y2=y /> }
    }).collect_view();
    // Lay out the labels of all lanes together, because a label may extend over the next leader's lane.
    let candidates: Vec<_> = terms
        .iter()
        .map(|(_, s)| (x(s.from) - 3.0, vec![s.label.clone()]))
        .collect();
    let labels = label_layout::arrange(&candidates, WIDTH, None);
    let bars = terms.iter().zip(labels).filter_map(|((name, s), label)| {
        let y = 22.0 + 26.0 * names.iter().position(|n| n == name)? as f64;
        let width = (x(s.to) - x(s.from)).max(3.0);
        let is_leader = s.to >= 1.0;
        let title = format!("{name}, {} from {}", s.label, store.zone().format_datetime(s.at_ms, now));
        Some(view! {
            <rect class=if is_leader { "led now" } else { "led" } x=x(s.from) y=y - 4.0 width=width height="8" rx="1.5"><title>{title}</title></rect>
            {label.map(|l| view! { <text class="axis" x=l.x y=y - 8.0>{l.text}</text> })}
        })
    }).collect_view();
    let label = |at: i64| scale::time_label(at, range.0, range.1, store.zone());
    let fits = |at: &i64| {
        let share = (at - range.0) as f64 / (range.1 - range.0) as f64;
        x(share) + label_layout::width(&label(*at)) / 2.0 <= WIDTH
    };
    let ticks = scale::time_ticks(range.0, range.1, 5, store.zone())
        .into_iter()
        .filter(fits)
        .map(|at| {
            let share = (at - range.0) as f64 / (range.1 - range.0) as f64;
            view! { <text class="axis axis-x" x=x(share) y=height - 6.0>{label(at)}</text> }
        })
        .collect_view();
    view! { <svg class="lanes" viewBox=format!("0 0 360 {height:.0}") role="img" aria-label="Leaders over time">{rows} {bars} {ticks}</svg> }.into_any()
}
