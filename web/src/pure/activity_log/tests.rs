//! Tests for merging, filtering and describing events and audit records.

use super::*;
use krakend_api::AuditActor;

fn event(index: u64, kind: EventKind, message: &str) -> Event {
    Event {
        term: None,
        index,
        position: 0,
        time: "2026-11-17T13:00:00Z".to_owned(),
        kind,
        fleet: None,
        subject_id: None,
        subject_name: None,
        version: None,
        message: message.to_owned(),
    }
}

fn record(index: u64, action: &str) -> AuditRecord {
    AuditRecord {
        index,
        time: "2026-11-17T13:00:00Z".to_owned(),
        action: action.to_owned(),
        subject: "ci".to_owned(),
        fleet: None,
        actor: AuditActor {
            token_id: None,
            name: "maria".to_owned(),
            role: None,
            address: None,
            via: "web".to_owned(),
        },
        request: "POST /v1/tokens".to_owned(),
        idempotency_key: None,
        before: None,
        after: None,
        previous_hash: String::new(),
        hash: String::new(),
        trail: None,
        teams: Vec::new(),
        served_changes: Vec::new(),
        edits: Vec::new(),
    }
}

#[test]
fn a_write_and_its_event_are_one_row() {
    let events = [
        event(9, EventKind::VersionPublished, "maria published v2"),
        event(7, EventKind::NodeJoined, "gw joined"),
    ];
    let records = [record(9, "publish"), record(8, "create-token")];
    let all = rows(&events, &records, &ActivityLogFilter::default());
    let actual: Vec<_> = all
        .iter()
        .map(|r| (r.index, r.kind, r.actor.as_str()))
        .collect();
    assert_eq!(
        actual,
        [
            (9, "configuration", "maria"),
            (8, "token", "maria"),
            (7, "node", "")
        ]
    );
    assert_eq!(all[1].text, "maria created token ci");
    let filter = ActivityLogFilter {
        tab: ActivityLogTab::Audit,
        ..ActivityLogFilter::default()
    };
    assert_eq!(rows(&events, &records, &filter).len(), 2);
}

#[test]
fn the_kind_that_is_chosen_is_the_kind_that_is_shown() {
    let events = [event(9, EventKind::VersionPublished, "maria published v2")];
    let actions = [
        "publish",
        "install-license",
        "log-in",
        "drain",
        "set-log-level",
        "transfer-leadership",
        "raise-feature-level",
    ];
    let records = (1..).zip(actions).map(|(n, action)| record(10 - n, action));
    let records: Vec<_> = records.collect();
    for (kind, indexes) in [
        ("configuration", vec![9]),
        ("licence", vec![8]),
        ("token", vec![7]),
        ("node", vec![6, 5]),
        ("group", vec![4, 3]),
    ] {
        let filter = ActivityLogFilter {
            kind: Some(kind.to_owned()),
            ..ActivityLogFilter::default()
        };
        let found = rows(&events, &records, &filter);
        assert!(found.iter().all(|row| row.kind == kind));
        let found: Vec<_> = found.iter().map(|row| row.index).collect();
        assert_eq!(found, indexes, "{kind}");
    }
}

#[test]
fn rollout_actions_and_events_are_in_the_configuration_category() {
    for action in [
        "set-policy",
        "unfreeze-fleet",
        "restart-fleet",
        "change-gateway",
        "abort-rollout",
    ] {
        assert_eq!(action_category(action), "configuration", "{action}");
    }
    let is_rollout_event = |name: &&&str| {
        ["rollout", "policy", "fleet"]
            .iter()
            .any(|it| name.starts_with(it))
    };
    for name in event::STREAM_KINDS.iter().filter(is_rollout_event) {
        let event = serde_json::from_value((*name).into()).expect("a kind");
        assert_eq!(kind(event), "configuration", "{name}");
    }
}

#[test]
fn text_finds_words_people_requests_and_indexes() {
    let events = [event(1_840, EventKind::NodeJoined, "gw-par-3 joined")];
    let records = [record(8, "create-token")];
    for (text, index) in [
        ("par-3", 1_840),
        ("1,840", 1_840),
        ("maria", 8),
        ("/v1/tok", 8),
        ("create-token", 8),
    ] {
        let filter = ActivityLogFilter {
            text: text.to_owned(),
            ..ActivityLogFilter::default()
        };
        let found = rows(&events, &records, &filter);
        assert_eq!(found.len(), 1, "{text}");
        assert_eq!(found[0].index, index);
    }
}

#[test]
fn a_rows_term_is_that_of_the_election_before_it_where_that_is_sure() {
    let elected = |index, time: &str, term: u64| Event {
        term: Some(term),
        time: time.to_owned(),
        ..event(
            index,
            EventKind::LeaderElected,
            &format!("a leads, term {term}"),
        )
    };
    let events = [
        elected(90, "2026-11-17T15:00:00Z", 9),
        event(60, EventKind::NodeJoined, "gw joined"),
        elected(50, "2026-11-17T13:00:02Z", 7),
        elected(20, "2026-11-17T11:00:00Z", 4),
    ];
    // Every row has the timestamp 13:00:00.
    let term_at = |events: &[Event], index| {
        let row = record_row(&record(index, "publish"));
        term(events, &row, Some(12))
    };
    assert_eq!(term_at(&events, 95), Some(9));
    assert_eq!(term_at(&events, 60), Some(7));
    assert_eq!(
        term_at(&events, 49),
        None,
        "the next leader may have written it"
    );
    assert_eq!(term_at(&events, 10), None, "older elections are not kept");
    assert_eq!(
        term_at(&events[1..2], 10),
        Some(12),
        "nobody was elected since"
    );
}

#[test]
fn a_record_is_verified_with_the_stretch_that_it_is_in() {
    let mut chain = AuditVerification {
        ok: true,
        records: 3,
        from_index: Some(5),
        to_index: Some(9),
        head: None,
        verified_at: "1970-01-01T00:00:02Z".to_owned(),
        problem: None,
    };
    let verified_times =
        |chain: &AuditVerification| [4, 5, 9, 10].map(|index| verified_at(chain, index));
    assert_eq!(
        verified_times(&chain),
        [None, Some(2_000), Some(2_000), None]
    );
    chain.ok = false;
    assert_eq!(verified_times(&chain), [None; 4]);
}

#[test]
fn a_write_is_told_in_a_sentence() {
    for (action, subject, expected) in [
        ("log-in", "maria", "maria signed in"),
        ("publish", "v7", "maria published v7"),
        ("rollback", "v8", "maria rolled back, as v8"),
        ("install-license", "Acme", "maria installed licence Acme"),
        ("remove-license", "licence", "maria removed licence"),
        (
            "raise-feature-level",
            "feature level",
            "maria raised feature level",
        ),
        (
            "rotate-secret",
            "group secret",
            "maria rotated group secret",
        ),
        (
            "reset-clock",
            "the group's time",
            "maria reset the group's time",
        ),
        (
            "enroll-manager",
            "a new manager",
            "maria enrolled a new manager",
        ),
        ("use-gossip-key", "initial", "maria used gossip key initial"),
        ("set-log-level", "gw-1", "maria set the log level of gw-1"),
        ("node-down", "gw-1", "gw-1 down"),
        ("freeze-fleet", "edge", "maria froze fleet edge"),
        ("retry-rollout", "v7", "maria retried the rollout of v7"),
    ] {
        let record = AuditRecord {
            subject: subject.to_owned(),
            ..record(1, action)
        };
        assert_eq!(super::describe_record(&record), expected);
    }
}
