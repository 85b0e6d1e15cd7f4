//! Tests of metrics aggregation across managers and failovers.

use super::*;
use krakend_storage::DurationHistogram;

/// The metric sources of one simulated manager.
struct FakeManager {
    id: Uuid,
    start: Instant,
    commits: DurationHistogram,
    syncs: DurationHistogram,
    packets: RejectedPackets,
    last_index: u64,
    alarms: Vec<ManagerAlarm>,
}

impl FakeManager {
    fn new(id: u128, start: Instant) -> Self {
        Self {
            id: Uuid::from_u128(id),
            start,
            commits: DurationHistogram::default(),
            syncs: DurationHistogram::default(),
            packets: RejectedPackets::default(),
            last_index: 0,
            alarms: Vec::new(),
        }
    }

    fn read(&self, second: u64) -> LocalMetrics {
        LocalMetrics {
            at: self.start + Duration::from_secs(second),
            now_ms: second * 1_000,
            me: self.id,
            syncs: self.syncs.snapshot(),
            commits: self.commits.snapshot(),
            packets: self.packets,
            last_index: self.last_index,
            lag_entries: BTreeMap::from([(self.id, 0), (Uuid::from_u128(2), second)]),
            alarms: self.alarms.clone(),
        }
    }
}

fn member_lag(id: u128) -> ReplicationLag {
    ReplicationLag {
        id: Uuid::from_u128(id),
        heartbeat_age: Some(Duration::from_millis(70)),
        lag: Some(Duration::from_millis(190)),
    }
}

#[test]
fn each_minute_has_its_own_commits_and_the_newest_ten_are_summed() {
    let start = Instant::now();
    let mut manager = FakeManager::new(1, start);
    let mut aggregator = MetricsAggregator::new(start);
    aggregator.leader_view(&manager.read(0), &[member_lag(1)]);
    let mut metrics = GroupMetrics::default();
    for second in (10..=90 * 60).step_by(10) {
        let slow = second / 60 == 70;
        let duration_ms = if slow { 60 } else { 2 };
        manager.commits.record(Duration::from_millis(duration_ms));
        manager.last_index += 20;
        metrics = aggregator.leader_view(&manager.read(second), &[member_lag(1)]);
        if second == 75 * 60 {
            assert_eq!(metrics.commit_p99_us, Some(60_000), "five minutes ago");
        }
    }
    assert_eq!(metrics.commit_p99_us, Some(2_000));
    assert!((metrics.entries_per_s.expect("a rate") - 2.0).abs() < 0.1);
    assert_eq!(metrics.minutes.len(), HISTORY_MINUTES);
    let slow = metrics
        .minutes
        .iter()
        .filter(|it| it.commit_p99_us == Some(60_000));
    let slow: Vec<u64> = slow.map(|it| it.minute).collect();
    // A minute's final update happens up to ten seconds into the next minute.
    assert_eq!(slow, [69, 70, 71]);
    let last = metrics.minutes.last().expect("a minute");
    assert_eq!(last.behind[&Uuid::from_u128(2)], 90 * 60);
}

#[test]
fn the_leader_includes_reports_until_their_manager_is_silent_or_removed() {
    let start = Instant::now();
    let (mut leader, mut follower) = (MetricsAggregator::new(start), MetricsAggregator::new(start));
    let (first, mut second) = (FakeManager::new(1, start), FakeManager::new(2, start));
    second.syncs.record(Duration::from_micros(41_300));
    second.packets.replayed = 2;
    let report = follower.report(&second.read(1));
    leader.record_report(report, start + Duration::from_secs(1));
    let fsync = |metrics: &GroupMetrics, at: usize| metrics.members.get(at)?.fsync_p99_us;
    let both = [member_lag(1), member_lag(2)];
    let metrics = leader.leader_view(&first.read(2), &both);
    assert_eq!(
        (fsync(&metrics, 0), fsync(&metrics, 1)),
        (None, Some(42_000))
    );
    assert_eq!(metrics.packets.replayed, 2);
    assert_eq!(metrics.members[1].lag_ms, Some(190));
    assert_eq!(
        fsync(&leader.leader_view(&first.read(40), &both), 1),
        None,
        "silent"
    );
}

#[test]
fn the_last_hour_is_known_after_a_failover() {
    let start = Instant::now();
    let (mut old, mut new) = (MetricsAggregator::new(start), MetricsAggregator::new(start));
    let (first, second) = (FakeManager::new(1, start), FakeManager::new(2, start));
    let both = [member_lag(1), member_lag(2)];
    for minute in 0..=30 {
        // The first commit happens before any metrics were read.
        first.commits.record(Duration::from_millis(3));
        let report = new.report(&second.read(minute * 60 + 1));
        let metrics = old
            .leader_view(&first.read(minute * 60 + 2), &both)
            .trim_for(&report);
        assert!(metrics.minutes.len() <= 3, "only what is new is told");
        let merged = new.apply_leader_response(metrics, &report, start);
        assert_eq!(merged.minutes.len(), minute as usize + 1);
    }
    let metrics = new.leader_view(&second.read(30 * 60 + 3), &both);
    assert_eq!(metrics.minutes.len(), 31);
    let slow = metrics.minutes.iter().map(|it| it.commit_p99_us);
    assert!(slow.eq([Some(3_000); 31]), "{metrics:?}");
    assert_eq!(metrics.entries_per_s, None, "it leads since now");
    let metrics = new.leader_view(&second.read(31 * 60 + 3), &both);
    assert_eq!(metrics.minutes[31].commit_p99_us, None, "none of its own");
}

#[test]
fn managers_measure_the_propagation_of_a_departure_together() {
    let start = Instant::now();
    let (mut leader, mut follower) = (MetricsAggregator::new(start), MetricsAggregator::new(start));
    let (first, second) = (FakeManager::new(1, start), FakeManager::new(2, start));
    let gone = Uuid::from_u128(9);
    leader
        .departures
        .record(gone, start + Duration::from_millis(100));
    follower
        .departures
        .record(gone, start + Duration::from_millis(400));
    let report = follower.report(&second.read(5));
    leader.record_report(report, start + Duration::from_secs(5));
    let both = [member_lag(1), member_lag(2)];
    assert!(leader.leader_view(&first.read(6), &both).spreads.is_empty());
    leader.record_report(
        follower.report(&second.read(39)),
        start + Duration::from_secs(39),
    );
    let metrics = leader.leader_view(&first.read(40), &both);
    let duration_ms: Vec<u64> = metrics.spreads.iter().map(|it| it.took_ms).collect();
    assert_eq!(duration_ms, [300]);
}

#[test]
fn all_managers_know_an_alarm_until_its_manager_is_silent_or_removed() {
    let start = Instant::now();
    let at = |second| start + Duration::from_secs(second);
    let [mut leader, mut low, mut third] = [0; 3].map(|_| MetricsAggregator::new(start));
    let mut managers = [1, 2, 3].map(|id| FakeManager::new(id, start));
    managers[1].alarms.push(ManagerAlarm {
        kind: "disk-low".into(),
        ..ManagerAlarm::default()
    });
    let all = [member_lag(1), member_lag(2), member_lag(3)];
    let low_id = Uuid::from_u128(2);
    let has_alarm = |aggregator: &MetricsAggregator, second| {
        let alarms = aggregator.alarms(at(second));
        alarms
            .get(&low_id)
            .is_some_and(|it| it[0].kind == "disk-low")
    };

    leader.record_report(low.report(&managers[1].read(1)), at(1));
    let report = third.report(&managers[2].read(2));
    leader.record_report(report.clone(), at(2));
    let metrics = leader
        .leader_view(&managers[0].read(2), &all)
        .trim_for(&report);
    let wire = serde_json::to_vec(&metrics).expect("JSON");
    let metrics = serde_json::from_slice(&wire).expect("what was told");
    third.apply_leader_response(metrics, &report, at(2));
    assert!(has_alarm(&leader, 2) && has_alarm(&third, 2));

    // The third manager is now the leader, and has received no reports yet.
    let metrics = third.leader_view(&managers[2].read(3), &all);
    assert!(metrics.alarms.contains_key(&low_id));
    assert!(!has_alarm(&leader, 40) && !has_alarm(&third, 40), "silent");
    third.leader_view(&managers[2].read(4), &[member_lag(1), member_lag(3)]);
    assert!(!has_alarm(&third, 4), "no member any more");
}

#[test]
fn an_earlier_version_reports_no_alarms_and_is_understood() {
    let report: MetricsReport = serde_json::from_str(r#"{"known":7}"#).expect("a report");
    assert_eq!((report.known, report.alarms), (7, Vec::new()));
    let metrics: GroupMetrics = serde_json::from_str(r#"{"state_bytes":7}"#).expect("an answer");
    assert!(metrics.alarms.is_empty());
}
