//! Checks the guarantees that stale reads must still provide.

use std::collections::{HashMap, HashSet};

use super::CheckResult;
use crate::robustness::history::{
    ClientAction, ClientOperation, OperationOutcome, OperationOutput,
};

/// Checks that stale reads never return an invented value: a write of that value to the same key must have been invoked earlier.
/// Also checks that a manager's applied index never decreases unless it restarts.
pub fn check_stale_reads(operations: &[ClientOperation]) -> CheckResult {
    let mut invoked: HashMap<u64, (usize, u64)> = HashMap::new();
    let mut rejected = HashSet::new();
    for operation in operations {
        if let ClientAction::Publish { key, value, .. } = operation.action {
            invoked.insert(value, (key, operation.invoked_ns));
            if matches!(
                operation.outcome,
                OperationOutcome::Failed(_) | OperationOutcome::Conflict
            ) {
                rejected.insert(value);
            }
        }
    }
    let mut violations = Vec::new();
    let mut checked = 0_usize;
    let mut by_run: HashMap<(usize, u32), Vec<(&ClientOperation, u64)>> = HashMap::new();
    for operation in operations {
        let OperationOutcome::Ok(OperationOutput::Newest {
            version,
            index,
            run,
        }) = &operation.outcome
        else {
            continue;
        };
        if matches!(operation.action, ClientAction::StaleRead { .. }) {
            checked += 1;
        }
        if let Some(version) = version {
            let invocation = invoked.get(&version.value);
            if invocation.is_none_or(|(key, invocation)| {
                operation.action.key() != Some(*key) || *invocation > operation.completed_ns
            }) {
                violations.push((
                    format!(
                        "operation {} read a value that nobody wrote there",
                        operation.id
                    ),
                    vec![operation.id],
                ));
            } else if rejected.contains(&version.value) {
                violations.push((
                    format!(
                        "operation {} read a value whose write was said to have failed",
                        operation.id
                    ),
                    vec![operation.id],
                ));
            }
        }
        if let Some(run) = run {
            let reads = by_run.entry((operation.manager, *run)).or_default();
            reads.push((operation, *index));
        }
    }
    for reads in by_run.into_values() {
        check_monotonic(reads, &mut violations);
    }
    CheckResult::from_violations("stale-reads", format!("{checked} reads"), violations)
}

/// Checks that a read that started after another completed does not return a lower index.
fn check_monotonic(
    mut reads: Vec<(&ClientOperation, u64)>,
    violations: &mut Vec<(String, Vec<usize>)>,
) {
    let mut completions: Vec<(u64, u64, usize)> = reads
        .iter()
        .map(|(operation, index)| (operation.completed_ns, *index, operation.id))
        .collect();
    completions.sort_unstable();
    reads.sort_unstable_by_key(|(operation, _)| operation.invoked_ns);
    let mut completions = completions.into_iter().peekable();
    let mut highest = (0, 0);
    for (operation, index) in reads {
        while let Some((_, before, id)) =
            completions.next_if(|(completed, ..)| *completed < operation.invoked_ns)
        {
            highest = highest.max((before, id));
        }
        if index < highest.0 {
            let text = format!(
                "manager-{} went back from index {} to {index}",
                operation.manager + 1,
                highest.0
            );
            violations.push((text, vec![highest.1, operation.id]));
        }
    }
}
