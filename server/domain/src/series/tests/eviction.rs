//! Tests of eviction at the size limit, and of the ten-second windows of the last minutes.

use super::*;

const DAYS: u64 = 5;

fn many_endpoints() -> Vec<EndpointSample> {
    let names = (0..400).map(|index| format!("/endpoint/{index}"));
    names
        .map(|name| endpoint(&name, &[(200, 1)], &[5.0, 80.0]))
        .collect()
}

fn set_limit(group: &mut TestCluster, max_bytes: u64) {
    group.apply(Command::SetStatisticsLimit {
        max_bytes,
        by: "manager-1".into(),
    });
    group.advance(MINUTE_MS);
    assert!(group.state.series_bytes() <= max_bytes);
    group.assert_round_trip();
}

fn oldest(group: &TestCluster, tier: WindowTier) -> Option<Millis> {
    let oldest = group.state.windows_from(tier, 0).next();
    oldest.map(|(key, _)| key.start_ms)
}

fn tier_bytes(group: &TestCluster, tier: WindowTier) -> u64 {
    let windows = group.state.windows_from(tier, 0);
    windows
        .map(|(_, it)| it.len() + WINDOW_OVERHEAD_BYTES)
        .sum()
}

#[test]
fn yesterdays_minutes_go_before_any_hour_and_the_day_is_answered_from_hours() {
    let mut group = TestCluster::at_level(12);
    for _ in 0..DAYS * 24 {
        group.record(1, group.now, many_endpoints());
        group.advance(HOUR_MS);
    }
    let all = DAYS * 24 * 400;
    let excess = tier_bytes(&group, WindowTier::FleetMinute) / 2;
    let max_bytes = group.state.series_bytes() - excess;
    set_limit(&mut group, max_bytes);
    assert!(group.state.series_meta().evicted > 0);
    assert_eq!(oldest(&group, WindowTier::FleetHour), Some(START_MS));
    assert_eq!(oldest(&group, WindowTier::NodeHour), Some(START_MS));
    let minutes = oldest(&group, WindowTier::FleetMinute).expect("some minutes");
    assert!((group.now - 14 * HOUR_MS..group.now - 10 * HOUR_MS).contains(&minutes));
    assert_eq!(group.run_query(30 * DAY_MS).total.requests(), all);

    let mut query = group.query(DAY_MS);
    assert_eq!(query.step_ms, MINUTE_MS);
    let error = query.clone().fit_to_retention(&group.state, true);
    assert_eq!(error, Err(QueryError::Step(HOUR_MS)));
    query
        .fit_to_retention(&group.state, false)
        .expect("hours are left");
    assert_eq!(query.step_ms, HOUR_MS);
    let result = query_statistics(&group.state, &query);
    let rows = result.endpoints.iter().map(|row| row.merged.requests());
    assert_eq!(result.total.requests(), rows.sum::<u64>());
    assert!(result.total.requests() >= 23 * 400);
    let mut query = group.query(2 * HOUR_MS);
    query
        .fit_to_retention(&group.state, false)
        .expect("minutes are left");
    assert_eq!(query.step_ms, MINUTE_MS, "what has its minutes keeps them");
}

#[test]
fn hours_go_when_only_the_newest_minutes_are_left_and_the_total_stays() {
    let mut group = TestCluster::at_level(12);
    for _ in 0..DAYS * 24 {
        group.record(1, group.now, many_endpoints());
        group.advance(HOUR_MS);
    }
    group.record(1, group.now, many_endpoints());
    group.advance(5 * MINUTE_MS);
    let newest = group.now - 5 * MINUTE_MS;
    set_limit(&mut group, MIN_STATISTICS_BYTES);
    assert_eq!(oldest(&group, WindowTier::FleetMinute), Some(newest));
    assert_eq!(oldest(&group, WindowTier::NodeDetail), Some(newest));
    assert!(oldest(&group, WindowTier::FleetHour).is_some_and(|hour| hour > START_MS));
    assert!(tier_bytes(&group, WindowTier::FleetTotal) > 0);
}

#[test]
fn old_history_goes_first_and_what_rollouts_and_alarms_read_goes_last() {
    let mut group = TestCluster::bootstrapped();
    for _ in 0..9 * 24 * 2 {
        group.record(1, group.now, one_endpoint("/a", 1));
        group.now += 30 * MINUTE_MS;
        group.apply(Command::Tick);
    }
    // Evict one window at a time, and note how far back hours and minutes reach whenever the other tier takes over.
    let age_h = |group: &TestCluster, tier| {
        oldest(group, tier).map_or(0, |start_ms| (group.now - start_ms) / HOUR_MS)
    };
    let mut reaches = Vec::new();
    while group.state.series_count() > 1 {
        group.state.series_meta.max_bytes = group.state.series_bytes() - 1;
        assert!(group.state.has_windows_to_evict());
        group.apply(Command::Tick);
        reaches.push((
            age_h(&group, WindowTier::FleetHour),
            age_h(&group, WindowTier::FleetMinute),
        ));
    }
    for reach in [(7 * 24, 24), (7 * 24, 2), (25, 2), (25, 0)] {
        assert!(reaches.contains(&reach), "{reach:?} is not in {reaches:?}");
    }
    assert!(tier_bytes(&group, WindowTier::FleetTotal) > 0);
}

#[test]
fn the_last_minutes_are_answered_in_steps_of_ten_seconds() {
    let mut group = TestCluster::bootstrapped();
    for index in 0..30 {
        group.record(1, group.now, one_endpoint("/a", index));
        group.record(2, group.now + 4, one_endpoint("/a", 1));
        group.now += LIVE_WINDOW_MS;
        group.apply(Command::Tick);
    }
    let range = (group.now - 5 * MINUTE_MS, group.now);
    let plan = |step| plan_step(range, Some(step), group.now);
    let mut query = group.query(HOUR_MS);
    (query.from_ms, query.to_ms, query.step_ms) = plan(LIVE_WINDOW_MS).expect("planned");
    query.fit_to_retention(&group.state, true).expect("kept");
    let result = query_statistics(&group.state, &query);
    let steps = result.steps.values().map(|it| it.merged.requests());
    assert!(steps.eq(1..=30), "{:?}", result.steps.keys());
    assert_eq!(result.total.requests(), 465);
    assert_eq!(result.endpoints[0].merged.requests(), 465);
    assert_eq!(result.series_step_ms, MINUTE_MS);
    assert_eq!(result.endpoint_series[0].steps.len(), 5);

    assert_eq!(plan(40_000), Err(QueryError::Live));
    let long = (group.now - HOUR_MS, group.now);
    let error = plan_step(long, Some(LIVE_WINDOW_MS), group.now);
    assert_eq!(error, Err(QueryError::Live), "minutes are left of it");
    assert!(!query.needs_leader(), "any manager knows of whole fleets");

    group.advance(13 * MINUTE_MS);
    assert_eq!(oldest(&group, WindowTier::FleetLive), None);
}
