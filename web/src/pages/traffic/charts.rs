//! The traffic page's charts of throughput and latency.

use super::{TrafficPageState, range};
use crate::data::store::AppStore;
use crate::pure::chart::ChartSpec;
use crate::pure::series::{self, ChartInputs};
use crate::pure::{clock, format};
use crate::ui::cell;
use crate::ui::chart::LineChart;
use crate::ui::control::SegmentedControl;
use leptos::prelude::*;

fn build_chart(
    store: AppStore,
    page: TrafficPageState,
    build: fn(&ChartInputs<'_>) -> ChartSpec,
) -> ChartSpec {
    let annotations = store.chart_annotations();
    let (now_ms, range_s) = range::effective_range(store, page.custom_range.get());
    page.chart_statistics.with(|s| {
        build(&ChartInputs {
            statistics: s.as_ref(),
            live: None,
            now_ms,
            range_s,
            zone: store.zone(),
            annotations: &annotations,
        })
    })
}

/// Shows the values under the cross-hair, with their local and UTC time.
#[component]
fn ChartTooltip(
    store: AppStore,
    chart: Memo<ChartSpec>,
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
        // Place the tooltip on the side opposite the cross-hair, so that it never covers the values that it describes.
        let is_right_half = chart.with(|c| at - c.from > c.to - at);
        Some(
            view! { <div class="readout" class:left=is_right_half><p><strong>{store.zone().format_hm(at)}</strong> " " {clock::format_utc(at)}</p><ul>{rows}</ul></div> },
        )
    }
}

/// The metric that the throughput chart shows.
#[derive(Clone, Copy, PartialEq)]
enum ThroughputMetric {
    Requests,
    Bytes,
    /// Calls to the backend that the URL selects.
    Calls,
}

impl ThroughputMetric {
    fn title(self) -> &'static str {
        match self {
            Self::Requests => "Requests per second",
            Self::Bytes => "Bytes sent per second",
            Self::Calls => "Calls per second",
        }
    }

    /// Returns the names of the chart's series for this metric.
    fn series_names(self) -> &'static [&'static str] {
        match self {
            Self::Requests => &["all", "4xx", "5xx"],
            Self::Bytes => &["sent"],
            Self::Calls => &["all", "failed"],
        }
    }
}

#[component]
pub(super) fn RequestsCell(store: AppStore, page: TrafficPageState) -> impl IntoView {
    let chosen = RwSignal::new(ThroughputMetric::Requests);
    let metric = Memo::new(move |_| {
        if page.backend.with(String::is_empty) {
            chosen.get()
        } else {
            ThroughputMetric::Calls
        }
    });
    let chart = Memo::new(move |_| {
        build_chart(
            store,
            page,
            match metric.get() {
                ThroughputMetric::Requests => |input| input.by_status(),
                ThroughputMetric::Bytes => |input| input.bytes(),
                ThroughputMetric::Calls => |input| input.requests(),
            },
        )
    });
    let total = move || {
        page.chart_statistics.with(|s| {
            let s = s.as_ref()?;
            let text = if metric.get() == ThroughputMetric::Bytes {
                series::bytes_sent(s).map_or_else(|| format::NO_DATA.to_owned(), format::bytes)
            } else {
                format::integer(s.totals.requests)
            };
            Some(format!("{text} in this range"))
        })
    };
    let title = move || metric.get().title();
    let sentence = Signal::derive(move || {
        format!(
            "{} over time, {}; {}.",
            title(),
            metric.get().series_names().join(", "),
            total().unwrap_or_else(|| format::NO_DATA.to_owned())
        )
    });
    let legend = move || {
        let lines = metric.get().series_names();
        let keys = ["key s-all", "key s-4xx", "key s-5xx"];
        (lines.len() > 1).then(|| {
            let lines = keys.into_iter().zip(lines);
            lines
                .map(|(class, label)| view! { <span class="legend"><i class=class></i> {*label}</span> })
                .collect_view()
        })
    };
    let segments = move || {
        let choices = vec![
            (ThroughputMetric::Requests, "Requests"),
            (ThroughputMetric::Bytes, "Bytes"),
        ];
        (metric.get() != ThroughputMetric::Calls).then(|| view! { <SegmentedControl label="Chart shows" choices chosen choose=move |c| chosen.set(c) /> })
    };
    let tooltip = move || {
        let names = metric.get().series_names();
        let write: fn(f64) -> String = match metric.get() {
            ThroughputMetric::Requests => |v| format!("{} req/s", format::rate(v)),
            ThroughputMetric::Bytes => format::byte_rate,
            ThroughputMetric::Calls => |v| format!("{} calls/s", format::rate(v)),
        };
        view! { <ChartTooltip store chart names write /> }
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
            <LineChart chart sentence hover=store.hover tall=true missing_data=cell::missing_state(page.statistics) />
            {tooltip}
        </section>
    }
}

#[component]
pub(super) fn LatencyCell(store: AppStore, page: TrafficPageState) -> impl IntoView {
    let chart = Memo::new(move |_| build_chart(store, page, |input| input.latency()));
    let step = move || {
        page.chart_statistics.with(|s| {
            let ms = s.as_ref()?.step_ms;
            Some(format!(
                "step {}",
                format::duration(i64::try_from(ms).ok()?)
            ))
        })
    };
    let sentence = Signal::derive(move || {
        let p99 = page
            .chart_statistics
            .with(|s| s.as_ref().and_then(|s| s.latency.p99_ms));
        format!(
            "Latency percentiles over time; p99 of the range {}.",
            format::latency_text(p99)
        )
    });
    view! {
        <section class="cell with-readout" aria-labelledby="latency-title">
            <div class="cell-head"><h2 id="latency-title">"Latency, ms"</h2> <span class="context">"logarithmic"</span> <span class="grow"></span> <span class="context">{step}</span></div>
            <LineChart chart sentence hover=store.hover tall=true missing_data=cell::missing_state(page.statistics) />
            <ChartTooltip store chart names=&["p50", "p90", "p99", "p99.9"] write=|v| format::latency_text(Some(v)) />
        </section>
    }
}
