//! Measures gossip propagation: the time between the first and the last manager learning that a member has departed.
//!
//! Each manager reports how long ago it learned of the departure, by its monotonic clock, and the leader subtracts that from the
//! report's arrival time. No two clocks are compared, and the error is the latency of one message between managers. Joins are not
//! measured, because a joining member contacts all managers directly.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use krakend_gossip::GossipMember;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Maximum number of departures that a manager reports or a leader tracks at a time. Beyond that, all managers retain the same
/// subset: the lowest ids.
const MAX_TRACKED_MEMBERS: usize = 64;
/// Within this time every manager has reported a departure that it learned of.
const COLLECTION_WINDOW: Duration = Duration::from_secs(30);
const DAY_MS: u64 = 86_400_000;
/// Maximum number of results that are retained, each for at most a day.
const MAX_RESULTS: usize = 100;

/// Whether the member is down or has left. A suspicion does not count, because each manager may raise it independently.
pub fn has_departed(member: &GossipMember) -> bool {
    !member.state.is_active()
}

/// The departures that this manager has learned of but not yet reported to the leader.
#[derive(Debug, Default)]
pub struct UnreportedDepartures(BTreeMap<Uuid, Instant>);

impl UnreportedDepartures {
    pub fn record(&mut self, departed: Uuid, now: Instant) {
        self.0.entry(departed).or_insert(now);
        if self.0.len() > MAX_TRACKED_MEMBERS {
            self.0.pop_last();
        }
    }

    /// Returns the departures with their ages in milliseconds, and drops those that are too old to compare.
    pub fn ages(&mut self, now: Instant) -> Vec<(Uuid, u64)> {
        let age = |at: &Instant| now.saturating_duration_since(*at);
        self.0.retain(|_, at| age(at) < COLLECTION_WINDOW);
        let ages = self.0.iter().map(|(it, at)| (*it, age(at).as_millis()));
        ages.map(|(it, ms)| (it, ms as u64)).collect()
    }

    /// Removes the departures that the leader has received.
    pub fn forget(&mut self, reported: &[(Uuid, u64)]) {
        for (departed, _) in reported {
            self.0.remove(departed);
        }
    }
}

/// How long one departure took to reach all managers, and when that was measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PropagationSample {
    pub at_ms: u64,
    pub took_ms: u64,
}

/// Combines the managers' reports into propagation times, on the leader.
#[derive(Debug, Default)]
pub struct PropagationTracker {
    /// For each departed member, when each manager learned of the departure.
    pending: BTreeMap<Uuid, BTreeMap<Uuid, Instant>>,
    results: VecDeque<PropagationSample>,
}

impl PropagationTracker {
    /// Records the departures in a report from `manager` that arrived at `now`.
    pub fn record_report(&mut self, manager: Uuid, arrivals: &[(Uuid, u64)], now: Instant) {
        for (departed, age_ms) in arrivals {
            let Some(at) = now.checked_sub(Duration::from_millis(*age_ms)) else {
                continue;
            };
            let by_manager = self.pending.entry(*departed).or_default();
            by_manager.entry(manager).or_insert(at);
            if self.pending.len() > MAX_TRACKED_MEMBERS {
                self.pending.pop_last();
            }
        }
    }

    /// Computes results for the departures older than `COLLECTION_WINDOW`. `managers` are those that currently send reports.
    pub fn finalize(&mut self, now: Instant, now_ms: u64, managers: &BTreeSet<Uuid>) {
        let results = &mut self.results;
        self.pending.retain(|departed, arrivals| {
            let first = arrivals.values().min();
            let is_pending =
                first.is_some_and(|it| now.saturating_duration_since(*it) < COLLECTION_WINDOW);
            if !is_pending && let Some(duration) = propagation_time(*departed, arrivals, managers) {
                results.push_back(PropagationSample {
                    at_ms: now_ms,
                    took_ms: duration.as_millis() as u64,
                });
            }
            is_pending
        });
        let is_expired = |it: &PropagationSample| it.at_ms + DAY_MS < now_ms;
        while results.len() > MAX_RESULTS || results.front().is_some_and(is_expired) {
            results.pop_front();
        }
    }

    pub fn results(&self) -> Vec<PropagationSample> {
        self.results.iter().copied().collect()
    }

    /// Replaces the results with those received from the leader.
    pub fn replace_results(&mut self, results: &[PropagationSample]) {
        self.pending.clear();
        self.results = results.iter().take(MAX_RESULTS).copied().collect();
    }
}

/// `None` unless all managers, and at least two, learned of the departure: one that did not may have been offline. A departed
/// manager is not expected to report its own departure.
fn propagation_time(
    departed: Uuid,
    arrivals: &BTreeMap<Uuid, Instant>,
    managers: &BTreeSet<Uuid>,
) -> Option<Duration> {
    let others = managers.iter().filter(|id| **id != departed);
    let times: Option<BTreeSet<Instant>> = others.map(|id| arrivals.get(id).copied()).collect();
    let times = times.filter(|_| arrivals.len() >= 2)?;
    Some(*times.last()? - *times.first()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: Uuid = Uuid::from_u128(9);

    fn managers(count: u128) -> BTreeSet<Uuid> {
        (1..=count).map(Uuid::from_u128).collect()
    }

    /// Simulates three managers that learn of a departure at the given milliseconds, and report it after different delays.
    fn propagation(departed: Uuid, arrivals: &[(u128, u64)]) -> Vec<PropagationSample> {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut propagation = PropagationTracker::default();
        for (manager, ms) in arrivals {
            let delay_ms = 1_000 * *manager as u64;
            propagation.record_report(
                Uuid::from_u128(*manager),
                &[(departed, delay_ms)],
                at(ms + delay_ms),
            );
        }
        propagation.finalize(at(20_000), 7, &managers(3));
        assert!(
            propagation.results().is_empty(),
            "somebody may still tell it"
        );
        propagation.finalize(at(40_000), 7, &managers(3));
        assert!(propagation.pending.is_empty());
        propagation.results()
    }

    #[test]
    fn propagation_time_spans_from_the_first_manager_to_the_last() {
        let samples = propagation(NODE, &[(2, 350), (1, 0), (3, 900)]);
        assert_eq!(
            samples,
            [PropagationSample {
                at_ms: 7,
                took_ms: 900
            }]
        );
    }

    #[test]
    fn a_sample_needs_every_manager_except_the_departed_one() {
        assert!(propagation(NODE, &[(1, 0), (2, 350)]).is_empty());
        let third_manager = Uuid::from_u128(3);
        let samples = propagation(third_manager, &[(1, 0), (2, 350)]);
        assert_eq!(samples.first().map(|it| it.took_ms), Some(350));
        assert!(propagation(third_manager, &[(1, 0)]).is_empty());
    }

    #[test]
    fn all_managers_track_the_same_subset_of_many_departures() {
        let now = Instant::now();
        let (mut up, mut down) = (
            UnreportedDepartures::default(),
            UnreportedDepartures::default(),
        );
        for n in 0..500 {
            up.record(Uuid::from_u128(n), now);
            down.record(Uuid::from_u128(499 - n), now);
        }
        let retained = up.ages(now);
        assert_eq!(retained.len(), MAX_TRACKED_MEMBERS);
        assert_eq!(retained, down.ages(now));
        up.forget(&retained);
        assert!(up.ages(now).is_empty());
        assert!(down.ages(now + COLLECTION_WINDOW).is_empty(), "too old");
    }

    #[test]
    fn results_are_bounded_and_a_day_old_at_most() {
        let mut propagation = PropagationTracker::default();
        let sample = |at_ms| PropagationSample { at_ms, took_ms: 1 };
        propagation.replace_results(&(0..500).map(sample).collect::<Vec<_>>());
        assert_eq!(propagation.results().len(), MAX_RESULTS);
        propagation.finalize(Instant::now(), DAY_MS + 50, &managers(3));
        assert_eq!(propagation.results().first(), Some(&sample(50)));
    }
}
