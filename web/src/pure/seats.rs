//! Reconstructs past seat usage from events.

use std::collections::BTreeMap;

use krakend_api::{Event, EventKind};

use super::chart::ChartSample;
use super::clock::{self, TimeZone};
use super::sort::SortExt;

/// Returns the maximum number of seats in use on each day of `range`, oldest first. Days before the first event are unknown and
/// omitted.
///
/// The events, in any order, show when each node took and released its seat. The count works backwards from `in_use`, the current
/// number. A seat that is reserved for a few minutes after a clean shutdown counts as released.
#[must_use]
pub fn daily_max(
    events: &[Event],
    in_use: u32,
    range: (i64, i64),
    zone: TimeZone,
) -> Vec<ChartSample> {
    let (from, to) = range;
    let mut timed_events: Vec<(i64, &Event)> = events
        .iter()
        .filter_map(|e| Some((clock::parse(&e.time)?, e)))
        .collect();
    timed_events.order_by_key(|(at, event)| (*at, event.index, event.position));
    let Some(first) = timed_events.first().map(|t| t.0.max(from)) else {
        return Vec::new();
    };
    let changes = seat_changes(&timed_events);
    let mut out = Vec::new();
    let (mut count, mut remaining) = (i64::from(in_use), changes.as_slice());
    let mut end = to;
    while end > first {
        let start = zone.midnight(end - 1).max(first);
        let mut max = count;
        while let Some(((at, delta), older)) = remaining.split_last()
            && *at >= start
        {
            count -= delta;
            max = max.max(count);
            remaining = older;
        }
        out.push(ChartSample {
            from: start,
            to: end,
            value: Some(max.max(0) as f64),
        });
        end = start;
    }
    out.reverse();
    out
}

/// Returns the times at which a seat was taken (1) or released (-1), oldest first.
fn seat_changes(timed_events: &[(i64, &Event)]) -> Vec<(i64, i64)> {
    let mut seated: BTreeMap<&str, bool> = BTreeMap::new();
    let mut out = Vec::new();
    for (at, event) in timed_events {
        let Some(id) = event.subject_id.as_deref() else {
            continue;
        };
        // For a node's first event, infer from the event's kind whether the node had a seat before.
        let (has_seat, had_seat) = match event.kind {
            EventKind::NodeJoined => (true, false),
            EventKind::NodeActive | EventKind::NodeUnreachable => (true, true),
            EventKind::NodeDown | EventKind::NodeRemoved => (false, true),
            _ => continue,
        };
        match (seated.insert(id, has_seat).unwrap_or(had_seat), has_seat) {
            (false, true) => out.push((*at, 1)),
            (true, false) => out.push((*at, -1)),
            _ => {}
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(time: &str, kind: EventKind, id: &str) -> Event {
        Event {
            term: None,
            index: 1,
            position: 0,
            time: time.to_owned(),
            kind,
            fleet: None,
            subject_id: Some(id.to_owned()),
            subject_name: None,
            version: None,
            message: String::new(),
        }
    }

    fn at(text: &str) -> i64 {
        clock::parse(text).expect("valid")
    }

    #[test]
    fn seats_of_past_days_follow_from_those_of_now_and_the_events() {
        let events = [
            event("2026-11-14T12:00:00Z", EventKind::NodeRemoved, "c"),
            event("2026-11-14T08:00:00Z", EventKind::NodeActive, "b"),
            event("2026-11-14T07:00:00Z", EventKind::NodeUnreachable, "b"),
            event("2026-11-12T10:00:00Z", EventKind::NodeJoined, "c"),
            event("2026-11-11T11:00:00Z", EventKind::NodeJoined, "b"),
            event("2026-11-11T10:00:00Z", EventKind::GroupFormed, "g"),
        ];
        let range = (at("2026-11-01T00:00:00Z"), at("2026-11-15T06:00:00Z"));
        let days = daily_max(&events, 2, range, TimeZone::Utc);
        let values: Vec<_> = days.iter().filter_map(|d| d.value).collect();
        // Node b joins on the 11th and c on the 12th. Node c leaves at noon on the 14th, so that day's maximum is still three.
        assert_eq!(values, [2.0, 3.0, 3.0, 3.0, 2.0]);
        assert_eq!(
            days[0].from,
            at("2026-11-11T10:00:00Z"),
            "nothing is known before"
        );
        assert_eq!(days[1].from, at("2026-11-12T00:00:00Z"));
        assert_eq!(days.last().map(|d| d.to), Some(range.1));
        for pair in days.windows(2) {
            assert_eq!(pair[0].to, pair[1].from);
        }
        // Days start at midnight in the user's time zone.
        let local_days = daily_max(&events, 2, range, TimeZone::FixedOffset(330));
        assert_eq!(local_days[1].from, at("2026-11-11T18:30:00Z"));
        assert!(daily_max(&[], 2, range, TimeZone::Utc).is_empty());
    }

    #[test]
    fn a_node_that_is_down_and_then_removed_gives_one_seat_back() {
        let events = [
            event("2026-11-11T00:00:00Z", EventKind::GroupFormed, "g"),
            event("2026-11-12T10:00:00Z", EventKind::NodeDown, "b"),
            event("2026-11-13T10:00:00Z", EventKind::NodeRemoved, "b"),
            event("2026-11-14T10:00:00Z", EventKind::NodeActive, "b"),
        ];
        let range = (at("2026-11-11T00:00:00Z"), at("2026-11-14T20:00:00Z"));
        let values: Vec<_> = daily_max(&events, 1, range, TimeZone::Utc)
            .iter()
            .filter_map(|d| d.value)
            .collect();
        assert_eq!(values, [1.0, 1.0, 0.0, 1.0]);
    }
}
