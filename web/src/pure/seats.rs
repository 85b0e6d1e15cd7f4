//! How many seats were taken, by what the events say.

use std::collections::BTreeMap;

use krakend_api::{Event, EventKind};

use super::chart::Sample;
use super::clock::{self, Zone};
use super::order::Ordered;

/// The most seats that were taken on each day of `range`, oldest first; days before the first event are not known.
///
/// The events (any order) say when a node took its seat and when it gave it back; `taken` is how many have one now, from which the
/// days are counted back. A seat that is kept for some minutes after a clean stop counts as given back.
#[must_use]
pub fn daily(events: &[Event], taken: u32, range: (i64, i64), zone: Zone) -> Vec<Sample> {
    let (from, to) = range;
    let mut told: Vec<(i64, &Event)> = events
        .iter()
        .filter_map(|e| Some((clock::parse(&e.time)?, e)))
        .collect();
    told.order_by_key(|(at, event)| (*at, event.index, event.position));
    let Some(first) = told.first().map(|t| t.0.max(from)) else {
        return Vec::new();
    };
    let changes = changes(&told);
    let mut out = Vec::new();
    let (mut now, mut left) = (i64::from(taken), changes.as_slice());
    let mut end = to;
    while end > first {
        let begin = zone.midnight(end - 1).max(first);
        let mut most = now;
        while let Some(((at, by), older)) = left.split_last()
            && *at >= begin
        {
            now -= by;
            most = most.max(now);
            left = older;
        }
        out.push(Sample {
            from: begin,
            to: end,
            value: Some(most.max(0) as f64),
        });
        end = begin;
    }
    out.reverse();
    out
}

/// When seats were taken (1) or given back (-1), oldest first.
fn changes(told: &[(i64, &Event)]) -> Vec<(i64, i64)> {
    let mut seated: BTreeMap<&str, bool> = BTreeMap::new();
    let mut out = Vec::new();
    for (at, event) in told {
        let Some(id) = event.subject_id.as_deref() else {
            continue;
        };
        // A node that is heard of for the first time had what its event ends, or lacked what it begins.
        let (now, before) = match event.kind {
            EventKind::NodeJoined => (true, false),
            EventKind::NodeActive | EventKind::NodeUnreachable => (true, true),
            EventKind::NodeDown | EventKind::NodeRemoved => (false, true),
            _ => continue,
        };
        match (seated.insert(id, now).unwrap_or(before), now) {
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
        let days = daily(&events, 2, range, Zone::Utc);
        let values: Vec<_> = days.iter().filter_map(|d| d.value).collect();
        // 11: b joins; 12: c joins; 14: c leaves at noon, so the day's most is still three.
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
        // A day begins where the reader is.
        let there = daily(&events, 2, range, Zone::East(330));
        assert_eq!(there[1].from, at("2026-11-11T18:30:00Z"));
        assert!(daily(&[], 2, range, Zone::Utc).is_empty());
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
        let values: Vec<_> = daily(&events, 1, range, Zone::Utc)
            .iter()
            .filter_map(|d| d.value)
            .collect();
        assert_eq!(values, [1.0, 1.0, 0.0, 1.0]);
    }
}
