//! Which names the sum of a fleet keeps.

use std::collections::BTreeMap;

use super::*;

const DAY_MS: u64 = 24 * HOUR_MS;

fn named(prefix: &str, count: u64, requests: u64) -> Vec<EndpointSample> {
    let names = (0..count).map(|at| format!("/{prefix}/{at}"));
    let status = [(200, requests)];
    names.map(|name| endpoint(&name, &status, &[5.0])).collect()
}

fn total(group: &Group) -> Packed {
    let key = SeriesKey::of_fleet(Tier::FleetTotal, 0, &FleetName::default_fleet());
    group.state.series(&key).unwrap_or_default()
}

/// Requests by endpoint as `/metrics` shows them: the total, and the minutes that are not in it yet.
fn shown(group: &Group) -> BTreeMap<String, u64> {
    let folded = group.state.series_meta().folded_until_ms;
    let open = group.state.windows_from(Tier::FleetMinute, folded);
    let all = open.fold(total(group), |sum, (_, minute)| sum.merge(&minute));
    let rows = all.series().filter(|cells| cells.kind == Kind::Endpoint);
    rows.map(|cells| {
        (
            cells.first.to_owned(),
            cells.counters().map(|it| it.1).sum(),
        )
    })
    .collect()
}

/// A sample, then a tick. No counter goes back, and none is lost.
fn go_on(group: &mut Group, ms: u64, endpoints: Vec<EndpointSample>) {
    let before = shown(group);
    let counted = |of: &BTreeMap<String, u64>| of.values().sum::<u64>();
    let sent: u64 = endpoints.iter().map(|it| it.status[0].1).sum();
    group.record(1, group.now, endpoints);
    let recorded = shown(group);
    assert_eq!(counted(&recorded), counted(&before) + sent);
    group.now += ms;
    group.apply(Command::Tick);
    let after = shown(group);
    assert_eq!(counted(&after), counted(&recorded));
    for (earlier, later) in [(&before, &recorded), (&recorded, &after)] {
        for (name, count) in later {
            let was = earlier.get(name).copied().unwrap_or(0);
            assert!(*count >= was, "{name} went from {was} to {count}");
        }
    }
}

/// One endpoint is asked every five hours.
fn idle(group: &mut Group, ms: u64) {
    // More at once would be a clock that jumped.
    for step in 0..ms / (HOUR_MS / 2) {
        if step % 10 == 0 {
            group.record(1, group.now, named("old", 1, 1));
        }
        group.now += HOUR_MS / 2;
        group.apply(Command::Tick);
    }
}

/// A fleet whose total is full of names that nobody has asked for since, but of one.
fn full(silent_ms: u64) -> Group {
    let mut group = Group::begun();
    go_on(&mut group, MINUTE_MS, named("old", 1_995, 2));
    idle(&mut group, silent_ms);
    group
}

#[test]
fn names_that_no_window_has_any_more_give_way_to_new_ones() {
    let mut group = full(30 * DAY_MS + 2 * HOUR_MS);
    assert_eq!(shown(&group).len(), 1_995);
    for _ in 0..10 {
        go_on(&mut group, MINUTE_MS, named("new", 10, 1_000));
    }
    let left = shown(&group);
    assert_eq!(left.len(), 12, "{left:?}");
    assert!(left["/old/0"] > 100 && left["/new/9"] >= 5_000);
    assert!(left[OTHER_SERIES] >= 2 * 1_994);
    group.check_bytes();
}

#[test]
fn names_that_a_window_has_keep_their_places() {
    let mut group = full(29 * DAY_MS);
    let mut looked = 0;
    for _ in 0..65 {
        let next = group.state.series_meta().folded_until_ms;
        let fleet = FleetName::default_fleet();
        looked += u64::from(group.state.lacks_place(&fleet, next, &total(&group)));
        go_on(&mut group, MINUTE_MS, named("new", 10, 1_000));
    }
    let left = shown(&group);
    assert_eq!(left.len(), 2_000);
    assert!(left.contains_key("/old/1994") && !left.contains_key("/new/9"));
    assert!(
        (1..=2).contains(&looked),
        "once an hour, not {looked} times"
    );
}

#[test]
fn where_room_is_short_a_name_is_not_old_for_a_few_hours_of_silence() {
    let mut group = Group::begun();
    group.apply(Command::SetStatisticsLimit {
        max_bytes: MIN_STATISTICS_BYTES,
        by: "manager-1".into(),
    });
    let latencies: Vec<_> = (0..200).map(|at| 1.05_f64.powi(at)).collect();
    let names = (0..1_995).map(|at| format!("/old/{at}"));
    let old = names.map(|name| endpoint(&name, &[(200, 1)], &latencies));
    go_on(&mut group, MINUTE_MS, old.collect());
    let mut ask_anew = |hours: u64, name| {
        idle(&mut group, hours * HOUR_MS);
        let hours = group.state.windows_from(Tier::FleetHour, 0);
        let is_old = |(_, hour): (_, Packed)| hour.find(Kind::Endpoint, "/old/9", "GET").is_some();
        assert!(!hours.into_iter().any(is_old), "its hour went");
        for _ in 0..5 {
            go_on(&mut group, MINUTE_MS, named(name, 10, 1));
        }
        shown(&group).contains_key("/old/9")
    };
    assert!(ask_anew(3, "new"));
    assert!(!ask_anew(36, "newer"));
}
