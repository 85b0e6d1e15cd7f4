use super::*;
use crate::series::tests::TestCluster;
use crate::{AccessChange, AccessCommand, Command, FleetName, HOUR_MS, MIN_STATISTICS_BYTES};

fn fleet() -> FleetName {
    FleetName::default_fleet()
}

fn endpoint(number: usize) -> CountedEndpoint {
    CountedEndpoint::new("GET", &format!("/endpoints/{number}"))
}

fn requests(requests: u64) -> UsageCounts {
    UsageCounts {
        requests,
        ..UsageCounts::default()
    }
}

/// Records today's calls, each a key's name, an endpoint's number and a count.
fn record(cluster: &mut TestCluster, calls: impl IntoIterator<Item = (String, usize, u64)>) {
    let mut batches = BTreeMap::<_, UsageBatch>::new();
    for (name, number, count) in calls {
        let batch = batches.entry(UsageSlot::of(Some(&name), Day::of(cluster.now)));
        batch
            .or_default()
            .add(Some(&name), Some(endpoint(number)), requests(count));
    }
    cluster.apply(Command::Access(Box::new(AccessCommand {
        fleet: fleet(),
        change: AccessChange::RecordDailyUsage(batches.into_iter().collect()),
        by: String::new(),
    })));
}

fn next_day(cluster: &mut TestCluster) {
    for _ in 0..24 {
        cluster.advance(HOUR_MS);
    }
}

#[test]
fn a_key_has_its_days_and_endpoints_and_an_endpoint_its_callers() {
    let mut cluster = TestCluster::bootstrapped();
    let first_day = Day::of(cluster.now);
    record(
        &mut cluster,
        [("acme".into(), 1, 5), ("globex".into(), 1, 2)],
    );
    record(&mut cluster, [("acme".into(), 1, 1)]);
    next_day(&mut cluster);
    record(&mut cluster, [("acme".into(), 2, 3)]);

    let state = crate::ClusterState::from_records(cluster.state.records()).unwrap();
    assert_eq!(state.series_bytes(), cluster.state.series_bytes());
    let today = Day::of(cluster.now);
    let activity = state.key_activity(&fleet(), "acme", today.last(30));
    assert_eq!(
        activity.days,
        [(first_day, requests(6)), (today, requests(3))].into()
    );
    assert_eq!(activity.endpoints[&endpoint(1)].last_day, first_day);
    assert_eq!(activity.endpoints[&endpoint(2)].counts, requests(3));
    assert_eq!(
        state.usage_by_key(&fleet(), today.last(1)),
        [("acme", requests(3))].into()
    );
    let callers = state.callers_of(&fleet(), &[endpoint(1)], today.last(30));
    let names = callers[&endpoint(1)].keys.keys().copied();
    assert_eq!(Vec::from_iter(names), ["acme", "globex"]);
}

#[test]
fn callers_expire_before_totals() {
    let mut cluster = TestCluster::bootstrapped();
    record(&mut cluster, [("acme".into(), 1, 5)]);
    let range = Day::of(cluster.now).last(1);
    for day in 1..=UsageKind::Callers.retention_days() {
        let activity = cluster.state.key_activity(&fleet(), "acme", range);
        assert_eq!(activity.endpoints.len(), 1, "day {day}");
        next_day(&mut cluster);
    }
    let activity = cluster.state.key_activity(&fleet(), "acme", range);
    assert_eq!((activity.days.len(), activity.endpoints.len()), (1, 0));
}

#[test]
fn with_100_000_keys_and_1_000_endpoints_the_totals_are_exact_and_a_rare_endpoint_keeps_its_callers()
 {
    const RARE_ENDPOINT: usize = 999;
    let mut cluster = TestCluster::bootstrapped();
    for round in 0..4 {
        let calls =
            (0..100_000).map(|key| (format!("customer-{key}"), (key + round) % RARE_ENDPOINT, 10));
        record(&mut cluster, calls);
    }
    record(&mut cluster, [("customer-7".into(), RARE_ENDPOINT, 1)]);

    let state = &cluster.state;
    assert!(state.series_bytes() < 10 << 20, "{}", state.series_bytes());
    let today = Day::of(cluster.now).last(1);
    let totals = state.usage_by_key(&fleet(), today);
    assert_eq!(
        (totals.len(), totals["customer-8"]),
        (100_000, requests(40))
    );
    let callers = state.callers_of(&fleet(), &Vec::from_iter((0..1_000).map(endpoint)), today);
    let mut pairs = 0;
    let mut counted = 0;
    for summary in callers.values() {
        pairs += summary.keys.len();
        counted += summary.unnamed
            + summary
                .keys
                .values()
                .map(|key| key.counts.requests)
                .sum::<u64>();
    }
    assert!(
        pairs <= usize::from(USAGE_SHARDS) * MAX_CALLER_PAIRS,
        "{pairs}"
    );
    assert_eq!(counted, 4_000_001);
    assert!(callers[&endpoint(0)].unnamed > 0);
    let rare = &callers[&endpoint(RARE_ENDPOINT)];
    assert_eq!((rare.keys.len(), rare.unnamed), (1, 0));
    let rows = state.usage_by_endpoint(&fleet(), today.last);
    let exported: u64 = rows.values().map(|counts| counts.requests).sum();
    assert_eq!(exported, 4_000_001);
}

#[test]
fn usage_gives_up_its_oldest_days_at_a_quarter_of_the_limit_and_says_since_when_it_knows() {
    let mut cluster = TestCluster::bootstrapped();
    cluster.apply(Command::SetStatisticsLimit {
        max_bytes: MIN_STATISTICS_BYTES,
        by: "admin".into(),
    });
    for _ in 0..20 {
        next_day(&mut cluster);
        record(
            &mut cluster,
            (0..1_000).map(|key| (format!("customer-{key}"), 1, 1)),
        );
    }
    cluster.apply(Command::Tick);

    let state = &cluster.state;
    assert!(state.series_bytes() <= MIN_STATISTICS_BYTES / 4);
    let today = Day::of(cluster.now);
    let known_days = |kind| today.0 + 1 - Day::of(state.usage_known_since(kind, cluster.now)).0;
    let activity = state.key_activity(&fleet(), "customer-1", today.last(400));
    assert_eq!(activity.days.len() as u64, known_days(UsageKind::Totals));
    assert_eq!(
        activity.endpoints[&endpoint(1)].counts.requests,
        known_days(UsageKind::Callers)
    );
    assert!((2..20).contains(&known_days(UsageKind::Totals)));
    assert!(known_days(UsageKind::Callers) < known_days(UsageKind::Totals));
}
