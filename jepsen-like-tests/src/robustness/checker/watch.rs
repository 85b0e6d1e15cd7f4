//! Checks that event streams deliver every event exactly once and in order.

use std::collections::{HashMap, HashSet};

use super::CheckResult;
use crate::robustness::history::{
    ClientAction, ClientOperation, OperationOutcome, OperationOutput, StreamEvent, fleet_name,
};

/// The events that one reader received over all its connections.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct ReceivedEvents {
    pub reader: usize,
    pub events: Vec<StreamEvent>,
    pub connections: usize,
    /// The error that stopped the reader permanently, if any.
    pub broken: Option<String>,
}

/// Checks that readers that started at the same index received the same events up to `until`, each once and in order. Every
/// acknowledged write after `from` must have an event.
pub fn check_event_streams(
    streams: &[ReceivedEvents],
    operations: &[ClientOperation],
    from: u64,
    until: u64,
) -> CheckResult {
    let mut violations = Vec::new();
    for stream in streams {
        check_order(stream, until, &mut violations);
    }
    let Some(longest) = streams.iter().max_by_key(|stream| stream.events.len()) else {
        return CheckResult::fail("watch", "there was no reader", Vec::new());
    };
    for stream in streams {
        compare_streams(longest, stream, until, &mut violations);
    }
    find_missing_writes(longest, operations, from, until, &mut violations);
    let connections: usize = streams.iter().map(|stream| stream.connections).sum();
    let summary = format!(
        "{} events to each of {} readers over {connections} connections",
        longest.events.len(),
        streams.len()
    );
    CheckResult::from_violations("watch", summary, violations)
}

type ViolationList = Vec<(String, Vec<usize>)>;

fn check_order(stream: &ReceivedEvents, until: u64, violations: &mut ViolationList) {
    let reader = stream.reader + 1;
    if let Some(reason) = &stream.broken {
        violations.push((format!("reader {reader}: {reason}"), Vec::new()));
    }
    for pair in stream.events.windows(2) {
        let (before, after) = (
            (pair[0].index, pair[0].position),
            (pair[1].index, pair[1].position),
        );
        if after <= before {
            let problem = if after == before {
                "repeated"
            } else {
                "out of order"
            };
            let text = format!("reader {reader}: event {after:?} after {before:?} is {problem}");
            violations.push((text, Vec::new()));
        }
    }
    let last = stream.events.last().map_or(0, |event| event.index);
    if last < until {
        let text = format!("reader {reader} ends at index {last}, before {until}");
        violations.push((text, Vec::new()));
    }
}

fn compare_streams(
    longest: &ReceivedEvents,
    other: &ReceivedEvents,
    until: u64,
    violations: &mut ViolationList,
) {
    let by_position = |stream: &ReceivedEvents| -> HashMap<(u64, u32), StreamEvent> {
        let in_range = stream.events.iter().filter(|event| event.index <= until);
        in_range
            .map(|event| ((event.index, event.position), event.clone()))
            .collect()
    };
    let (left, right) = (by_position(longest), by_position(other));
    let mut positions: Vec<_> = left.keys().chain(right.keys()).collect();
    positions.sort_unstable();
    positions.dedup();
    for position in positions {
        let text = match (left.get(position), right.get(position)) {
            (Some(left), Some(right)) if left == right => continue,
            (Some(_), Some(_)) => "differs between",
            _ => "is missing at one of",
        };
        let text = format!(
            "event {position:?} {text} readers {} and {}",
            longest.reader + 1,
            other.reader + 1
        );
        violations.push((text, Vec::new()));
    }
}

fn find_missing_writes(
    stream: &ReceivedEvents,
    operations: &[ClientOperation],
    from: u64,
    until: u64,
    violations: &mut ViolationList,
) {
    let published: HashSet<(u64, &str, u64)> = stream
        .events
        .iter()
        .filter(|event| event.kind == "version_published")
        .filter_map(|event| Some((event.index, event.fleet.as_deref()?, event.version?)))
        .collect();
    for operation in operations {
        let (
            ClientAction::Publish { key, .. },
            OperationOutcome::Ok(OperationOutput::Published { number, index }),
        ) = (&operation.action, &operation.outcome)
        else {
            continue;
        };
        let expected = *index > from && *index <= until;
        if expected && !published.contains(&(*index, fleet_name(*key).as_str(), *number)) {
            let text = format!("no event tells of version {number} of key {key} at index {index}");
            violations.push((text, vec![operation.id]));
        }
    }
}
