use super::*;
use krakend_storage::DurationHistogram;

/// One manager's parts.
struct Parts {
    id: Uuid,
    start: Instant,
    commits: DurationHistogram,
    syncs: DurationHistogram,
    packets: Packets,
    last_index: u64,
    alarms: Vec<OwnAlarm>,
}

impl Parts {
    fn new(id: u128, start: Instant) -> Self {
        Self {
            id: Uuid::from_u128(id),
            start,
            commits: DurationHistogram::default(),
            syncs: DurationHistogram::default(),
            packets: Packets::default(),
            last_index: 0,
            alarms: Vec::new(),
        }
    }

    fn read(&self, second: u64) -> Reading {
        Reading {
            at: self.start + Duration::from_secs(second),
            now_ms: second * 1_000,
            me: self.id,
            syncs: self.syncs.snapshot(),
            commits: self.commits.snapshot(),
            packets: self.packets,
            last_index: self.last_index,
            behind: BTreeMap::from([(self.id, 0), (Uuid::from_u128(2), second)]),
            alarms: self.alarms.clone(),
        }
    }
}

fn pace(id: u128) -> ReplicationLag {
    ReplicationLag {
        id: Uuid::from_u128(id),
        heartbeat_age: Some(Duration::from_millis(70)),
        lag: Some(Duration::from_millis(190)),
    }
}

#[test]
fn each_minute_has_its_own_commits_and_the_newest_ten_are_summed() {
    let start = Instant::now();
    let mut parts = Parts::new(1, start);
    let mut board = Board::new(start);
    board.lead(&parts.read(0), &[pace(1)]);
    let mut told = GroupFigures::default();
    for second in (10..=90 * 60).step_by(10) {
        let slow = second / 60 == 70;
        let took = if slow { 60 } else { 2 };
        parts.commits.record(Duration::from_millis(took));
        parts.last_index += 20;
        told = board.lead(&parts.read(second), &[pace(1)]);
        if second == 75 * 60 {
            assert_eq!(told.commit_p99_us, Some(60_000), "five minutes ago");
        }
    }
    assert_eq!(told.commit_p99_us, Some(2_000));
    assert!((told.entries_per_s.expect("a rate") - 2.0).abs() < 0.1);
    assert_eq!(told.minutes.len(), HOUR);
    let slow = told
        .minutes
        .iter()
        .filter(|it| it.commit_p99_us == Some(60_000));
    let slow: Vec<u64> = slow.map(|it| it.minute).collect();
    // The last look at a minute is up to ten seconds into the next one.
    assert_eq!(slow, [69, 70, 71]);
    let last = told.minutes.last().expect("a minute");
    assert_eq!(last.behind[&Uuid::from_u128(2)], 90 * 60);
}

#[test]
fn the_leader_tells_what_others_reported_and_forgets_who_is_silent_or_gone() {
    let start = Instant::now();
    let (mut leads, mut follows) = (Board::new(start), Board::new(start));
    let (first, mut second) = (Parts::new(1, start), Parts::new(2, start));
    second.syncs.record(Duration::from_micros(41_300));
    second.packets.replayed = 2;
    let report = follows.report(&second.read(1));
    leads.take(report, start + Duration::from_secs(1));
    let fsync = |told: &GroupFigures, at: usize| told.members.get(at)?.fsync_p99_us;
    let both = [pace(1), pace(2)];
    let told = leads.lead(&first.read(2), &both);
    assert_eq!((fsync(&told, 0), fsync(&told, 1)), (None, Some(42_000)));
    assert_eq!(told.packets.replayed, 2);
    assert_eq!(told.members[1].lag_ms, Some(190));
    assert_eq!(
        fsync(&leads.lead(&first.read(40), &both), 1),
        None,
        "silent"
    );
}

#[test]
fn the_last_hour_is_known_after_a_failover() {
    let start = Instant::now();
    let (mut old, mut new) = (Board::new(start), Board::new(start));
    let (first, second) = (Parts::new(1, start), Parts::new(2, start));
    let both = [pace(1), pace(2)];
    for minute in 0..=30 {
        // The first one before anybody looked.
        first.commits.record(Duration::from_millis(3));
        let report = new.report(&second.read(minute * 60 + 1));
        let told = old.lead(&first.read(minute * 60 + 2), &both).to(&report);
        assert!(told.minutes.len() <= 3, "only what is new is told");
        let learnt = new.learn(told, &report, start);
        assert_eq!(learnt.minutes.len(), minute as usize + 1);
    }
    let told = new.lead(&second.read(30 * 60 + 3), &both);
    assert_eq!(told.minutes.len(), 31);
    let slow = told.minutes.iter().map(|it| it.commit_p99_us);
    assert!(slow.eq([Some(3_000); 31]), "{told:?}");
    assert_eq!(told.entries_per_s, None, "it leads since now");
    let told = new.lead(&second.read(31 * 60 + 3), &both);
    assert_eq!(told.minutes[31].commit_p99_us, None, "none of its own");
}

#[test]
fn managers_time_the_news_of_a_member_together() {
    let start = Instant::now();
    let (mut leads, mut follows) = (Board::new(start), Board::new(start));
    let (first, second) = (Parts::new(1, start), Parts::new(2, start));
    let gone = Uuid::from_u128(9);
    leads.heard.note(gone, start + Duration::from_millis(100));
    follows.heard.note(gone, start + Duration::from_millis(400));
    let report = follows.report(&second.read(5));
    leads.take(report, start + Duration::from_secs(5));
    let both = [pace(1), pace(2)];
    assert!(leads.lead(&first.read(6), &both).spreads.is_empty());
    leads.take(
        follows.report(&second.read(39)),
        start + Duration::from_secs(39),
    );
    let told = leads.lead(&first.read(40), &both);
    let took: Vec<u64> = told.spreads.iter().map(|it| it.took_ms).collect();
    assert_eq!(took, [300]);
}

#[test]
fn what_a_manager_says_is_wrong_with_it_all_know_until_it_is_silent_or_gone() {
    let start = Instant::now();
    let at = |second| start + Duration::from_secs(second);
    let [mut leads, mut low, mut third] = [0; 3].map(|_| Board::new(start));
    let mut parts = [1, 2, 3].map(|id| Parts::new(id, start));
    parts[1].alarms.push(OwnAlarm {
        kind: "disk-low".into(),
        ..OwnAlarm::default()
    });
    let all = [pace(1), pace(2), pace(3)];
    let low_id = Uuid::from_u128(2);
    let knows = |board: &Board, second| {
        let alarms = board.alarms(at(second));
        alarms
            .get(&low_id)
            .is_some_and(|it| it[0].kind == "disk-low")
    };

    leads.take(low.report(&parts[1].read(1)), at(1));
    let report = third.report(&parts[2].read(2));
    leads.take(report.clone(), at(2));
    let told = leads.lead(&parts[0].read(2), &all).to(&report);
    let wire = serde_json::to_vec(&told).expect("JSON");
    let told = serde_json::from_slice(&wire).expect("what was told");
    third.learn(told, &report, at(2));
    assert!(knows(&leads, 2) && knows(&third, 2));

    // It leads now, and nobody has reported to it yet.
    let told = third.lead(&parts[2].read(3), &all);
    assert!(told.alarms.contains_key(&low_id));
    assert!(!knows(&leads, 40) && !knows(&third, 40), "silent");
    third.lead(&parts[2].read(4), &[pace(1), pace(3)]);
    assert!(!knows(&third, 4), "no member any more");
}

#[test]
fn an_earlier_version_tells_no_alarms_and_is_understood() {
    let report: Report = serde_json::from_str(r#"{"known":7}"#).expect("a report");
    assert_eq!((report.known, report.alarms), (7, Vec::new()));
    let told: GroupFigures = serde_json::from_str(r#"{"state_bytes":7}"#).expect("an answer");
    assert!(told.alarms.is_empty());
}
