//! Tests a minute that takes several ticks to fold.

use super::*;

/// With their long names, each fleet's total alone uses up a tick.
const ENDPOINTS: u64 = 1_100;

fn requests(window: Option<PackedWindow>) -> u64 {
    let window = window.unwrap_or_default();
    window.series().next().map_or(0, |total| total.traffic())
}

/// Returns two fleets, of the nodes 1 and 2, right after the tick at which their second minute is due.
fn two_large_fleets(level: u32) -> (TestCluster, [FleetName; 2]) {
    let mut group = TestCluster::at_level(level);
    let fleets = ["a", "b"].map(|name| name.parse::<FleetName>().expect("a name"));
    for (node, fleet) in (1..).zip(&fleets) {
        group.apply(Command::CreateFleet {
            name: fleet.clone(),
            by: "admin".into(),
        });
        group.register(node, fleet.clone());
    }
    for minute in [START_MS, START_MS + MINUTE_MS] {
        for node in 1..=2 {
            let names = (0..ENDPOINTS).map(|number| format!("/{number:02000}"));
            let endpoints = names.map(|name| endpoint(&name, &[(200, 1)], &[5.0]));
            group.record(node, minute, endpoints.collect());
        }
    }
    group.advance(FOLD_AFTER_MS + 2 * MINUTE_MS);
    (group, fleets)
}

#[test]
fn each_request_counts_once_while_a_minute_is_folded_for_some_fleets() {
    let (mut group, fleets) = two_large_fleets(14);
    assert_eq!(group.state.last_folded_fleet.as_ref(), Some(&fleets[0]));
    group.assert_round_trip();
    for node in 1..=2 {
        group.record(node, START_MS + MINUTE_MS, one_endpoint("/late", 5));
    }
    let expected = 2 * ENDPOINTS + 5;
    let mut ticks = 0;
    while group.state.is_folding() {
        for fleet in &fleets {
            assert_eq!(requests(group.state.fleet_totals(fleet)), expected);
        }
        group.apply(Command::Tick);
        ticks += 1;
    }
    assert_eq!(ticks, 2);
    for (node, fleet) in (1..).zip(&fleets) {
        for key in [
            TieredWindowKey::for_fleet(WindowTier::FleetTotal, 0, fleet),
            TieredWindowKey::for_fleet(WindowTier::FleetHour, START_MS, fleet),
            TieredWindowKey::for_node(WindowTier::NodeHour, START_MS, fleet, id(node)),
        ] {
            assert_eq!(requests(group.state.series(&key)), expected, "{key:?}");
        }
    }
}

#[test]
fn below_level_14_a_minute_is_folded_at_once() {
    let (group, _) = two_large_fleets(13);
    assert!(!group.state.is_folding());
    let folded_until_ms = group.state.series_meta().folded_until_ms;
    assert_eq!(folded_until_ms, START_MS + 2 * MINUTE_MS);
}
