//! Finds the nodes whose requests fail while those of the other nodes do not.

use super::failures::{MAX_FINDINGS_PER_KIND, most_important};
use super::recent_counts::{CountedSeries, FailureClass, MinuteCounts, RequestCounts, sum};
use super::version_timeline::TOTAL;
use super::{FleetHealthCheck, HealthFinding, HealthSymptom};
use crate::series::{
    LIVE_WINDOW_MS, MINUTE_MS, NO_ROUTE, SeriesKind, TieredWindowKey, WindowTier, align_down,
};
use crate::{NodeId, NodeRecord, RolloutPhase};

impl FleetHealthCheck<'_> {
    pub(super) fn check_nodes(&self, out: &mut Vec<HealthFinding>) {
        let (mut failing, mut others) = (Vec::new(), MinuteCounts::default());
        for node in self.state.undrained_nodes(self.fleet) {
            let (id, mut minutes) = (node.id, MinuteCounts::default());
            for start in self.minutes() {
                let key = TieredWindowKey::for_node(WindowTier::NodeMinute, start, self.fleet, id);
                let Some(window) = self.state.series(&key) else {
                    continue;
                };
                if let Some(series) = window.find(SeriesKind::Total, "", "") {
                    minutes.set(self.minute - start, RequestCounts::from_series(&series));
                }
            }
            let symptom = |requests, failed| HealthSymptom::Node {
                id,
                requests,
                failed,
            };
            match self.assess(&minutes, self.limits.individual_error_rate, symptom) {
                Some(failure) if !failure.is_open && self.is_explained_by_rollout(node) => {}
                Some(failure) => failing.push(((id, minutes), failure)),
                None => others.add(&minutes),
            }
        }
        // If the other nodes fail nearly as often, or have no requests, the finding about the fleet covers the problem.
        // Only the same minutes are compared, because a quiet node's recent counts reach back further than a busy one's.
        failing.retain(|((id, minutes), it)| {
            let (own, same_minutes) = (
                minutes.during_failures_of(minutes),
                others.during_failures_of(minutes),
            );
            if it.is_open {
                others.recent().total > 0
            } else {
                // A node that the limit on findings held back may have recovered since.
                !minutes.has_recovered(self.limits.individual_error_rate.unwrap_or(1.0), 0)
                    && same_minutes.total > 0
                    && own.error_rate() >= 2.0 * same_minutes.error_rate()
                    && 2 * self.failures_of_dead_endpoints(minutes) < own.failed
                    && !self.do_others_fail_alike(*id)
            }
        });
        let failing = most_important(failing, MAX_FINDINGS_PER_KIND);
        out.extend(failing.map(|(_, it)| self.finding(self.minute, None, it.symptom)));
    }

    /// Whether the other nodes fail at least half as often in the newest steps. A node that has just got its first requests lacks the
    /// successes that dilute an outage in their minutes.
    fn do_others_fail_alike(&self, id: NodeId) -> bool {
        let Some(live) = self.live else { return false };
        let start_ms = align_down(self.now.saturating_sub(LIVE_WINDOW_MS), LIVE_WINDOW_MS);
        let period = start_ms..start_ms + 2 * LIVE_WINDOW_MS;
        let totals = CountedSeries {
            name: TOTAL,
            class: FailureClass::ServerError,
        };
        let [own, fleet] =
            [Some(id), None].map(|it| totals.counts_in(&live.sum_in_period(&period, it)));
        let others = RequestCounts {
            total: fleet.total.saturating_sub(own.total),
            failed: fleet.failed.saturating_sub(own.failed),
            ..RequestCounts::default()
        };
        own.failed > 0 && 2.0 * others.error_rate() >= own.error_rate()
    }

    /// Counts the failures of endpoints whose requests all failed, in the minutes in which `node` has failures. If only one node gets
    /// such an endpoint's requests, that does not make it the cause.
    fn failures_of_dead_endpoints(&self, node: &MinuteCounts) -> u64 {
        let mut dead = MinuteCounts::default();
        for start in self.minutes() {
            let key = TieredWindowKey::for_fleet(WindowTier::FleetMinute, start, self.fleet);
            let Some(window) = self.state.series(&key) else {
                continue;
            };
            let endpoints = window
                .series()
                .filter(|it| it.kind == SeriesKind::Endpoint && it.first != NO_ROUTE);
            let counts = endpoints.map(|it| RequestCounts::from_series(&it));
            let counts: Vec<_> = counts
                .filter(|it| it.failed == it.total && it.failed >= self.limits.min_errors)
                .collect();
            dead.set(self.minute - start, sum(counts.iter()));
        }
        dead.during_failures_of(node).failed
    }

    /// A failed canary differs from the other nodes by its version, and its minutes show that for a while after the rollback.
    pub(super) fn is_explained_by_rollout(&self, node: &NodeRecord) -> bool {
        let rollout = self.state.latest_rollout(self.fleet);
        rollout.is_some_and(|it| match it.phase {
            RolloutPhase::Halted => {
                self.state.order(node).version != self.state.serving_version(self.fleet)
            }
            RolloutPhase::RollingBack | RolloutPhase::RolledBack => {
                self.now < it.since_ms + 2 * MINUTE_MS
            }
            _ => false,
        })
    }
}
