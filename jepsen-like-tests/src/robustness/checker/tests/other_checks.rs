//! Tests that the remaining checks (stale reads, agreement, chains, idempotence, events) detect violations.

use super::super::*;
use crate::robustness::history::{
    ClientAction, ClientOperation, ObservedVersion, OperationOutcome, OperationOutput, StreamEvent,
};

fn operation(id: usize, action: ClientAction, outcome: OperationOutcome) -> ClientOperation {
    let at = id as u64 * 10;
    ClientOperation {
        id,
        client: 0,
        manager: 0,
        action,
        invoked_ns: at,
        completed_ns: at + 5,
        outcome,
    }
}

fn write(id: usize, value: u64, outcome: OperationOutcome) -> ClientOperation {
    write_to(0, id, value, outcome)
}

fn write_to(key: usize, id: usize, value: u64, outcome: OperationOutcome) -> ClientOperation {
    let action = ClientAction::Publish {
        key,
        parent: None,
        value,
        keyed: false,
    };
    operation(id, action, outcome)
}

fn published(number: u64, index: u64) -> OperationOutcome {
    OperationOutcome::Ok(OperationOutput::Published { number, index })
}

fn stale_read(id: usize, value: u64, index: u64, run: u32) -> ClientOperation {
    let version = Some(ObservedVersion {
        number: 1,
        value,
        digest: format!("d{value}"),
    });
    let output = OperationOutput::Newest {
        version,
        index,
        run: Some(run),
    };
    operation(
        id,
        ClientAction::StaleRead { key: 0 },
        OperationOutcome::Ok(output),
    )
}

fn listed_version(number: u64, value: u64) -> ListedVersion {
    ListedVersion {
        number,
        value,
        digest: format!("d{number}"),
        parent: (number > 1).then(|| format!("d{}", number - 1)),
    }
}

fn token(name: &str, id: &str) -> ListedToken {
    ListedToken {
        name: name.into(),
        id: id.into(),
    }
}

fn create(id: usize, name: &str, outcome: OperationOutcome) -> ClientOperation {
    operation(id, ClientAction::CreateToken { name: name.into() }, outcome)
}

#[test]
fn a_stale_read_of_an_invented_or_refused_value_is_found() {
    let good = [write(0, 7, published(1, 5)), stale_read(1, 7, 5, 1)];
    assert!(check_stale_reads(&good).ok);
    assert!(!check_stale_reads(&[stale_read(1, 7, 5, 1)]).ok);
    assert!(
        !check_stale_reads(&[
            write(0, 7, OperationOutcome::Conflict),
            stale_read(1, 7, 5, 1)
        ])
        .ok
    );
}

#[test]
fn a_value_that_turns_up_under_another_key_is_found() {
    let elsewhere = write_to(1, 0, 7, published(1, 5));
    assert!(!check_stale_reads(&[elsewhere.clone(), stale_read(1, 7, 5, 1)]).ok);
    let (empty, one) = (Vec::new(), vec![listed_version(1, 7)]);
    let operations = [elsewhere];
    let listed = |first: &Vec<ListedVersion>, second: &Vec<ListedVersion>| {
        check_chains(&[vec![first.clone(), second.clone()]], &operations).ok
    };
    assert!(listed(&empty, &one));
    assert!(!listed(&one, &empty));
    assert!(
        !check_chains(&[vec![empty]], &operations).ok,
        "its key is not listed"
    );
}

#[test]
fn each_key_is_a_register_of_its_own() {
    let numbered = |key, id, value, number| write_to(key, id, value, published(number, id as u64));
    let budget = linearizability::SearchBudget::default();
    // On the same key, the second write would need the first as its parent.
    assert!(check_linearizable(&[numbered(0, 0, 7, 1), numbered(1, 1, 8, 1)], budget).ok);
    let one_key = [numbered(1, 0, 7, 1), numbered(1, 1, 8, 1)];
    let result = check_linearizable(&one_key, budget);
    assert!(
        !result.ok && result.detail.starts_with("key 1"),
        "{result:?}"
    );
}

#[test]
fn two_keys_may_differ_at_one_index() {
    let mut other = stale_read(1, 8, 5, 1);
    other.action = ClientAction::StaleRead { key: 1 };
    assert!(check_agreement(&[stale_read(0, 7, 5, 1), other]).ok);
}

#[test]
fn an_index_that_goes_back_is_found_within_one_run_only() {
    let write = write(0, 7, published(1, 5));
    let back = |run| {
        [
            write.clone(),
            stale_read(1, 7, 9, 1),
            stale_read(2, 7, 8, run),
        ]
    };
    assert!(!check_stale_reads(&back(1)).ok);
    assert!(check_stale_reads(&back(2)).ok);
}

#[test]
fn two_states_at_one_index_are_found() {
    assert!(check_agreement(&[stale_read(0, 7, 5, 1), stale_read(1, 7, 5, 1)]).ok);
    assert!(!check_agreement(&[stale_read(0, 7, 5, 1), stale_read(1, 8, 5, 1)]).ok);
}

#[test]
fn a_lost_write_and_a_fork_are_found_in_the_chain() {
    let operations = [write(0, 7, published(1, 5)), write(1, 8, published(2, 6))];
    let list = vec![listed_version(1, 7), listed_version(2, 8)];
    let (whole, short) = (vec![list.clone()], vec![list[..1].to_vec()]);
    assert!(check_chains(&[whole.clone(), whole.clone()], &operations).ok);
    assert!(!check_chains(std::slice::from_ref(&short), &operations).ok);
    assert!(!check_chains(&[whole, short], &operations).ok);
    let mut forked = list;
    forked[1].parent = Some("other".into());
    assert!(!check_chains(&[vec![forked]], &operations).ok);
}

#[test]
fn only_versions_older_than_the_newest_ten_thousand_may_be_pruned() {
    let operation = |number| write(number as usize, number, published(number, number + 4));
    let operations: Vec<_> = (1..=10_005).map(operation).collect();
    let from = |first| {
        vec![
            (first..=10_005)
                .map(|number| listed_version(number, number))
                .collect(),
        ]
    };
    assert!(check_chains(&[from(4), from(6)], &operations).ok);
    assert!(!check_chains(&[from(4), from(7)], &operations).ok);
    let mut lost = from(4);
    lost[0].remove(9);
    assert!(!check_chains(&[lost], &operations).ok);
}

#[test]
fn a_refused_write_that_happened_is_found_in_the_chain() {
    let lists = [vec![vec![listed_version(1, 7)]]];
    let passes_with = |outcome| check_chains(&lists, &[write(0, 7, outcome)]).ok;
    assert!(!passes_with(OperationOutcome::Conflict));
    assert!(!passes_with(OperationOutcome::Failed("503".into())));
    let open = OperationOutcome::Indeterminate("lost".into());
    assert!(passes_with(open.clone()));
    assert!(check_chains(&[vec![Vec::new()]], &[write(0, 7, open)]).ok);
    assert!(!check_chains(&lists, &[]).ok);
}

#[test]
fn a_write_that_happened_twice_or_never_is_found() {
    let created = OperationOutcome::Ok(OperationOutput::Token {
        id: "1".into(),
        again: None,
    });
    let operations = [create(0, "t", created)];
    assert!(check_idempotence(&[vec![token("t", "1")]], &operations).ok);
    assert!(!check_idempotence(&[vec![]], &operations).ok);
    assert!(!check_idempotence(&[vec![token("t", "1"), token("t", "2")]], &operations).ok);
    let open = [create(
        0,
        "t",
        OperationOutcome::Indeterminate("lost".into()),
    )];
    assert!(check_idempotence(&[vec![]], &open).ok);
    assert!(!check_idempotence(&[vec![token("t", "1"), token("t", "2")]], &open).ok);
}

#[test]
fn an_answer_that_names_another_token_is_found() {
    let history_with = |id: &str, retry_id: Option<&str>| {
        let output = OperationOutput::Token {
            id: id.into(),
            again: retry_id.map(str::to_owned),
        };
        [create(0, "t", OperationOutcome::Ok(output))]
    };
    let lists = [vec![token("t", "1")]];
    assert!(check_replayed_responses(&lists, &history_with("1", Some("1"))).ok);
    assert!(!check_replayed_responses(&lists, &history_with("2", None)).ok);
    assert!(!check_replayed_responses(&lists, &history_with("1", Some("2"))).ok);
}

fn event(index: u64, position: u32) -> StreamEvent {
    StreamEvent {
        index,
        position,
        kind: "version_published".into(),
        fleet: Some("default".into()),
        version: Some(index),
        message: format!("at {index}"),
    }
}

fn stream(reader: usize, events: &[StreamEvent]) -> ReceivedEvents {
    ReceivedEvents {
        reader,
        events: events.to_vec(),
        connections: 1,
        broken: None,
    }
}

#[test]
fn lost_repeated_and_reordered_events_are_found() {
    let all = [event(1, 0), event(2, 0), event(2, 1), event(3, 0)];
    let whole = stream(0, &all);
    let passes_with = |events: &[StreamEvent]| {
        check_event_streams(&[whole.clone(), stream(1, events)], &[], 0, 3).ok
    };
    assert!(passes_with(&all));
    assert!(
        !passes_with(&[event(1, 0), event(2, 0), event(3, 0)]),
        "lost"
    );
    assert!(!passes_with(&all[..3]), "not at the end");
    let repeated = [all.as_slice(), &all[3..]].concat();
    assert!(!passes_with(&repeated), "repeated");
    let swapped = [event(1, 0), event(2, 1), event(2, 0), event(3, 0)];
    assert!(!passes_with(&swapped), "out of order");
    let mut other = all.clone();
    other[1].message = "else".into();
    assert!(!passes_with(&other), "another text");
}

#[test]
fn an_acknowledged_write_without_an_event_is_found() {
    let streams = [stream(0, &[event(1, 0), event(3, 0)])];
    assert!(check_event_streams(&streams, &[write(0, 7, published(3, 3))], 0, 3).ok);
    assert!(!check_event_streams(&streams, &[write(0, 7, published(2, 2))], 0, 3).ok);
    assert!(!check_event_streams(&streams, &[write_to(1, 0, 7, published(3, 3))], 0, 3).ok);
}

#[test]
fn an_unexpected_answer_fails_the_run() {
    assert!(check_responses(&[write(0, 7, OperationOutcome::Conflict)]).ok);
    assert!(!check_responses(&[write(0, 7, OperationOutcome::Unexpected("401".into()))]).ok);
}

#[test]
fn the_longest_time_without_a_write_is_measured_to_both_ends() {
    let at = |id: usize, ms: u64| {
        let mut write = write(id, 1, published(1, 1));
        write.completed_ns = ms * 1_000_000;
        write
    };
    let operations = [at(0, 100), at(1, 150), at(2, 400)];
    assert_eq!(longest_unavailable_ms(&operations, 0, 500_000_000), 250);
    assert_eq!(longest_unavailable_ms(&operations, 0, 900_000_000), 500);
    assert_eq!(longest_unavailable_ms(&[], 0, 900_000_000), 900);
}
