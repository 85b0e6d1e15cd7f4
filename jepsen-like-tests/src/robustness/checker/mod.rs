//! Checks invariants using only the recorded histories. Every check returns a named [`CheckResult`].

mod access;
mod agreement;
mod availability;
mod blocking_reads;
mod chain;
mod expiry;
mod idempotence;
mod leases;
pub mod linearizability;
pub mod register;
mod rollouts;
mod seats;
mod snapshots;
mod stale_reads;
mod stops;
mod teams;
#[cfg(test)]
mod tests;
mod watch;

pub use access::{AccessProbe, RevocationStatus, check_revocations};
pub use agreement::check_agreement;
pub use availability::longest_unavailable_ms;
pub use blocking_reads::check_blocking_reads;
pub use chain::{ListedVersion, VersionChains, check_chains};
pub use expiry::check_nothing_expired;
pub use idempotence::{ListedToken, check_idempotence, check_replayed_responses};
pub use leases::{LeaseExpiry, LeaseObservations, NodeLeaseSample, check_leases};
pub use rollouts::{AppliedOrder, check_rollouts};
pub use seats::{NodeEvent, SeatCountSample, check_lifecycles, check_seats};
pub use snapshots::{SnapshotCounts, check_snapshots};
pub use stale_reads::check_stale_reads;
pub use stops::check_stops;
pub use teams::{TeamEvent, TeamStep, check_teams};
pub use watch::{ReceivedEvents, check_event_streams};

use std::collections::BTreeSet;

use linearizability::{LinearizabilityVerdict, SearchBudget};

use super::history::{ClientOperation, OperationOutcome};

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct CheckResult {
    pub check: &'static str,
    pub ok: bool,
    /// Describes the violations or, if the check passed, how much was checked.
    pub detail: String,
    /// The ids of the operations that demonstrate the violations.
    pub operations: Vec<usize>,
}

impl CheckResult {
    /// Creates the result of a passed check.
    pub fn pass(check: &'static str, detail: impl Into<String>) -> Self {
        Self {
            check,
            ok: true,
            detail: detail.into(),
            operations: Vec::new(),
        }
    }

    /// Creates the result of a failed check.
    pub fn fail(check: &'static str, detail: impl Into<String>, operations: Vec<usize>) -> Self {
        Self {
            check,
            ok: false,
            detail: detail.into(),
            operations,
        }
    }

    /// Passes if there are no violations. Otherwise fails and lists the first five.
    pub(super) fn from_violations(
        check: &'static str,
        summary: String,
        violations: Vec<(String, Vec<usize>)>,
    ) -> Self {
        if violations.is_empty() {
            return Self::pass(check, summary);
        }
        let count = violations.len();
        let (texts, operations): (Vec<_>, Vec<_>) = violations.into_iter().take(5).unzip();
        let more = if count > 5 {
            format!("; and {} more", count - 5)
        } else {
            String::new()
        };
        Self::fail(
            check,
            format!("{}{more}", texts.join("; ")),
            operations.concat(),
        )
    }
}

const LINEARIZABLE: &str = "linearizable";

/// Checks that the history of every register is linearizable. A history of several registers is linearizable if and only if each
/// register's is (Herlihy and Wing, 1990), so keys are checked separately. Reports the first key that fails.
pub fn check_linearizable(operations: &[ClientOperation], budget: SearchBudget) -> CheckResult {
    let keys: BTreeSet<usize> = operations
        .iter()
        .filter_map(|operation| operation.action.key())
        .collect();
    let mut checked = 0;
    for key in &keys {
        match check_register(*key, operations, budget) {
            Ok(count) => checked += count,
            Err(finding) => return finding,
        }
    }
    let detail = format!("{checked} operations on {} keys", keys.len());
    CheckResult::pass(LINEARIZABLE, detail)
}

/// Returns the number of operations checked if the key's history is linearizable, and the failed result otherwise.
fn check_register(
    key: usize,
    operations: &[ClientOperation],
    budget: SearchBudget,
) -> Result<usize, CheckResult> {
    let (ids, history): (Vec<_>, Vec<_>) = register::calls(key, operations).into_iter().unzip();
    match linearizability::check(&register::RegisterModel, &history, budget) {
        LinearizabilityVerdict::Linearizable => Ok(ids.len()),
        LinearizabilityVerdict::Unknown { reason } => {
            let detail = format!("key {key} unknown: {reason}");
            Err(CheckResult::fail(LINEARIZABLE, detail, Vec::new()))
        }
        LinearizabilityVerdict::Violation {
            stuck,
            concurrent,
            state,
        } => {
            let mut marked = vec![ids[stuck]];
            marked.extend(concurrent.iter().map(|index| ids[*index]));
            let detail = format!(
                "key {key}: operation {} ({:?}) fits no order, the longest one found ends in {state}",
                ids[stuck], history[stuck].call
            );
            Err(CheckResult::fail(LINEARIZABLE, detail, marked))
        }
    }
}

/// Checks that every response was one that the API allows.
pub fn check_responses(operations: &[ClientOperation]) -> CheckResult {
    let violations = operations
        .iter()
        .filter_map(|operation| match &operation.outcome {
            OperationOutcome::Unexpected(text) => {
                let text = format!(
                    "operation {} on manager-{}: {text}",
                    operation.id,
                    operation.manager + 1
                );
                Some((text, vec![operation.id]))
            }
            _ => None,
        });
    CheckResult::from_violations(
        "answers",
        format!("{} operations", operations.len()),
        violations.collect(),
    )
}
