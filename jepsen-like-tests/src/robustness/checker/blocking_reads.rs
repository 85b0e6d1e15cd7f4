use std::collections::HashMap;

use super::CheckResult;
use crate::robustness::history::{
    ClientAction, ClientOperation, OperationOutcome, OperationOutput,
};

/// A manager that has a change wakes whoever waits for it within this time.
const MAX_WAKEUP_DELAY_NS: u64 = 2_000_000_000;
/// Two answers so far apart show that a manager did not stand still in between, or just after the change.
const MIN_RESPONSE_SPACING_NS: u64 = 100_000_000;

/// When a manager answered, and the index that it had.
type TimedIndex = (u64, u64);
/// By manager and its run.
type ResponsesByRun = HashMap<(usize, u32), Vec<TimedIndex>>;

/// A read that waits is answered beyond its index or at the end of its wait, never with something older; and soon once the
/// manager has a newer version. Whether it shows the right version is for `linearizable` and `agreement` to say.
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

/// In the order of their times.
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

/// Whether the manager told others of the change long before it woke this one. A stale read alone can be judged so: others may
/// wait for the leader first.
fn missed_wakeup(read: &ClientOperation, change: u64, responses: &[TimedIndex]) -> bool {
    let from = responses.partition_point(|(at, _)| *at < read.invoked_ns);
    let until = read.completed_ns.saturating_sub(MAX_WAKEUP_DELAY_NS);
    let witnesses = responses[from..].iter().take_while(|(at, _)| *at < until);
    let mut witnesses = witnesses.filter(|(_, index)| *index >= change);
    let (first, last) = (witnesses.next(), witnesses.last());
    matches!((first, last), (Some(first), Some(last)) if last.0 - first.0 >= MIN_RESPONSE_SPACING_NS)
}
