//! Measures an outage without the successes before it, which the recent minutes still contain.

use super::FleetHealthCheck;
use super::live_onset::counts_since_recent_onset;
use super::recent_counts::{CountedSeries, ENOUGH_REQUESTS, RequestCounts};
use crate::series::MINUTE_MS;
use crate::{Incident, LiveStatisticsSnapshot, Millis};

impl FleetHealthCheck<'_> {
    /// Returns `None` if the recent minutes have nothing from before the outage, or its start is unknown.
    pub(super) fn outage_counts(
        &self,
        series: CountedSeries<'_>,
        limit: f64,
        incident: Option<&Incident>,
    ) -> Option<RequestCounts> {
        (self.counts_since_onset(series, limit, incident))
            .or_else(|| self.sparse_counts_since(series, incident?.started_ms))
    }

    /// The counts of failures that began recently, without the successes before them. A follower or a new leader lacks
    /// the steps, and takes the stored value.
    fn counts_since_onset(
        &self,
        series: CountedSeries<'_>,
        limit: f64,
        incident: Option<&Incident>,
    ) -> Option<RequestCounts> {
        let has_onset = |live: &&LiveStatisticsSnapshot| {
            incident.is_none_or(|it| live.complete_from_ms() <= it.opened_ms)
        };
        if let Some(live) = self.live.filter(has_onset) {
            return counts_since_recent_onset(live, series, limit, self.now);
        }
        let worst = incident
            .filter(|it| self.now < it.started_ms + 2 * MINUTE_MS)?
            .worst?;
        Some(RequestCounts {
            total: worst.total?,
            failed: worst.count,
            ..RequestCounts::default()
        })
    }

    /// The counts of the minutes after that of `started_ms`, while they are so few that the recent counts reach back further.
    fn sparse_counts_since(
        &self,
        series: CountedSeries<'_>,
        started_ms: Millis,
    ) -> Option<RequestCounts> {
        let mut counts = RequestCounts::default();
        let minutes = self.minutes().take_while(|it| *it > started_ms);
        minutes.for_each(|it| counts += self.counts_in_minute(series, it));
        (counts.total < ENOUGH_REQUESTS && counts.failed >= self.limits.min_errors)
            .then_some(counts)
    }
}
