//! Seats over the last 30 days, by the events.

use crate::data::past;
use crate::data::store::Store;
use crate::pure::chart::{Chart, Series};
use crate::pure::seats;
use crate::pure::{clock, format};
use crate::ui::cell;
use crate::ui::chart::LineChart;
use leptos::prelude::*;
use std::sync::Arc;

const DAYS: i64 = 30;
const DAY_MS: i64 = 86_400_000;

/// The most seats that were taken, day by day, and how many there are.
#[component]
pub fn SeatsOverTime(store: Store) -> impl IntoView {
    // All are wanted: the oldest says from when on the past is known.
    let events = past::events(store, DAYS, Arc::new(|_| true));
    let license = move || {
        store
            .license
            .with(|l| l.value.as_ref().map(|l| (l.seats_used, l.max_nodes)))
    };
    let chart = Memo::new(move |_| {
        // Days do not change with each second.
        let to = store.clock_ms.get() / 60_000 * 60_000;
        let range = (to - DAYS * DAY_MS, to);
        let zone = store.zone();
        let (taken, most) = license().unwrap_or_default();
        let samples = events.with(|e| {
            let list = e.value.as_ref().map(|e| e.events.as_slice());
            seats::daily(list.unwrap_or_default(), taken, range, zone)
        });
        // A young group is shown closely.
        let first = samples.first().map_or(range.0, |s| s.from);
        Chart {
            from: first.clamp(range.0, to - 600_000),
            to,
            logarithmic: false,
            bytes: false,
            series: vec![Series {
                class: "s-seats",
                label: "".into(),
                area: true,
                steps: true,
                samples,
            }],
            moments: Vec::new(),
            zone,
            limit: Some((
                f64::from(most),
                format!("{} seats", format::integer(u64::from(most))),
            )),
        }
    });
    let since = move || {
        let first = chart.with(|c| c.series[0].samples.first().map(|s| (s.from, c.to)));
        first.map(|(first, to)| {
            if first - (to - DAYS * DAY_MS) < DAY_MS {
                "daily maximum, 30 days".to_owned()
            } else {
                let when = store.zone().moment(first, to);
                format!("daily maximum since {when}")
            }
        })
    };
    let sentence = Signal::derive(move || {
        let (taken, most) = license().unwrap_or_default();
        let now = format::of(taken.into(), most.into());
        format!("Seats in use over 30 days; now {now}.")
    });
    view! {
        <section class="cell seats-over-time" aria-labelledby="seats-over-time-title" data-testid="seats-over-time">
            <div class="cell-head"><h2 id="seats-over-time-title">"Seats in use"</h2> <span class="context" title=move || chart.with(|c| c.series[0].samples.first().map(|s| clock::utc(s.from)))>{since}</span></div>
            <LineChart chart sentence hover=store.hover lost=cell::lost(events) />
        </section>
    }
}
