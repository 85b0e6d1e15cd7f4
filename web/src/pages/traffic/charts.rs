//! Requests or calls, and latency, over time.

use super::{View, range};
use crate::data::store::Store;
use crate::pure::chart::Chart;
use crate::pure::series::{self, Input};
use crate::pure::{clock, format};
use crate::ui::cell;
use crate::ui::chart::LineChart;
use crate::ui::control::Segments;
use leptos::prelude::*;

fn made(store: Store, page: View, make: fn(&Input<'_>) -> Chart) -> Chart {
    let moments = store.moments();
    let (now_ms, range_s) = range::shown(store, page.named.get());
    page.charted.with(|s| {
        make(&Input {
            statistics: s.as_ref(),
            now: None,
            now_ms,
            range_s,
            zone: store.zone(),
            moments: &moments,
        })
    })
}

/// Values under the cross-hair, with their time here and in UTC.
#[component]
fn Readout(
    store: Store,
    chart: Memo<Chart>,
    names: &'static [&'static str],
    write: fn(f64) -> String,
) -> impl IntoView {
    move || {
        let at = store.hover.get()?;
        let rows = chart.with(|c| {
            c.series
                .iter()
                .zip(names)
                .map(|(s, name)| {
                    let value = s.value_at(at).map_or_else(|| format::NO_DATA.to_owned(), write);
                    view! { <li><svg width="16" height="6" aria-hidden="true"><line class=format!("line {}", s.class) x1="0" x2="16" y1="3" y2="3" /></svg> <span>{*name}</span> <b>{value}</b></li> }
                })
                .collect_view()
        });
        // Away from the cross-hair, so that it never lies over what it tells.
        let late = chart.with(|c| at - c.from > c.to - at);
        Some(
            view! { <div class="readout" class:left=late><p><strong>{store.zone().minutes(at)}</strong> " " {clock::utc(at)}</p><ul>{rows}</ul></div> },
        )
    }
}

/// What the first chart counts.
#[derive(Clone, Copy, PartialEq)]
enum Counted {
    Requests,
    Bytes,
    /// Of the backend that the address names.
    Calls,
}

impl Counted {
    fn title(self) -> &'static str {
        match self {
            Self::Requests => "Requests per second",
            Self::Bytes => "Bytes sent per second",
            Self::Calls => "Calls per second",
        }
    }

    /// What its lines are.
    fn lines(self) -> &'static [&'static str] {
        match self {
            Self::Requests => &["all", "4xx", "5xx"],
            Self::Bytes => &["sent"],
            Self::Calls => &["all", "failed"],
        }
    }
}

#[component]
pub(super) fn RequestsCell(store: Store, page: View) -> impl IntoView {
    let chosen = RwSignal::new(Counted::Requests);
    let counted = Memo::new(move |_| {
        if page.backend.with(String::is_empty) {
            chosen.get()
        } else {
            Counted::Calls
        }
    });
    let chart = Memo::new(move |_| {
        made(
            store,
            page,
            match counted.get() {
                Counted::Requests => |input| input.by_status(),
                Counted::Bytes => |input| input.bytes(),
                Counted::Calls => |input| input.requests(),
            },
        )
    });
    let total = move || {
        page.charted.with(|s| {
            let s = s.as_ref()?;
            let text = if counted.get() == Counted::Bytes {
                series::bytes_sent(s).map_or_else(|| format::NO_DATA.to_owned(), format::bytes)
            } else {
                format::integer(s.totals.requests)
            };
            Some(format!("{text} in this range"))
        })
    };
    let title = move || counted.get().title();
    let sentence = Signal::derive(move || {
        format!(
            "{} over time, {}; {}.",
            title(),
            counted.get().lines().join(", "),
            total().unwrap_or_else(|| format::NO_DATA.to_owned())
        )
    });
    let legend = move || {
        let lines = counted.get().lines();
        let keys = ["key s-all", "key s-4xx", "key s-5xx"];
        (lines.len() > 1).then(|| {
            let lines = keys.into_iter().zip(lines);
            lines
                .map(|(class, word)| view! { <span class="legend"><i class=class></i> {*word}</span> })
                .collect_view()
        })
    };
    let segments = move || {
        let choices = vec![(Counted::Requests, "Requests"), (Counted::Bytes, "Bytes")];
        (counted.get() != Counted::Calls).then(|| view! { <Segments label="Chart shows" choices chosen choose=move |c| chosen.set(c) /> })
    };
    let readout = move || {
        let names = counted.get().lines();
        let write: fn(f64) -> String = match counted.get() {
            Counted::Requests => |v| format!("{} req/s", format::rate(v)),
            Counted::Bytes => format::byte_rate,
            Counted::Calls => |v| format!("{} calls/s", format::rate(v)),
        };
        view! { <Readout store chart names write /> }
    };
    view! {
        <section class="cell with-readout" aria-labelledby="requests-title">
            <div class="cell-head">
                <h2 id="requests-title">{title}</h2>
                <span class="context">{total}</span>
                <span class="grow"></span>
                {legend}
                {segments}
            </div>
            <LineChart chart sentence hover=store.hover tall=true lost=cell::lost(page.statistics) />
            {readout}
        </section>
    }
}

#[component]
pub(super) fn LatencyCell(store: Store, page: View) -> impl IntoView {
    let chart = Memo::new(move |_| made(store, page, |input| input.latency()));
    let step = move || {
        page.charted.with(|s| {
            let ms = s.as_ref()?.step_ms;
            Some(format!(
                "step {}",
                format::duration(i64::try_from(ms).ok()?)
            ))
        })
    };
    let sentence = Signal::derive(move || {
        let p99 = page
            .charted
            .with(|s| s.as_ref().and_then(|s| s.latency.p99_ms));
        format!(
            "Latency percentiles over time; p99 of the range {}.",
            format::latency_text(p99)
        )
    });
    view! {
        <section class="cell with-readout" aria-labelledby="latency-title">
            <div class="cell-head"><h2 id="latency-title">"Latency, ms"</h2> <span class="context">"logarithmic"</span> <span class="grow"></span> <span class="context">{step}</span></div>
            <LineChart chart sentence hover=store.hover tall=true lost=cell::lost(page.statistics) />
            <Readout store chart names=&["p50", "p90", "p99", "p99.9"] write=|v| format::latency_text(Some(v)) />
        </section>
    }
}
