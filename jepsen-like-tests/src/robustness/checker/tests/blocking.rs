//! Tests that the blocking read check detects each kind of violation.

use super::super::{check_blocking_reads, check_linearizable};
use super::SearchBudget;
use crate::robustness::history::{
    ClientAction, ClientOperation, ObservedVersion, OperationOutcome, OperationOutput,
};

const WAIT_MS: u64 = 5_000;

/// A read on the first manager that returned version `number` at log index `index`. Times are in milliseconds.
fn read(action: ClientAction, times: (u64, u64), (number, index): (u64, u64)) -> ClientOperation {
    let version = ObservedVersion {
        number,
        value: number,
        digest: format!("d{number}"),
    };
    operation(
        action,
        times,
        OperationOutput::Newest {
            version: (number > 0).then_some(version),
            index,
            run: Some(1),
        },
    )
}

fn operation(
    action: ClientAction,
    (from, to): (u64, u64),
    output: OperationOutput,
) -> ClientOperation {
    ClientOperation {
        id: from as usize,
        client: 0,
        manager: 0,
        action,
        invoked_ns: from * 1_000_000,
        completed_ns: to * 1_000_000,
        outcome: OperationOutcome::Ok(output),
    }
}

fn blocking_read(after: u64, stale: bool) -> ClientAction {
    ClientAction::BlockingRead {
        key: 0,
        after,
        wait_ms: WAIT_MS,
        stale,
    }
}

/// A publication of version `number` at log index `10 * number`.
fn publish(number: u64, times: (u64, u64)) -> ClientOperation {
    let action = ClientAction::Publish {
        key: 0,
        parent: (number > 1).then(|| number - 1),
        value: number,
        keyed: false,
    };
    let index = number * 10;
    operation(action, times, OperationOutput::Published { number, index })
}

#[test]
fn an_answer_that_is_older_than_the_index_or_too_early_is_found() {
    let passes = |took_ms, index| {
        let read = read(blocking_read(10, false), (100, 100 + took_ms), (1, index));
        check_blocking_reads(&[read]).ok
    };
    assert!(passes(20, 11), "something new");
    assert!(passes(WAIT_MS, 10), "waited in vain");
    assert!(!passes(20, 10), "neither");
    assert!(!passes(WAIT_MS, 9), "older");
}

#[test]
fn a_read_that_sleeps_through_a_version_is_found() {
    let other_read = |at| read(ClientAction::StaleRead { key: 0 }, (at, at + 1), (2, 20));
    let passes_if_woken_at = |at: u64, others: &[ClientOperation]| {
        let read = read(blocking_read(10, true), (0, at), (2, 20));
        let all = [&[publish(2, (50, 60)), read], others].concat();
        check_blocking_reads(&all).ok
    };
    assert!(!passes_if_woken_at(
        5_100,
        &[other_read(100), other_read(900)]
    ));
    assert!(
        passes_if_woken_at(1_000, &[other_read(100), other_read(900)]),
        "soon enough"
    );
    assert!(
        passes_if_woken_at(5_100, &[other_read(100)]),
        "it may have stood still"
    );
    assert!(
        passes_if_woken_at(5_100, &[]),
        "the manager had not heard of it"
    );
}

#[test]
fn a_read_that_waited_shows_the_newest_version_as_any_other_does() {
    let history = |number| {
        let read = read(blocking_read(10, false), (100, 200), (number, number * 10));
        let writes = [publish(1, (0, 10)), publish(2, (20, 30))];
        check_linearizable(&[&writes[..], &[read]].concat(), SearchBudget::default()).ok
    };
    assert!(history(2));
    assert!(!history(1), "it misses a version");
}
