//! Clears a staged version of blame if the nodes that did not have it yet failed too.

use super::FleetHealthCheck;
use super::onset::FailureOnset;
use super::recent_counts::RequestCounts;
use crate::VersionRecord;
use crate::series::{LIVE_WINDOW_MS, align_down};

/// Limits the cost of the comparison in a large fleet.
const MAX_COMPARED_NODES: usize = 16;

impl FleetHealthCheck<'_> {
    /// Whether the nodes without the version failed at least half as often as the fleet. Also true while their samples are still
    /// due, because an incident never drops a version that it has named.
    pub(super) fn failed_without_version(
        &self,
        onset: &FailureOnset<'_>,
        version: &VersionRecord,
    ) -> bool {
        let is_staged = self.state.rollout_of(self.fleet, version.number).is_some();
        let Some(live) = self.live.filter(|_| is_staged) else {
            return false;
        };
        let from_ms = align_down(onset.since_ms.max(version.published_ms), LIVE_WINDOW_MS);
        let steps = live
            .fleet_windows()
            .filter(|it| (from_ms..onset.detected_ms).contains(&it.0.start));
        let Some((last_failing, _)) = steps
            .filter(|it| onset.series.counts_in(it.1).failed > 0)
            .last()
        else {
            return false;
        };
        let period = from_ms..last_failing.end;
        let switch_times = self.switch_times(version);
        let unswitched = self.state.undrained_nodes(self.fleet).filter(|node| {
            match switch_times.get(&node.id) {
                Some(at_ms) => *at_ms >= period.end,
                None => node
                    .applied
                    .as_ref()
                    .is_some_and(|it| it.number < version.number),
            }
        });
        let (mut counts, mut is_pending) = (RequestCounts::default(), false);
        for node in unswitched.take(MAX_COMPARED_NODES) {
            counts += onset
                .series
                .counts_in(&live.sum_in_period(&period, Some(node.id)));
            is_pending |= node.reported_until_ms < Some(period.end);
        }
        let fleet = onset.series.counts_in(&live.sum_in_period(&period, None));
        (is_pending && self.now < period.end + LIVE_WINDOW_MS)
            || (counts.failed > 0 && 2.0 * counts.error_rate() >= fleet.error_rate())
    }
}
