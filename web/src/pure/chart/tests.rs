//! Tests for chart layout and sparklines.

use super::*;

#[test]
fn the_table_has_every_step_of_every_series_once() {
    let sample = |from, value| ChartSample {
        from,
        to: from + 10,
        value,
    };
    let series = |class, label: &'static str, samples| ChartSeries {
        class,
        label: label.into(),
        area: false,
        steps: false,
        samples,
    };
    let chart = ChartSpec {
        from: 10,
        to: 40,
        logarithmic: false,
        bytes: false,
        series: vec![
            series(
                "s-all",
                "",
                vec![
                    sample(0, Some(9.0)),
                    sample(10, Some(1.0)),
                    sample(20, None),
                ],
            ),
            series(
                "s-p99",
                "p99",
                vec![sample(10, Some(5.0)), sample(30, Some(7.0))],
            ),
        ],
        annotations: Vec::new(),
        zone: TimeZone::Utc,
        limit: None,
    };
    let rows = chart.rows();
    assert_eq!(
        rows,
        [
            (10, vec![Some(1.0), Some(5.0)]),
            (20, vec![None, None]),
            (30, vec![None, Some(7.0)]),
        ]
    );
    assert_eq!(chart.series[0].name(), "all");
    assert_eq!(chart.series[1].name(), "p99");
    // An arrow key moves by one step, regardless of its length, and stops at both ends.
    let cases = [
        (None, false),
        (Some(30), false),
        (Some(25), false),
        (Some(10), false),
    ];
    assert_eq!(
        cases.map(|(at, later)| chart.adjacent_step(at, later)),
        [30, 20, 10, 10].map(Some)
    );
    let cases = [None, Some(10), Some(25), Some(30)];
    assert_eq!(
        cases.map(|at| chart.adjacent_step(at, true)),
        [30, 20, 30, 30].map(Some)
    );
}

const MINUTE: i64 = 60_000;

fn samples(values: &[Option<f64>]) -> Vec<ChartSample> {
    (0i64..)
        .zip(values)
        .map(|(i, value)| ChartSample {
            from: i * MINUTE,
            to: (i + 1) * MINUTE,
            value: *value,
        })
        .collect()
}

fn chart(values: &[Option<f64>]) -> ChartSpec {
    ChartSpec {
        from: 0,
        to: i64::try_from(values.len()).expect("short") * MINUTE,
        logarithmic: false,
        bytes: false,
        series: vec![ChartSeries {
            class: "s",
            label: "".into(),
            area: true,
            steps: false,
            samples: samples(values),
        }],
        annotations: Vec::new(),
        zone: TimeZone::Utc,
        limit: None,
    }
}

#[test]
fn one_window_is_a_flat_stretch_not_a_dot() {
    let layout = chart(&[Some(4.0)]).layout(300.0, 150.0);
    assert_eq!(layout.series[0].line.matches('L').count(), 2);
    assert!(layout.gaps.is_empty());
}

#[test]
fn a_gap_breaks_the_line_and_is_hatched() {
    let layout = chart(&[Some(4.0), Some(5.0), None, Some(4.0)]).layout(300.0, 150.0);
    assert_eq!(layout.series[0].line.matches('M').count(), 2);
    assert_eq!(layout.gaps.len(), 1);
    let (_, width) = layout.gaps[0];
    assert!((width - (layout.right - layout.left) / 4.0).abs() < 0.5);
}

#[test]
fn the_time_after_the_last_window_is_hatched_and_the_time_before_the_first_is_not() {
    let mut late = chart(&[Some(1.0), Some(1.0)]);
    late.from = -2 * MINUTE;
    late.to = 4 * MINUTE;
    let layout = late.layout(300.0, 150.0);
    assert_eq!(layout.gaps.len(), 1);
    assert!(layout.gaps[0].0 > (layout.left + layout.right) / 2.0);
}

#[test]
fn no_data_draws_axes_and_nothing_else() {
    let layout = chart(&[]).layout(300.0, 150.0);
    assert!(layout.series[0].line.is_empty());
    assert!(layout.y_ticks.len() >= 2);
}

#[test]
fn labels_at_the_ends_do_not_overlap() {
    let mut many = chart(&[Some(10.0)]);
    many.logarithmic = true;
    many.series = ["p99.9", "p99", "p90", "p50"]
        .into_iter()
        .map(|label| ChartSeries {
            class: "s",
            label: label.into(),
            area: false,
            steps: false,
            samples: samples(&[Some(10.0)]),
        })
        .collect();
    let mut heights: Vec<f64> = many
        .layout(300.0, 150.0)
        .series
        .iter()
        .filter_map(|s| s.end_label.as_ref().map(|e| e.1))
        .collect();
    heights.sort_by(f64::total_cmp);
    assert!(
        heights.windows(2).all(|w| w[1] - w[0] >= 12.9),
        "{heights:?}"
    );
}

#[test]
fn failed_requests_have_an_axis_of_their_own_below_all() {
    let mut all = chart(&[Some(4_800.0), Some(4_900.0)]);
    let few = |class| ChartSeries {
        class,
        area: false,
        samples: samples(&[Some(30.0), Some(90.0)]),
        ..all.series[0].clone()
    };
    let (clients, servers) = (few("s-4xx"), few("s-5xx"));
    all.series.extend([clients, servers]);
    let drawn = all.layout(500.0, 190.0);
    let heights = |line: &str| -> Vec<f64> {
        let points = line[1..].split('L');
        let y = points.filter_map(|p| p.split(' ').next_back());
        y.map(|y| y.parse().expect("a pixel")).collect()
    };
    let lowest = heights(&drawn.series[0].line)
        .into_iter()
        .fold(0.0, f64::max);
    let failed = heights(&drawn.series[1].line);
    assert!(
        failed.iter().all(|y| *y > lowest && *y < drawn.bottom),
        "{failed:?}"
    );
    assert!(
        failed[0] - failed[failed.len() - 1] > 20.0,
        "30 and 90 differ: {failed:?}"
    );
    let labels: Vec<&str> = drawn.y_ticks.iter().map(|t| t.1.as_str()).collect();
    assert!(
        labels.contains(&"6k") && labels.contains(&"120"),
        "{labels:?}"
    );
}

#[test]
fn pixels_and_times_convert_both_ways() {
    let layout = chart(&[Some(1.0), Some(1.0)]).layout(300.0, 150.0);
    let x = layout.x_of(MINUTE).expect("inside");
    let t = layout.time_at(x).expect("inside");
    assert!((t - MINUTE).abs() < 1000);
    assert_eq!(layout.time_at(0.0), None);
    assert_eq!(layout.x_of(-1), None);
}

#[test]
fn a_sparkline_keeps_gaps_and_a_steady_rate_looks_flat() {
    let path = sparkline(&[Some(10.0), None, Some(10.0), Some(10.1)], 90.0, 16.0);
    assert_eq!(path.matches('M').count(), 2);
    assert!(sparkline(&[], 90.0, 16.0).is_empty());
    assert!(!sparkline(&[Some(0.0), Some(0.0)], 90.0, 16.0).contains("NaN"));
}

#[test]
fn a_dot_lies_on_its_line() {
    let chart = chart(&[Some(1.0), None, Some(3.0)]);
    let layout = chart.layout(600.0, 154.0);
    let dots = chart.dots(&layout, 2 * MINUTE + 1);
    let point = format!("L{:.1} {:.1}", dots[0].1, dots[0].2);
    assert!(layout.series[0].line.contains(&point), "{point}");
    assert!(chart.dots(&layout, MINUTE + 1).is_empty());
}

#[test]
fn a_sparkline_ends_where_its_node_fell_silent() {
    let rate = Some(10.0);
    assert_eq!(
        trailing_gap_start(&[rate, None, rate, None, None]),
        Some(0.75)
    );
    assert_eq!(trailing_gap_start(&[None, rate]), None);
    assert_eq!(trailing_gap_start(&[None, None]), None);
}

fn annotation(at: i64, kind: AnnotationKind, title: &str) -> ChartAnnotation {
    ChartAnnotation {
        at,
        kind,
        title: title.to_owned(),
    }
}

#[test]
fn marks_that_would_lie_over_each_other_become_one_with_all_their_titles() {
    let mut chart = chart(&[Some(1.0); 60]);
    // The annotations are newest first, like the events that they come from.
    chart.annotations = vec![
        annotation(31 * MINUTE, AnnotationKind::Published, "v42"),
        annotation(30 * MINUTE, AnnotationKind::Warning, "gw-par-3"),
        annotation(5 * MINUTE, AnnotationKind::Published, "v41"),
        annotation(-MINUTE, AnnotationKind::Published, "v40"),
    ];
    for width in [180.0, 390.0, 900.0] {
        let drawn = chart.layout(width, 154.0).annotations;
        assert_eq!(drawn.len(), 3, "a line for each inside");
        let with_icon: Vec<_> = drawn
            .iter()
            .filter(|m| m.2 != AnnotationIcon::Merged)
            .collect();
        for pair in with_icon.windows(2) {
            assert!(pair[1].0 - pair[0].0 >= 12.0, "{width}: {pair:?}");
        }
        let all: Vec<&str> = with_icon.iter().map(|m| m.1.title.as_str()).collect();
        let text = all.join(" ");
        assert!(["v41", "v42", "gw-par-3"].iter().all(|t| text.contains(t)));
    }
    let narrow = chart.layout(390.0, 154.0).annotations;
    let last = narrow.last().expect("three");
    let warning = AnnotationIcon::Visible(AnnotationKind::Warning);
    assert_eq!(last.2, warning, "trouble is not hidden");
    assert_eq!(
        last.1.kind,
        AnnotationKind::Published,
        "its line is its own"
    );
    assert_eq!(last.1.title, "gw-par-3; v42");
}

#[test]
fn times_below_a_chart_never_lie_over_each_other() {
    const HOUR: i64 = 60 * MINUTE;
    for span in [
        HOUR / 6,
        HOUR,
        6 * HOUR,
        24 * HOUR,
        72 * HOUR,
        168 * HOUR,
        720 * HOUR,
    ] {
        for width in [200.0, 300.0, 390.0, 560.0, 1200.0] {
            let mut chart = chart(&[]);
            chart.from = 1_795_000_123_000;
            chart.to = chart.from + span;
            let layout = chart.layout(width, 154.0);
            assert!(!layout.x_ticks.is_empty(), "{span} {width}");
            for pair in layout.x_ticks.windows(2) {
                let half = |label: &str| label_layout::width(label) / 2.0;
                let between = pair[1].0 - half(&pair[1].1) - pair[0].0 - half(&pair[0].1);
                assert!(between >= 4.0, "{span} {width}: {pair:?}");
            }
            let last = layout.x_ticks.last().expect("not empty");
            assert!(
                last.0 + label_layout::width(&last.1) / 2.0 <= width + 4.0,
                "{span} {width}"
            );
        }
    }
}

#[test]
fn a_limit_is_drawn_where_the_axis_reaches_it() {
    let mut near = chart(&[Some(9.0), Some(12.0)]);
    near.limit = Some((15.0, "15 seats".to_owned()));
    let layout = near.layout(600.0, 154.0);
    let (y, _) = layout.limit.expect("12 of 15 is near");
    assert!(y >= layout.top && y < layout.bottom, "{y}");
    near.limit = Some((1000.0, "1,000 seats".to_owned()));
    assert_eq!(
        near.layout(600.0, 154.0).limit,
        None,
        "12 of 1,000 would be flat"
    );
}

#[test]
fn a_count_is_drawn_as_steps() {
    let mut chart = chart(&[Some(1.0), Some(3.0)]);
    chart.series[0].steps = true;
    let line = &chart.layout(600.0, 154.0).series[0].line;
    let points: Vec<Vec<&str>> = line[1..]
        .split('L')
        .map(|p| p.split(' ').collect())
        .collect();
    for pair in points.windows(2) {
        assert!(
            pair[0][0] == pair[1][0] || pair[0][1] == pair[1][1],
            "{line}"
        );
    }
}
