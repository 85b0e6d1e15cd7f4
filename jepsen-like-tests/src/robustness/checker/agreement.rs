//! Checks that managers have the same state at the same applied index.

use std::collections::HashMap;

use super::CheckResult;
use crate::robustness::history::{ClientOperation, OperationOutcome, OperationOutput};

/// Checks that managers at the same applied index return the same newest version of a key, and that a value always has the same
/// digest.
pub fn check_agreement(operations: &[ClientOperation]) -> CheckResult {
    let mut by_index = HashMap::new();
    let mut digests: HashMap<u64, (&str, usize)> = HashMap::new();
    let mut violations = Vec::new();
    let mut checked = 0_usize;
    for operation in operations {
        let OperationOutcome::Ok(OperationOutput::Newest { version, index, .. }) =
            &operation.outcome
        else {
            continue;
        };
        checked += 1;
        let (first, id) = by_index
            .entry((operation.action.key(), *index))
            .or_insert((version, operation.id));
        if *first != version {
            let text = format!("two states at index {index}: {first:?} and {version:?}");
            violations.push((text, vec![*id, operation.id]));
        }
        let Some(version) = version else { continue };
        let (digest, id) = digests
            .entry(version.value)
            .or_insert((&version.digest, operation.id));
        if *digest != version.digest {
            let text = format!("two digests for value {}", version.value);
            violations.push((text, vec![*id, operation.id]));
        }
    }
    CheckResult::from_violations("agreement", format!("{checked} answers"), violations)
}
