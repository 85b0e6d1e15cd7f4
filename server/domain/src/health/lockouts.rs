//! Accounts for lockouts, in which clients fail before they reach an endpoint, as in a handshake with an expired certificate. The
//! statistics of a lockout have hardly any 5xx responses, but do not show that the endpoints worked.

use super::recent_counts::{CountedSeries, FailureClass, sum};
use super::traffic_counts::{
    JUDGED_MINUTES, MIN_STEADY_REQUESTS, TRAFFIC_DROP_FACTOR, TrafficCounts,
};
use super::version_timeline::TOTAL;
use super::{FleetHealthCheck, HealthFinding, HealthSymptom};
use crate::incident::{NO_NODES_KIND, NODES_UNREACHABLE_KIND, REQUESTS_REFUSED_KIND};
use crate::series::{HOUR_MS, LIVE_WINDOW_MS, MINUTE_MS, align_down};
use crate::{IncidentSeverity, Millis, VersionRecord};

/// The fleet's requests of this period before a publication show whether it was locked out.
const LOCKOUT_SAMPLE_MS: u64 = 2 * LIVE_WINDOW_MS;
/// How long the clients have to return after a renewal.
const RETURN_DELAY_MS: u64 = 90_000;
/// After a longer lockout, the earlier traffic says little about the present.
const MAX_LOCKOUT_MINUTES: u64 = 60;
/// Traffic that has stayed away for this long is taken to be meant so.
const MAX_DROP_DURATION_MS: u64 = 24 * HOUR_MS;
const TOTALS: CountedSeries<'static> = CountedSeries {
    name: TOTAL,
    class: FailureClass::ServerError,
};

impl FleetHealthCheck<'_> {
    /// Whether the version let clients in again. Failures that show then may have begun at any time of the lockout.
    pub(super) fn ended_lockout(&self, version: &VersionRecord) -> bool {
        let publication = version.published_ms..version.published_ms + 1;
        let was_refusing = self.state.incidents().any(|it| {
            it.key.kind == REQUESTS_REFUSED_KIND
                && it.key.fleet.as_ref() == Some(self.fleet)
                && it.was_open_at(version.published_ms)
        });
        let mut outages = self.state.certificate_outages(self.fleet, publication);
        let mut switched = (self.state.undrained_nodes(self.fleet)).filter(|it| {
            it.applied
                .as_ref()
                .is_some_and(|it| it.number >= version.number)
        });
        let was_renewed = outages.next().is_some()
            && switched.any(|it| !self.state.has_invalid_certificate(it.id, self.now));
        (was_refusing || was_renewed) && !self.admitted_most_requests_before(version.published_ms)
    }

    fn admitted_most_requests_before(&self, time_ms: Millis) -> bool {
        let end_ms = align_down(time_ms, LIVE_WINDOW_MS);
        let period = end_ms.saturating_sub(LOCKOUT_SAMPLE_MS)..end_ms;
        let counts = match self.live.filter(|it| it.complete_from_ms() <= period.start) {
            Some(live) => TOTALS.counts_in(&live.sum_in_period(&period, None)),
            None => {
                let minute = align_down(time_ms, MINUTE_MS).saturating_sub(MINUTE_MS);
                self.counts_in_minute(TOTALS, minute)
            }
        };
        2 * counts.rejected < counts.total
    }

    /// Whether the fleet's 4xx responses are mostly handshakes with a certificate that has its own incident. `published_ms` is
    /// the time of the suspected version.
    pub(super) fn are_rejections_due_to_certificate(
        &self,
        recent: &TrafficCounts<'_>,
        published_ms: Millis,
    ) -> bool {
        let since_ms = self.minute.saturating_sub(JUDGED_MINUTES * MINUTE_MS);
        let routed: Vec<_> = recent.endpoints().map(|it| recent.get(it)).collect();
        let mut outages = self
            .state
            .certificate_outages(self.fleet, since_ms..Millis::MAX);
        2 * sum(routed.iter()).rejected < recent.get(TOTAL).rejected
            && outages.any(|it| it.version.is_some() || !self.had_only_older_expiry(published_ms))
    }

    /// Whether the fleet lost all its nodes, or a valid certificate, at about `time_ms` or later. Either explains a drop in traffic,
    /// because some clients reject a certificate by closing their connection, which is not counted.
    pub(super) fn had_lockout_since(&self, time_ms: Millis) -> bool {
        let since_ms = time_ms.saturating_sub(MINUTE_MS);
        let period = since_ms..Millis::MAX;
        let lost_nodes = self.state.incidents().any(|it| {
            [NO_NODES_KIND, NODES_UNREACHABLE_KIND].contains(&it.key.kind.as_str())
                && it.severity == IncidentSeverity::Critical
                && it.key.fleet.as_ref() == Some(self.fleet)
                && it.overlaps(&period)
        });
        let is_empty = self.state.undrained_nodes(self.fleet).next().is_none();
        let mut outages = self.state.certificate_outages(self.fleet, period);
        is_empty || lost_nodes || (outages.next().is_some() && !self.had_only_older_expiry(time_ms))
    }

    /// Finds steady traffic that an invalid certificate ended, and that has not returned with the valid one. Clients that reject
    /// its name may close their connection without an alert.
    pub(super) fn check_traffic_after_renewal(&self) -> Option<HealthFinding> {
        if let Some(open) = self.active_traffic_drop() {
            let is_due = open.version.is_none() && self.now < open.opened_ms + MAX_DROP_DURATION_MS;
            let symptom = self.continued_drop(open).filter(|_| is_due)?;
            return Some(self.finding(open.started_ms, None, symptom));
        }
        let period = self.now.saturating_sub(2 * RETURN_DELAY_MS + MINUTE_MS)..Millis::MAX;
        let outage = self.state.certificate_outages(self.fleet, period).next()?;
        let renewed_ms = outage
            .recovered_ms()
            .filter(|it| self.now >= it + RETURN_DELAY_MS)?;
        self.state.undrained_nodes(self.fleet).next()?;
        let requests_in = |start| self.counts_in_minute(TOTALS, start).total;
        let renewal_minute = align_down(renewed_ms, MINUTE_MS);
        let current = self
            .minutes()
            .take_while(|it| *it >= renewal_minute)
            .map(requests_in)
            .max()?;
        let earlier =
            (1..=MAX_LOCKOUT_MINUTES).map_while(|age| renewal_minute.checked_sub(age * MINUTE_MS));
        let earlier: Vec<_> = earlier
            .map(|it| (it, self.counts_in_minute(TOTALS, it).successful()))
            .collect();
        let min_requests = MIN_STEADY_REQUESTS.max(TRAFFIC_DROP_FACTOR * current);
        let mut runs = earlier.windows(JUDGED_MINUTES as usize);
        let steady = runs
            .find(|it| it.iter().all(|it| it.1 >= min_requests))
            .filter(|it| it[0].0 + 2 * MINUTE_MS >= outage.started_ms)?;
        let before = steady.iter().map(|it| it.1).sum::<u64>() / JUDGED_MINUTES;
        let symptom = HealthSymptom::TrafficDrop { before, current };
        Some(self.finding(renewed_ms, None, symptom))
    }

    /// Whether the nodes have invalid certificates, but all expired well before `time_ms`. Their incident does not explain failures
    /// that began then: the clients ignore these certificates, or use another one of the port.
    pub(super) fn had_only_older_expiry(&self, time_ms: Millis) -> bool {
        let nodes = self.state.undrained_nodes(self.fleet);
        let certificates = nodes.filter_map(|it| self.state.gateway_certificate(it.id));
        let invalid = certificates.filter(|it| !it.is_valid_at(self.now));
        (invalid.map(|it| it.not_after_ms).max())
            .is_some_and(|it| it < time_ms.saturating_sub(MINUTE_MS))
    }
}
