//! Checks the version chains that the managers list at the end of a run against the history of writes.

use std::collections::HashMap;

use super::CheckResult;
use crate::robustness::history::{
    ClientAction, ClientOperation, OperationOutcome, OperationOutput,
};

/// Every manager lists at least this many of a fleet's newest versions. Older versions may be pruned, so lists read at different
/// times can start differently.
const MIN_RETAINED_VERSIONS: u64 = 10_000;

/// A version as a manager lists it at the end of a run.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct ListedVersion {
    pub number: u64,
    pub value: u64,
    pub digest: String,
    pub parent: Option<String>,
}

/// All versions that one manager lists at the end of a run, as one chain per key.
pub type VersionChains = Vec<Vec<ListedVersion>>;

/// Checks the version lists read from every manager at the end. They must be identical, and each version's parent must be its
/// predecessor. Every acknowledged write must appear once, under its key and number, and no failed write may appear. Only
/// versions older than the newest ten thousand may be missing.
pub fn check_chains(lists: &[VersionChains], operations: &[ClientOperation]) -> CheckResult {
    let Some(keys) = lists.iter().map(Vec::len).min() else {
        return CheckResult::fail("chain", "no manager listed its versions", Vec::new());
    };
    let mut violations = Vec::new();
    for key in 0..keys {
        let key_lists: Vec<&Vec<ListedVersion>> = lists.iter().map(|chains| &chains[key]).collect();
        check_key(key, &key_lists, operations, &mut violations);
    }
    let unlisted = operations.iter().filter(|operation| {
        let acknowledged = matches!(
            operation.outcome,
            OperationOutcome::Ok(OperationOutput::Published { .. })
        );
        acknowledged && operation.action.key().is_some_and(|key| key >= keys)
    });
    violations.extend(unlisted.map(|operation| {
        let text = format!("operation {}: its key is not listed", operation.id);
        (text, vec![operation.id])
    }));
    let versions: usize = lists[0].iter().map(Vec::len).sum();
    let summary = format!("{versions} versions of {keys} keys");
    CheckResult::from_violations("chain", summary, violations)
}

fn check_key(
    key: usize,
    lists: &[&Vec<ListedVersion>],
    operations: &[ClientOperation],
    violations: &mut Vec<(String, Vec<usize>)>,
) {
    let common_start = lists
        .iter()
        .map(|list| first_number(list))
        .max()
        .unwrap_or(1);
    for list in lists {
        let newest = list.last().map_or(0, |version| version.number);
        if first_number(list) > 1 && newest < first_number(list) + MIN_RETAINED_VERSIONS - 1 {
            let text = format!(
                "the versions of key {key} begin with {} of {newest}",
                first_number(list)
            );
            violations.push((text, Vec::new()));
        }
    }
    let list = versions_from(lists[0], common_start);
    for (index, other) in lists.iter().enumerate().skip(1) {
        if versions_from(other, common_start) != list {
            let text = format!(
                "the first manager and number {} list different versions of key {key}",
                index + 1
            );
            violations.push((text, Vec::new()));
        }
    }
    let mut parent: Option<&str> = None;
    let mut numbers: HashMap<u64, Vec<u64>> = HashMap::new();
    for (index, version) in list.iter().enumerate() {
        let follows = index == 0 && common_start > 1 || version.parent.as_deref() == parent;
        if version.number != common_start + index as u64 || !follows {
            let text = format!(
                "version {} of key {key} does not follow the one before",
                version.number
            );
            violations.push((text, Vec::new()));
        }
        parent = Some(&version.digest);
        numbers
            .entry(version.value)
            .or_default()
            .push(version.number);
    }
    let key_operations = operations
        .iter()
        .filter(|operation| operation.action.key() == Some(key));
    for operation in key_operations {
        let ClientAction::Publish { value, keyed, .. } = operation.action else {
            continue;
        };
        let found = numbers.remove(&value).unwrap_or_default();
        let is_pruned = matches!(
            operation.outcome,
            OperationOutcome::Ok(OperationOutput::Published { number, .. }) if number < common_start
        );
        if is_pruned && found.is_empty() {
            continue;
        }
        if let Some(text) = find_violation(operation, keyed, &found) {
            violations.push((format!("{text} (value {value})"), vec![operation.id]));
        }
    }
    for value in numbers.into_keys() {
        violations.push((
            format!("a version of key {key} with value {value} that nobody published"),
            Vec::new(),
        ));
    }
}

fn first_number(list: &[ListedVersion]) -> u64 {
    list.first().map_or(1, |version| version.number)
}

fn versions_from(list: &[ListedVersion], number: u64) -> Vec<&ListedVersion> {
    let known = list.iter().filter(|version| version.number >= number);
    known.collect()
}

fn find_violation(operation: &ClientOperation, keyed: bool, found: &[u64]) -> Option<String> {
    let id = operation.id;
    match &operation.outcome {
        OperationOutcome::Ok(OperationOutput::Published { number, .. }) => match found {
            [one] if one == number => None,
            [] => Some(format!(
                "operation {id}: acknowledged version {number} is lost"
            )),
            other => Some(format!(
                "operation {id}: acknowledged as version {number}, listed as {other:?}"
            )),
        },
        OperationOutcome::Conflict if !found.is_empty() && keyed => Some(format!(
            "operation {id}: resent with one Idempotency-Key, it was refused for its own first success"
        )),
        OperationOutcome::Conflict | OperationOutcome::Failed(_) if !found.is_empty() => Some(
            format!("operation {id}: said to have failed, listed as {found:?}"),
        ),
        _ if found.len() > 1 => Some(format!("operation {id}: happened {} times", found.len())),
        _ => None,
    }
}
