//! Tests which series a fleet's all-time total retains when it reaches the series limit.

use std::collections::BTreeMap;

use super::*;

/// The last level at which a total holds 2,000 endpoints. The rules are the same for the later, larger limit.
const SMALL_TOTAL_LEVEL: u32 = 13;

fn numbered_endpoints(prefix: &str, count: u64, requests: u64) -> Vec<EndpointSample> {
    let names = (0..count).map(|index| format!("/{prefix}/{index}"));
    let status = [(200, requests)];
    names.map(|name| endpoint(&name, &status, &[5.0])).collect()
}

fn total(group: &TestCluster) -> PackedWindow {
    let key = TieredWindowKey::for_fleet(WindowTier::FleetTotal, 0, &FleetName::default_fleet());
    group.state.series(&key).unwrap_or_default()
}

/// Requests by endpoint as `/metrics` shows them: the total, and the minutes that are not in it yet.
fn exported_counts(group: &TestCluster) -> BTreeMap<String, u64> {
    let all = group
        .state
        .fleet_totals(&FleetName::default_fleet())
        .unwrap_or_default();
    let rows = all
        .series()
        .filter(|series| series.kind == SeriesKind::Endpoint);
    rows.map(|series| {
        (
            series.first.to_owned(),
            series.counters().map(|it| it.1).sum(),
        )
    })
    .collect()
}

/// Records a sample, then ticks. Asserts that no counter decreases and no request is lost.
fn record_and_tick(group: &mut TestCluster, ms: u64, endpoints: Vec<EndpointSample>) {
    let before = exported_counts(group);
    let sum_of = |counts: &BTreeMap<String, u64>| counts.values().sum::<u64>();
    let sent: u64 = endpoints.iter().map(|it| it.status[0].1).sum();
    group.record(1, group.now, endpoints);
    let recorded = exported_counts(group);
    assert_eq!(sum_of(&recorded), sum_of(&before) + sent);
    group.now += ms;
    group.apply(Command::Tick);
    let after = exported_counts(group);
    assert_eq!(sum_of(&after), sum_of(&recorded));
    for (earlier, later) in [(&before, &recorded), (&recorded, &after)] {
        for (name, count) in later {
            let previous = earlier.get(name).copied().unwrap_or(0);
            assert!(*count >= previous, "{name} went from {previous} to {count}");
        }
    }
}

/// Advances the clock, while a single endpoint gets one request every five hours.
fn idle(group: &mut TestCluster, ms: u64) {
    // A larger step would be treated as a clock jump.
    for step in 0..ms / (HOUR_MS / 2) {
        if step % 10 == 0 {
            group.record(1, group.now, numbered_endpoints("old", 1, 1));
        }
        group.now += HOUR_MS / 2;
        group.apply(Command::Tick);
    }
}

/// A fleet whose total is nearly at the series limit. All endpoints but one have had no requests for `silent_ms`.
fn with_full_total(level: u32, endpoints: u64, silent_ms: u64) -> TestCluster {
    let mut group = TestCluster::at_level(level);
    record_and_tick(
        &mut group,
        MINUTE_MS,
        numbered_endpoints("old", endpoints, 2),
    );
    idle(&mut group, silent_ms);
    group
}

#[test]
fn names_that_no_window_has_any_more_give_way_to_new_ones() {
    assert_stale_names_give_way(SMALL_TOTAL_LEVEL, 1_995);
    assert_stale_names_give_way(SMALL_TOTAL_LEVEL + 1, 19_995);
}

fn assert_stale_names_give_way(level: u32, endpoints: u64) {
    let mut group = with_full_total(level, endpoints, 30 * DAY_MS + 2 * HOUR_MS);
    assert_eq!(exported_counts(&group).len() as u64, endpoints);
    for _ in 0..10 {
        record_and_tick(&mut group, MINUTE_MS, numbered_endpoints("new", 10, 1_000));
    }
    let remaining = exported_counts(&group);
    assert_eq!(remaining.len(), 12, "{remaining:?}");
    assert!(remaining["/old/0"] > 100 && remaining["/new/9"] >= 5_000);
    assert!(remaining[OTHER_SERIES] >= 2 * (endpoints - 1));
    group.assert_round_trip();
}

#[test]
fn series_that_are_still_in_a_window_are_not_evicted() {
    let mut group = with_full_total(SMALL_TOTAL_LEVEL, 1_995, 29 * DAY_MS);
    let mut scans = 0;
    for _ in 0..65 {
        let next = group.state.series_meta().folded_until_ms;
        let fleet = FleetName::default_fleet();
        scans += u64::from(
            group
                .state
                .is_first_overflow_in_hour(&fleet, next, &total(&group)),
        );
        record_and_tick(&mut group, MINUTE_MS, numbered_endpoints("new", 10, 1_000));
    }
    let remaining = exported_counts(&group);
    assert_eq!(remaining.len(), 2_000);
    assert!(remaining.contains_key("/old/1994") && !remaining.contains_key("/new/9"));
    assert!((1..=2).contains(&scans), "once an hour, not {scans} times");
}

#[test]
fn under_a_tight_size_limit_a_few_idle_hours_do_not_make_a_series_stale() {
    let mut group = TestCluster::at_level(SMALL_TOTAL_LEVEL);
    group.apply(Command::SetStatisticsLimit {
        max_bytes: MIN_STATISTICS_BYTES,
        by: "manager-1".into(),
    });
    let latencies: Vec<_> = (0..200).map(|index| 1.05_f64.powi(index)).collect();
    let names = (0..1_995).map(|index| format!("/old/{index}"));
    let old = names.map(|name| endpoint(&name, &[(200, 1)], &latencies));
    record_and_tick(&mut group, MINUTE_MS, old.collect());
    let mut is_retained_after = |hours: u64, name| {
        idle(&mut group, hours * HOUR_MS);
        let hours = group.state.windows_from(WindowTier::FleetHour, 0);
        let is_old = |(_, hour): (_, PackedWindow)| {
            hour.find(SeriesKind::Endpoint, "/old/9", "GET").is_some()
        };
        assert!(!hours.into_iter().any(is_old), "its hour went");
        for _ in 0..5 {
            record_and_tick(&mut group, MINUTE_MS, numbered_endpoints(name, 10, 1));
        }
        exported_counts(&group).contains_key("/old/9")
    };
    assert!(is_retained_after(3, "new"));
    assert!(!is_retained_after(36, "newer"));
}
