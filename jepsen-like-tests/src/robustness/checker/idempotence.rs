//! Checks that a write retried with the same Idempotency-Key takes effect at most once.

use std::collections::HashMap;

use super::CheckResult;
use crate::robustness::history::{
    ClientAction, ClientOperation, OperationOutcome, OperationOutput,
};

/// A token as a manager lists it at the end of a run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct ListedToken {
    pub name: String,
    pub id: String,
}

/// Checks the tokens created with an Idempotency-Key against the lists read from every manager at the end. The lists must be
/// identical. An acknowledged token must appear exactly once, an indeterminate one at most once, and a failed one never.
pub fn check_idempotence(
    lists: &[Vec<ListedToken>],
    operations: &[ClientOperation],
) -> CheckResult {
    const CHECK: &str = "idempotent";
    let Some(list) = lists.first() else {
        return CheckResult::fail(CHECK, "no manager listed its tokens", Vec::new());
    };
    let mut violations = Vec::new();
    for (index, other) in lists.iter().enumerate().skip(1) {
        if other != list {
            let text = format!("manager-1 and manager-{} list different tokens", index + 1);
            violations.push((text, Vec::new()));
        }
    }
    let mut by_name: HashMap<&str, Vec<&str>> = HashMap::new();
    for token in list {
        by_name.entry(&token.name).or_default().push(&token.id);
    }
    let mut checked = 0_usize;
    for operation in operations {
        let ClientAction::CreateToken { name } = &operation.action else {
            continue;
        };
        checked += 1;
        let found = by_name.get(name.as_str()).map_or(0, Vec::len);
        let allowed = match &operation.outcome {
            OperationOutcome::Ok(_) => 1..=1,
            OperationOutcome::Failed(_) | OperationOutcome::Conflict => 0..=0,
            OperationOutcome::Indeterminate(_) | OperationOutcome::Unexpected(_) => 0..=1,
        };
        if !allowed.contains(&found) {
            let text = format!("{name} (operation {}) was made {found} times", operation.id);
            violations.push((text, vec![operation.id]));
        }
    }
    CheckResult::from_violations(CHECK, format!("{checked} writes"), violations)
}

/// Checks that the response to a retry names the token that the first attempt created.
pub fn check_replayed_responses(
    lists: &[Vec<ListedToken>],
    operations: &[ClientOperation],
) -> CheckResult {
    let mut violations = Vec::new();
    let mut checked = 0_usize;
    for operation in operations {
        let OperationOutcome::Ok(OperationOutput::Token {
            id,
            again: retry_id,
        }) = &operation.outcome
        else {
            continue;
        };
        checked += 1;
        let known = lists
            .first()
            .is_some_and(|list| list.iter().any(|token| token.id == *id));
        if !known {
            let text = format!(
                "operation {}: the answer names a token that does not exist",
                operation.id
            );
            violations.push((text, vec![operation.id]));
        } else if retry_id.as_ref().is_some_and(|retry_id| retry_id != id) {
            let text = format!(
                "operation {}: the same request was answered with two tokens",
                operation.id
            );
            violations.push((text, vec![operation.id]));
        }
    }
    CheckResult::from_violations("replayed-answers", format!("{checked} answers"), violations)
}
