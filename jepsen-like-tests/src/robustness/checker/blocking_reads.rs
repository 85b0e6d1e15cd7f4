//! Checks that blocking reads return neither too early nor too late.

use std::collections::HashMap;

use super::CheckResult;
use crate::robustness::history::{
    ClientAction, ClientOperation, OperationOutcome, OperationOutput,
};

/// After applying a change, a manager must wake the reads that wait for it within this time.
const MAX_WAKEUP_DELAY_NS: u64 = 2_000_000_000;
/// Two responses at least this far apart show that the manager was not paused between them, or just after the change.
const MIN_RESPONSE_SPACING_NS: u64 = 100_000_000;

/// The time of a response, and the manager's applied index in it.
type TimedIndex = (u64, u64);
/// Responses, keyed by manager and by its run (start count).
type ResponsesByRun = HashMap<(usize, u32), Vec<TimedIndex>>;

/// Checks that a blocking read returns only with a higher index or when its wait expires, never with a lower index, and promptly
/// once the manager has a newer version. `check_linearizable` and `check_agreement` verify the returned version.
pub fn check_blocking_reads(operations: &[ClientOperation]) -> CheckResult {
    let mut published: Vec<u64> = operations.iter().filter_map(published_index).collect();
    published.sort_unstable();
    let responses = responses_by_run(operations);
    let mut violations = Vec::new();
    let (mut checked, mut timed_out) = (0_usize, 0_usize);
    for operation in operations {
        let ClientAction::BlockingRead {
            after,
            wait_ms,
            stale,
            ..
        } = operation.action
        else {
            continue;
        };
        let OperationOutcome::Ok(OperationOutput::Newest { index, run, .. }) = operation.outcome
        else {
            continue;
        };
        checked += 1;
        let took_ms = (operation.completed_ns - operation.invoked_ns) / 1_000_000;
        timed_out += usize::from(took_ms >= wait_ms);
        let next = published.partition_point(|at| *at <= after);
        let run_responses = run.and_then(|run| responses.get(&(operation.manager, run)));
        let violation = if index < after {
            Some(format!("went back from index {after} to {index}"))
        } else if index == after && took_ms < wait_ms {
            Some(format!(
                "was answered early and with nothing after index {after}"
            ))
        } else if let (true, Some(change), Some(responses)) =
            (stale, published.get(next), run_responses)
            && missed_wakeup(operation, *change, responses)
        {
            Some(format!("slept through the version at index {change}"))
        } else {
            None
        };
        if let Some(violation) = violation {
            let text = format!("operation {} {violation}", operation.id);
            violations.push((text, vec![operation.id]));
        }
    }
    let checked = format!("{checked} reads, {timed_out} of them to the end of their wait");
    CheckResult::from_violations("blocking-reads", checked, violations)
}

fn published_index(operation: &ClientOperation) -> Option<u64> {
    match operation.outcome {
        OperationOutcome::Ok(OperationOutput::Published { index, .. }) => Some(index),
        _ => None,
    }
}

/// Groups the read responses by manager and run, each group sorted by time.
fn responses_by_run(operations: &[ClientOperation]) -> ResponsesByRun {
    let mut responses = ResponsesByRun::new();
    for operation in operations {
        if let OperationOutcome::Ok(OperationOutput::Newest {
            index,
            run: Some(run),
            ..
        }) = operation.outcome
        {
            let run_responses = responses.entry((operation.manager, run)).or_default();
            run_responses.push((operation.completed_ns, index));
        }
    }
    for run_responses in responses.values_mut() {
        run_responses.sort_unstable();
    }
    responses
}

/// Whether the manager returned the change to other clients long before it woke this read. This only applies to stale reads,
/// because linearizable reads may have to wait for the leader first.
fn missed_wakeup(read: &ClientOperation, change: u64, responses: &[TimedIndex]) -> bool {
    let from = responses.partition_point(|(at, _)| *at < read.invoked_ns);
    let until = read.completed_ns.saturating_sub(MAX_WAKEUP_DELAY_NS);
    let witnesses = responses[from..].iter().take_while(|(at, _)| *at < until);
    let mut witnesses = witnesses.filter(|(_, index)| *index >= change);
    let (first, last) = (witnesses.next(), witnesses.last());
    matches!((first, last), (Some(first), Some(last)) if last.0 - first.0 >= MIN_RESPONSE_SPACING_NS)
}
