//! Builds timelines of the licence's lifecycle, a node's states and the group's leaders.

use krakend_api::{Event, EventKind, License};

use super::clock;
use super::sort::SortExt;

const DAY_MS: i64 = 86_400_000;

/// A segment of a timeline. `from` and `to` are fractions of its length, from 0 to 1.
#[derive(Clone, Debug, PartialEq)]
pub struct TimelineSegment {
    pub from: f64,
    pub to: f64,
    /// A licence state (`valid`, `expiring`, `grace`, `free`), a node state, or `leader`.
    pub kind: &'static str,
    pub label: String,
    /// The start of the segment, in Unix milliseconds.
    pub at_ms: i64,
}

/// The licence's timeline, and today's position on it.
#[derive(Clone, Debug, PartialEq)]
pub struct LicenseTimeline {
    pub segments: Vec<TimelineSegment>,
    pub today: f64,
}

/// Builds the timeline from 90 days before expiry (or from today, if that is earlier) to a few days after the grace period.
/// Returns `None` if the licence never expires.
#[must_use]
pub fn license_timeline(license: &License, now_ms: i64) -> Option<LicenseTimeline> {
    let end = clock::parse(license.expires_at.as_deref()?)?;
    let grace = license
        .grace_ends_at
        .as_deref()
        .and_then(clock::parse)
        .unwrap_or(end)
        .max(end);
    let valid_from = license.not_before.as_deref().and_then(clock::parse);
    let from = (end - 90 * DAY_MS).min(now_ms - 3 * DAY_MS);
    let from = valid_from.map_or(from, |valid_from| from.max(valid_from.min(now_ms)));
    let to = (grace + (grace - from) / 16).max(now_ms + (now_ms - from) / 40);
    let boundaries = [
        (from, "valid", "valid, reminder at 90 d".to_owned()),
        (end - 30 * DAY_MS, "expiring", "expiring, 30 d".to_owned()),
        (end - 15 * DAY_MS, "expiring", "15 d".to_owned()),
        (end - 7 * DAY_MS, "expiring", "7 d".to_owned()),
        (end, "grace", format!("grace, {} d", (grace - end) / DAY_MS)),
        (grace, "free", "free".to_owned()),
    ];
    let fraction = |at: i64| (at - from) as f64 / (to - from).max(1) as f64;
    let mut segments = Vec::new();
    for (n, (at, kind, label)) in boundaries.iter().enumerate() {
        let next = boundaries.get(n + 1).map_or(to, |boundary| boundary.0);
        let start = (*at).max(from);
        if next > start {
            segments.push(TimelineSegment {
                from: fraction(start),
                to: fraction(next),
                kind,
                label: label.clone(),
                at_ms: start,
            });
        }
    }
    Some(LicenseTimeline {
        segments,
        today: fraction(now_ms).clamp(0.0, 1.0),
    })
}

/// Reconstructs a node's states during `range` from its events, which may be in any order. The node counts as active from
/// `joined_ms` until its first event.
#[must_use]
pub fn node_history(
    events: &[Event],
    node_id: &str,
    joined_ms: Option<i64>,
    range: (i64, i64),
) -> Vec<TimelineSegment> {
    let (from, to) = range;
    let mut changes: Vec<(i64, &'static str)> = events
        .iter()
        .filter(|e| e.subject_id.as_deref() == Some(node_id))
        .filter_map(|e| Some((clock::parse(&e.time)?, state_after(e.kind)?)))
        .collect();
    changes.order_by_key(|change| change.0);
    if let Some(joined) = joined_ms
        && changes.first().is_none_or(|first| first.0 > joined)
    {
        changes.insert(0, (joined, "active"));
    }
    let fraction = |at: i64| (at.clamp(from, to) - from) as f64 / (to - from).max(1) as f64;
    let mut out: Vec<TimelineSegment> = Vec::new();
    for (n, (at, kind)) in changes.iter().enumerate() {
        let next = changes.get(n + 1).map_or(to, |c| c.0);
        if next <= from || *at >= to {
            continue;
        }
        match out.last_mut() {
            Some(last) if last.kind == *kind => last.to = fraction(next),
            _ => out.push(TimelineSegment {
                from: fraction(*at),
                to: fraction(next),
                kind,
                label: (*kind).to_owned(),
                at_ms: *at,
            }),
        }
    }
    out
}

fn state_after(kind: EventKind) -> Option<&'static str> {
    Some(match kind {
        EventKind::NodeJoined | EventKind::NodeActive => "active",
        EventKind::NodeUnreachable => "unreachable",
        EventKind::NodeDown => "down",
        EventKind::NodeRemoved => "removed",
        _ => return None,
    })
}

/// Time in each state, the longest first, in milliseconds.
#[must_use]
pub fn totals(segments: &[TimelineSegment], range: (i64, i64)) -> Vec<(&'static str, i64)> {
    let span = (range.1 - range.0) as f64;
    let mut out: Vec<(&'static str, i64)> = Vec::new();
    for segment in segments {
        let ms = ((segment.to - segment.from) * span).round() as i64;
        match out.iter_mut().find(|(kind, _)| *kind == segment.kind) {
            Some((_, sum)) => *sum += ms,
            None => out.push((segment.kind, ms)),
        }
    }
    out.order_by_key(|total| std::cmp::Reverse(total.1));
    out
}

/// Returns the name and timeline segment of each leader during `range`.
#[must_use]
pub fn leaders(events: &[Event], range: (i64, i64)) -> Vec<(String, TimelineSegment)> {
    let (from, to) = range;
    let mut changes: Vec<(i64, &Event)> = events
        .iter()
        .filter(|e| e.kind == EventKind::LeaderElected)
        .filter_map(|e| Some((clock::parse(&e.time)?, e)))
        .collect();
    changes.order_by_key(|change| (change.0, change.1.index));
    let fraction = |at: i64| (at.clamp(from, to) - from) as f64 / (to - from).max(1) as f64;
    let ends: Vec<i64> = changes.iter().skip(1).map(|c| c.0).chain([to]).collect();
    changes
        .iter()
        .zip(ends)
        .filter(|((at, _), end)| *end > from && *at < to)
        .filter_map(|((at, event), end)| {
            Some((
                event.subject_name.clone()?,
                TimelineSegment {
                    from: fraction(*at),
                    to: fraction(end),
                    kind: "leader",
                    label: event.term.map_or_else(String::new, |t| format!("term {t}")),
                    at_ms: *at,
                },
            ))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use krakend_api::LicenseState;

    fn at(text: &str) -> i64 {
        clock::parse(text).expect("valid")
    }

    fn event(time: &str, kind: EventKind, name: &str) -> Event {
        Event {
            index: 1,
            position: 0,
            time: time.to_owned(),
            kind,
            fleet: None,
            subject_id: Some("n".to_owned()),
            subject_name: Some(name.to_owned()),
            version: None,
            term: Some(47),
            message: String::new(),
        }
    }

    #[test]
    fn a_licence_goes_through_all_its_stretches_without_holes() {
        let license = License {
            state: LicenseState::Expiring,
            subscriber: Some("Acme".to_owned()),
            level: "business".to_owned(),
            max_nodes: 15,
            seats_used: 12,
            over_by: 0,
            features: Vec::new(),
            not_before: Some("2025-12-14T00:00:00Z".to_owned()),
            expires_at: Some("2026-12-14T00:00:00Z".to_owned()),
            grace_ends_at: Some("2026-12-28T00:00:00Z".to_owned()),
            days_left: Some(27),
            free_max_nodes: 3,
            group: None,
            notice_days: Some(30),
            checks: Vec::new(),
            installed_by: None,
            installed_at: None,
            signed_with: None,
        };
        let timeline = license_timeline(&license, at("2026-11-17T00:00:00Z")).expect("it ends");
        let kinds: Vec<_> = timeline.segments.iter().map(|s| s.kind).collect();
        assert_eq!(
            kinds,
            ["valid", "expiring", "expiring", "expiring", "grace", "free"]
        );
        for pair in timeline.segments.windows(2) {
            assert!((pair[0].to - pair[1].from).abs() < 1e-9);
        }
        assert!((timeline.segments[5].to - 1.0).abs() < 1e-9);
        assert!(
            timeline.today > timeline.segments[1].from && timeline.today < timeline.segments[1].to
        );
        let endless = License {
            expires_at: None,
            ..license
        };
        assert!(super::license_timeline(&endless, 0).is_none());
    }

    #[test]
    fn a_nodes_history_is_what_its_events_say() {
        let range = (at("2026-11-01T00:00:00Z"), at("2026-11-11T00:00:00Z"));
        let events = [
            event("2026-11-09T00:00:00Z", EventKind::NodeActive, "a"),
            event("2026-11-08T00:00:00Z", EventKind::NodeUnreachable, "a"),
            event("2026-11-03T00:00:00Z", EventKind::VersionApplied, "a"),
        ];
        let joined = Some(at("2026-10-01T00:00:00Z"));
        let line = node_history(&events, "n", joined, range);
        let kinds: Vec<_> = line.iter().map(|s| s.kind).collect();
        assert_eq!(kinds, ["active", "unreachable", "active"]);
        assert_eq!(totals(&line, range)[0], ("active", 9 * DAY_MS));
        assert!(node_history(&events, "other", None, range).is_empty());
    }

    #[test]
    fn leaders_follow_each_other() {
        let range = (at("2026-11-01T00:00:00Z"), at("2026-11-02T00:00:00Z"));
        let events = [
            event("2026-11-01T12:00:00Z", EventKind::LeaderElected, "cm-2"),
            event("2026-10-20T12:00:00Z", EventKind::LeaderElected, "cm-1"),
        ];
        let terms = leaders(&events, range);
        assert_eq!(terms.len(), 2);
        assert_eq!(
            (terms[0].0.as_str(), terms[0].1.from, terms[0].1.to),
            ("cm-1", 0.0, 0.5)
        );
        assert_eq!(terms[1].1.label, "term 47");
    }
}
