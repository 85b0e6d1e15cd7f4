//! Shows a chart's data as a table, as an accessible alternative to the graphic.

use crate::pure::chart::{ChartSeries, ChartSpec};
use crate::pure::format;
use leptos::prelude::*;

/// The maximum number of rows. The newest steps are shown.
const MAX_ROWS: usize = 400;

/// Renders the chart's values with one row for each time step, newest first.
pub fn table(chart: &ChartSpec, description: String) -> AnyView {
    let has_5xx_series = chart.series.iter().any(|s| s.class == "s-5xx");
    let name = |s: &ChartSeries| match s.class {
        "s-4xx" if has_5xx_series => "4xx".to_owned(),
        _ => s.name().to_owned(),
    };
    let head = chart.series.iter();
    let head = head
        .map(|s| view! { <th class="number" scope="col">{name(s)}</th> })
        .collect_view();
    let rows = chart.rows();
    // The 10-minute range has 10-second steps, so its times need seconds.
    let in_seconds = chart.to - chart.from <= 600_000;
    let time = |at: i64| {
        if in_seconds {
            chart.zone.format_hms(at)
        } else {
            chart.zone.format_datetime(at, chart.to)
        }
    };
    let rows = rows
        .into_iter()
        .rev()
        .take(MAX_ROWS)
        .map(|(at, values)| {
            let cells = values
                .into_iter()
                .map(|v| {
                    let text =
                        v.map_or_else(|| format::NO_DATA.to_owned(), format::significant_digits);
                    view! { <td class="number">{text}</td> }
                })
                .collect_view();
            view! { <tr><th scope="row">{time(at)}</th>{cells}</tr> }
        })
        .collect_view();
    view! {
        <div class="chart-table" tabindex="0" role="region" aria-label=description>
            <table class="table dense"><thead><tr><th scope="col">"Time"</th>{head}</tr></thead><tbody>{rows}</tbody></table>
        </div>
    }
    .into_any()
}
