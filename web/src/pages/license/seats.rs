//! The chart of seat usage over the last 30 days, reconstructed from events.

use crate::data::event_history;
use crate::data::store::AppStore;
use crate::pure::chart::{ChartSeries, ChartSpec};
use crate::pure::seats;
use crate::pure::{clock, format};
use crate::ui::cell;
use crate::ui::chart::LineChart;
use leptos::prelude::*;
use std::sync::Arc;

const HISTORY_DAYS: i64 = 30;
const DAY_MS: i64 = 86_400_000;

/// Charts the daily maximum of seats in use against the licence's limit.
#[component]
pub fn SeatUsageChart(store: AppStore) -> impl IntoView {
    // Retain events of every kind, because the oldest one marks the start of the known history.
    let events = event_history::events(store, HISTORY_DAYS, Arc::new(|_| true));
    let license = move || {
        store
            .license
            .with(|l| l.value.as_ref().map(|l| (l.seats_used, l.max_nodes)))
    };
    let chart = Memo::new(move |_| {
        // Round down to the minute, so that the chart is not redrawn every second.
        let to = store.clock_ms.get() / 60_000 * 60_000;
        let range = (to - HISTORY_DAYS * DAY_MS, to);
        let zone = store.zone();
        let (used, max_seats) = license().unwrap_or_default();
        let samples = events.with(|e| {
            let list = e.value.as_ref().map(|e| e.events.as_slice());
            seats::daily_max(list.unwrap_or_default(), used, range, zone)
        });
        // If the history is shorter than the range, zoom in on it.
        let first = samples.first().map_or(range.0, |s| s.from);
        ChartSpec {
            from: first.clamp(range.0, to - 600_000),
            to,
            logarithmic: false,
            bytes: false,
            series: vec![ChartSeries {
                class: "s-seats",
                label: "".into(),
                area: true,
                steps: true,
                samples,
            }],
            annotations: Vec::new(),
            zone,
            limit: Some((
                f64::from(max_seats),
                format!("{} seats", format::integer(u64::from(max_seats))),
            )),
        }
    });
    let since = move || {
        let first = chart.with(|c| c.series[0].samples.first().map(|s| (s.from, c.to)));
        first.map(|(first, to)| {
            if first - (to - HISTORY_DAYS * DAY_MS) < DAY_MS {
                "daily maximum, 30 days".to_owned()
            } else {
                let when = store.zone().format_datetime(first, to);
                format!("daily maximum since {when}")
            }
        })
    };
    let sentence = Signal::derive(move || {
        let (used, max_seats) = license().unwrap_or_default();
        let now = format::n_of_m(used.into(), max_seats.into());
        format!("Seats in use over 30 days; now {now}.")
    });
    view! {
        <section class="cell seats-over-time" aria-labelledby="seats-over-time-title" data-testid="seats-over-time">
            <div class="cell-head"><h2 id="seats-over-time-title">"Seats in use"</h2> <span class="context" title=move || chart.with(|c| c.series[0].samples.first().map(|s| clock::format_utc(s.from)))>{since}</span></div>
            <LineChart chart sentence hover=store.hover missing_data=cell::missing_state(events) />
        </section>
    }
}
