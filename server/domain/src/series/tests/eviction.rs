//! What stays where room is short, and the ten seconds of the last minutes.

use super::*;

const DAYS: u64 = 5;
const DAY_MS: u64 = 24 * HOUR_MS;

fn many() -> Vec<EndpointSample> {
    let names = (0..400).map(|at| format!("/endpoint/{at}"));
    names
        .map(|name| endpoint(&name, &[(200, 1)], &[5.0, 80.0]))
        .collect()
}

fn limit(group: &mut Group, max_bytes: u64) {
    group.apply(Command::SetStatisticsLimit {
        max_bytes,
        by: "manager-1".into(),
    });
    group.pass(MINUTE_MS);
    assert!(group.state.series_bytes() <= max_bytes);
    group.check_bytes();
}

fn oldest(group: &Group, tier: Tier) -> Option<Millis> {
    let oldest = group.state.windows_from(tier, 0).next();
    oldest.map(|(key, _)| key.start_ms)
}

fn of_tier(group: &Group, tier: Tier) -> u64 {
    let windows = group.state.windows_from(tier, 0);
    windows
        .map(|(_, it)| it.len() + WINDOW_OVERHEAD_BYTES)
        .sum()
}

#[test]
fn yesterdays_minutes_go_before_any_hour_and_the_day_is_answered_from_hours() {
    let mut group = Group::begun();
    for _ in 0..DAYS * 24 {
        group.record(1, group.now, many());
        group.pass(HOUR_MS);
    }
    let all = DAYS * 24 * 400;
    let too_much = of_tier(&group, Tier::FleetMinute) / 2;
    let room = group.state.series_bytes() - too_much;
    limit(&mut group, room);
    assert!(group.state.series_meta().evicted > 0);
    assert_eq!(oldest(&group, Tier::FleetHour), Some(START));
    assert_eq!(oldest(&group, Tier::NodeHour), Some(START));
    let minutes = oldest(&group, Tier::FleetMinute).expect("some minutes");
    assert!((group.now - 14 * HOUR_MS..group.now - 10 * HOUR_MS).contains(&minutes));
    assert_eq!(group.ask(30 * DAY_MS).total.requests(), all);

    let mut asked = group.asked(DAY_MS);
    assert_eq!(asked.step_ms, MINUTE_MS);
    let refused = asked.clone().fit(&group.state, true);
    assert_eq!(refused, Err(QueryError::Step(HOUR_MS)));
    asked.fit(&group.state, false).expect("hours are left");
    assert_eq!(asked.step_ms, HOUR_MS);
    let answer = query_statistics(&group.state, &asked);
    let rows = answer.endpoints.iter().map(|row| row.merged.requests());
    assert_eq!(answer.total.requests(), rows.sum::<u64>());
    assert!(answer.total.requests() >= 23 * 400);
    let mut asked = group.asked(2 * HOUR_MS);
    asked.fit(&group.state, false).expect("minutes are left");
    assert_eq!(asked.step_ms, MINUTE_MS, "what has its minutes keeps them");
}

#[test]
fn hours_go_when_only_the_newest_minutes_are_left_and_the_total_stays() {
    let mut group = Group::begun();
    for _ in 0..DAYS * 24 {
        group.record(1, group.now, many());
        group.pass(HOUR_MS);
    }
    group.record(1, group.now, many());
    group.pass(5 * MINUTE_MS);
    let newest = group.now - 5 * MINUTE_MS;
    limit(&mut group, MIN_STATISTICS_BYTES);
    assert_eq!(oldest(&group, Tier::FleetMinute), Some(newest));
    assert_eq!(oldest(&group, Tier::NodeDetail), Some(newest));
    assert!(oldest(&group, Tier::FleetHour).is_some_and(|hour| hour > START));
    assert!(of_tier(&group, Tier::FleetTotal) > 0);
}

#[test]
fn the_last_minutes_are_answered_in_steps_of_ten_seconds() {
    let mut group = Group::begun();
    for at in 0..30 {
        group.record(1, group.now, one("/a", at));
        group.record(2, group.now + 4, one("/a", 1));
        group.now += LIVE_MS;
        group.apply(Command::Tick);
    }
    let range = (group.now - 5 * MINUTE_MS, group.now);
    let plan = |step| plan_step(range, Some(step), group.now);
    let mut asked = group.asked(HOUR_MS);
    (asked.from_ms, asked.to_ms, asked.step_ms) = plan(LIVE_MS).expect("planned");
    asked.fit(&group.state, true).expect("kept");
    let answer = query_statistics(&group.state, &asked);
    let steps = answer.steps.values().map(|it| it.merged.requests());
    assert!(steps.eq(1..=30), "{:?}", answer.steps.keys());
    assert_eq!(answer.total.requests(), 465);
    assert_eq!(answer.endpoints[0].merged.requests(), 465);
    assert_eq!(answer.series_step_ms, MINUTE_MS);
    assert_eq!(answer.endpoint_series[0].steps.len(), 5);

    assert_eq!(plan(40_000), Err(QueryError::Live));
    let long = (group.now - HOUR_MS, group.now);
    let refused = plan_step(long, Some(LIVE_MS), group.now);
    assert_eq!(refused, Err(QueryError::Live), "minutes are left of it");
    assert!(!asked.needs_leader(), "any manager knows of whole fleets");

    group.pass(13 * MINUTE_MS);
    assert_eq!(oldest(&group, Tier::FleetLive), None);
}
