//! Derives the state's time from log timestamps, and decides whether a leader's clock can be trusted. All functions are pure:
//! callers pass in the clock readings.

use std::collections::BTreeMap;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{Command, ManagerId, Millis};

/// A log timestamp that is more than this far ahead of the replicated state's time counts as a clock jump. The state's time does
/// not follow it until an operator confirms the jump.
pub const MAX_JUMP_MS: u64 = 3_600_000;
/// A leader whose clock differs from a quorum's median by more than this does not timestamp any entries.
pub const MAX_OFFSET_MS: u64 = 5_000;

/// The clock problems in the replicated state: a forward jump of a leader's clock that no operator has confirmed yet, and the
/// managers with skewed clocks. The state's time is in `ClusterMeta`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockRecord {
    pub hold: Option<ClockHold>,
    /// The managers whose clocks are skewed, each with how many milliseconds it was ahead of the voters' median clock when the
    /// skew was detected.
    pub skewed: OrdMap<ManagerId, i64>,
}

/// Records that a leader's clock jumped forward by more than [`MAX_JUMP_MS`]. Until an operator confirms or resets the clock,
/// decisions on leases, the licence and node removal use the time before that jump.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockHold {
    /// The replicated state's time before the leader's clock jumped forward.
    pub from_ms: Millis,
    /// The log timestamp that was too far ahead of the state's time to be accepted.
    pub to_ms: Millis,
    /// Log index of the entry whose timestamp was too far ahead.
    pub index: u64,
    /// The leader whose clock jumped forward, if known.
    pub by: Option<ManagerId>,
    /// How far the leader's clock jumped forward. This offset is subtracted from later timestamps that are equally far ahead, so
    /// that the state's time advances at the normal rate.
    pub ahead_ms: u64,
}

/// The result of applying an entry's timestamp to the state's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockAdvance {
    pub now: Millis,
    /// Set if the timestamp was rejected for being more than [`MAX_JUMP_MS`] ahead of the state's time. Holds how far ahead it
    /// was.
    pub jumped_ms: Option<u64>,
}

/// Returns the state's time after a log entry with this timestamp. The time never goes back and, once set, advances by at most
/// [`MAX_JUMP_MS`] per entry.
pub fn advance_time(now: Millis, hold: Option<&ClockHold>, timestamp: Millis) -> ClockAdvance {
    let accept = |time: Millis| ClockAdvance {
        now: now.max(time),
        jumped_ms: None,
    };
    let is_plausible = |time: Millis| time.saturating_sub(now) <= MAX_JUMP_MS;
    // A group's first timestamp is always accepted, because there is nothing to compare it with.
    if now == 0 || is_plausible(timestamp) {
        return accept(timestamp);
    }
    if let Some(hold) = hold {
        let adjusted = timestamp.saturating_sub(hold.ahead_ms);
        if is_plausible(adjusted) {
            return accept(adjusted);
        }
    }
    ClockAdvance {
        now,
        jumped_ms: Some(timestamp.saturating_sub(now)),
    }
}

/// The result of comparing this manager's clock with those of the other voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockVerdict {
    /// Fewer than a quorum of clocks were read, so the skew is unknown.
    Unknown,
    /// This manager's clock is within [`MAX_OFFSET_MS`] of the voters' median clock. `ahead_ms` is its offset, positive if it is
    /// ahead.
    InSync {
        ahead_ms: i64,
    },
    Skewed {
        ahead_ms: i64,
    },
}

/// Compares this voter's clock with the median of all readings. `others` holds the other voters' clocks minus ours, in
/// milliseconds. With an even number of readings, the nearer of the two middle values is used: when two clocks disagree it is
/// impossible to know which is wrong, and that must not stop a group of two.
pub fn check_clock_skew(others: &[i64], voters: usize) -> ClockVerdict {
    if others.len() + 1 < voters / 2 + 1 {
        return ClockVerdict::Unknown;
    }
    let ahead_ms = ahead_of_median(0, others);
    if ahead_ms.unsigned_abs() > MAX_OFFSET_MS {
        ClockVerdict::Skewed { ahead_ms }
    } else {
        ClockVerdict::InSync { ahead_ms }
    }
}

/// Returns how far `own` is ahead of the median of all readings, including `own`.
fn ahead_of_median(own: i64, others: &[i64]) -> i64 {
    let mut all = others.to_vec();
    all.push(own);
    all.sort_unstable();
    let (low, high) = (all[(all.len() - 1) / 2], all[all.len() / 2]);
    if own < low {
        own.saturating_sub(low)
    } else if own > high {
        own.saturating_sub(high)
    } else {
        0
    }
}

/// Returns the clock reports that the leader must propose: for voters whose clocks have become skewed, and for skewed managers
/// that are back in sync or no longer vote. `readings` holds all voter clocks that were read, including the leader's, on any
/// common scale.
pub fn plan_clock_reports(
    readings: &BTreeMap<ManagerId, i64>,
    voters: &[ManagerId],
    known_skews: &OrdMap<ManagerId, i64>,
) -> Vec<Command> {
    let former_voters = known_skews.keys().filter(|id| !voters.contains(id));
    let mut reports: Vec<_> = former_voters
        .map(|id| Command::ReportClock {
            manager_id: *id,
            ahead_ms: None,
        })
        .collect();
    if readings.len() < voters.len() / 2 + 1 {
        return reports;
    }
    let report = |(id, own): (&ManagerId, &i64)| {
        let others = readings.iter().filter(|(other, _)| *other != id);
        let others: Vec<i64> = others.map(|(_, reading)| *reading).collect();
        let ahead_ms = ahead_of_median(*own, &others);
        let is_skewed = ahead_ms.unsigned_abs() > MAX_OFFSET_MS;
        // Hysteresis, so that a clock near the limit is not reported repeatedly.
        let is_in_sync = ahead_ms.unsigned_abs() <= MAX_OFFSET_MS / 2;
        let is_reported = known_skews.contains_key(id);
        let ahead_ms = if !is_reported && is_skewed {
            Some(ahead_ms)
        } else if is_reported && is_in_sync {
            None
        } else {
            return None;
        };
        Some(Command::ReportClock {
            manager_id: *id,
            ahead_ms,
        })
    };
    reports.extend(readings.iter().filter_map(report));
    reports
}

/// Formats a duration for display, in the largest unit that fits at least twice.
pub fn format_duration(ms: u64) -> String {
    const UNITS: [(u64, &str); 4] = [
        (86_400_000, "days"),
        (3_600_000, "hours"),
        (60_000, "minutes"),
        (1_000, "seconds"),
    ];
    let unit = UNITS.iter().find(|(length, _)| ms >= 2 * length);
    match unit {
        Some((length, name)) => format!("{} {name}", ms / length),
        None => format!("{ms} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;
    const YEAR: u64 = 365 * 86_400_000;

    fn hold(ahead_ms: u64) -> ClockHold {
        ClockHold {
            from_ms: NOW,
            to_ms: NOW + ahead_ms,
            index: 7,
            by: None,
            ahead_ms,
        }
    }

    #[test]
    fn time_follows_stamps_and_never_goes_back() {
        assert_eq!(advance_time(0, None, NOW).now, NOW);
        assert_eq!(advance_time(NOW, None, NOW + 5).now, NOW + 5);
        assert_eq!(advance_time(NOW, None, NOW - YEAR).now, NOW);
        assert_eq!(advance_time(NOW, None, NOW - YEAR).jumped_ms, None);
    }

    #[test]
    fn a_stamp_more_than_an_hour_ahead_is_not_believed() {
        let edge = advance_time(NOW, None, NOW + MAX_JUMP_MS);
        assert_eq!((edge.now, edge.jumped_ms), (NOW + MAX_JUMP_MS, None));
        let beyond = advance_time(NOW, None, NOW + MAX_JUMP_MS + 1);
        assert_eq!(beyond.now, NOW);
        assert_eq!(beyond.jumped_ms, Some(MAX_JUMP_MS + 1));
    }

    #[test]
    fn during_a_clock_hold_time_advances_at_the_normal_rate_under_any_leader() {
        let held = hold(YEAR);
        let same_clock = advance_time(NOW, Some(&held), NOW + YEAR + 30_000);
        assert_eq!((same_clock.now, same_clock.jumped_ms), (NOW + 30_000, None));
        let right_clock = advance_time(NOW + 30_000, Some(&held), NOW + 40_000);
        assert_eq!(
            (right_clock.now, right_clock.jumped_ms),
            (NOW + 40_000, None)
        );
        let other_jump = advance_time(NOW, Some(&held), NOW + 3 * YEAR);
        assert_eq!(
            (other_jump.now, other_jump.jumped_ms),
            (NOW, Some(3 * YEAR))
        );
    }

    #[test]
    fn a_clock_is_judged_by_the_median_of_a_quorum() {
        let skewed = |ahead_ms| ClockVerdict::Skewed { ahead_ms };
        let in_sync = |ahead_ms| ClockVerdict::InSync { ahead_ms };
        assert_eq!(check_clock_skew(&[], 3), ClockVerdict::Unknown);
        assert_eq!(check_clock_skew(&[], 1), in_sync(0));
        assert_eq!(check_clock_skew(&[10, -10], 3), in_sync(0));
        assert_eq!(check_clock_skew(&[-5_001, -6_000], 3), skewed(5_001));
        assert_eq!(check_clock_skew(&[-5_000, -6_000], 3), in_sync(5_000));
        assert_eq!(check_clock_skew(&[90_000, 90_001], 3), skewed(-90_000));
        // Another voter's clock is skewed, not this voter's.
        assert_eq!(check_clock_skew(&[3, i64::MAX / 2], 3), in_sync(-3));
        // With only two readings, it is impossible to know which clock is wrong.
        assert_eq!(check_clock_skew(&[90_000], 2), in_sync(0));
        assert_eq!(check_clock_skew(&[90_000], 3), in_sync(0));
        assert_eq!(
            check_clock_skew(&[90_000, 90_000, 90_000], 5),
            skewed(-90_000)
        );
    }

    #[test]
    fn a_clock_that_is_off_is_reported_once_and_again_when_it_is_right() {
        let id = uuid::Uuid::from_u128;
        let mut readings = BTreeMap::from([(id(1), 0), (id(2), 100), (id(3), 60_000)]);
        let voters = [1, 2, 3].map(id);
        let mut known_skews = OrdMap::new();
        let reports = plan_clock_reports(&readings, &voters, &known_skews);
        assert!(
            matches!(&reports[..], [Command::ReportClock { manager_id, ahead_ms: Some(59_900) }] if *manager_id == id(3)),
            "{reports:?}"
        );
        known_skews.insert(id(3), 59_900);
        assert!(plan_clock_reports(&readings, &voters, &known_skews).is_empty());
        readings.insert(id(3), 4_000);
        assert!(
            plan_clock_reports(&readings, &voters, &known_skews).is_empty(),
            "not yet"
        );
        readings.insert(id(3), 50);
        let reports = plan_clock_reports(&readings, &voters, &known_skews);
        assert!(matches!(
            &reports[..],
            [Command::ReportClock { ahead_ms: None, .. }]
        ));
        assert!(
            plan_clock_reports(&readings, &[1, 2, 3, 4, 5, 6, 7].map(id), &known_skews).is_empty(),
            "no quorum"
        );
    }

    #[test]
    fn a_wrong_clock_is_forgotten_with_its_manager() {
        let id = uuid::Uuid::from_u128;
        let known_skews = OrdMap::unit(id(3), 60_000);
        let reports = plan_clock_reports(&BTreeMap::new(), &[1, 2, 4].map(id), &known_skews);
        assert!(
            matches!(&reports[..], [Command::ReportClock { manager_id, ahead_ms: None }] if *manager_id == id(3)),
            "{reports:?}"
        );
    }

    #[test]
    fn durations_are_formatted_in_their_largest_unit() {
        assert_eq!(format_duration(YEAR), "365 days");
        assert_eq!(format_duration(7_200_000), "2 hours");
        assert_eq!(format_duration(5_001), "5 seconds");
        assert_eq!(format_duration(900), "900 ms");
    }
}
