//! Finds a fleet whose clients fail in their TLS handshake although no version is to blame, as after a renewal that lacks the
//! intermediate certificate.

use super::recent_counts::{CountedSeries, FailureClass, RequestCounts};
use super::version_timeline::TOTAL;
use super::{FleetHealthCheck, HealthFinding, HealthSymptom};
use crate::series::{LIVE_WINDOW_MS, MINUTE_MS, NO_ROUTE, OTHER_SERIES, SeriesKind, SeriesName};
use crate::{IncidentStatus, Millis};

/// A rejected handshake counts as a request that has neither a route nor a known method.
pub(super) const HANDSHAKES: SeriesName<'static> = (SeriesKind::Endpoint, NO_ROUTE, OTHER_SERIES);
/// Scanners fail in their handshakes at any time, so an incident opens only if hardly any other requests are left.
const MIN_SHARE_TO_OPEN: f64 = 0.9;
const MIN_SHARE_TO_STAY_OPEN: f64 = 0.5;
const MIN_REQUESTS: u64 = 20;
/// The usual traffic is that of the quietest of this many minutes before the failures.
const STEADY_MINUTES: u64 = 3;
/// The admitted requests must have fallen by this factor.
const ADMITTED_DROP_FACTOR: u64 = 5;
const MAX_BASELINE_AGE_MINUTES: u64 = 60;
/// Within this time of a version that changes the listener, the rule about 4xx responses reports the failures together with their version.
const VERSION_RULE_DELAY_MS: u64 = 2 * MINUTE_MS;
/// The failures continue an incident about an invalid certificate that ended at most this long ago.
const MAX_CONTINUATION_GAP_MS: u64 = 5 * MINUTE_MS;

impl FleetHealthCheck<'_> {
    pub(super) fn check_handshakes(&self) -> Option<HealthFinding> {
        self.limits.individual_error_rate.filter(|it| *it > 0.0)?;
        let latest = self.latest_incident(&symptom(RequestCounts::default()));
        let period = self.now.saturating_sub(MAX_CONTINUATION_GAP_MS)..Millis::MAX;
        let open = latest.filter(|it| it.is_open() && it.version.is_none());
        let since_ms = self.failing_since(MIN_SHARE_TO_STAY_OPEN);
        let outage = (self.state.certificate_outages(self.fleet, period).next())
            .filter(|_| open.is_none() && !self.had_only_older_expiry(since_ms));
        // The failures that another incident has reported must not open this one.
        let mut others = latest.filter(|_| open.is_none()).into_iter().chain(outage);
        let from_ms = others.try_fold(0, |from_ms, it| Some(it.recovered_ms()?.max(from_ms)))?;
        let mut counts = RequestCounts::default();
        for start in self.minutes().take_while(|it| *it >= from_ms) {
            if counts.total < MIN_REQUESTS {
                counts += self.handshakes_in_minute(start);
            }
        }
        if let Some(incident) = open {
            let min_share = match incident.status {
                IncidentStatus::Active => MIN_SHARE_TO_STAY_OPEN,
                _ => MIN_SHARE_TO_OPEN,
            };
            let finding = self.finding(incident.started_ms, None, symptom(counts));
            return (counts.rejected_share() >= min_share).then_some(finding);
        }
        if counts.total < MIN_REQUESTS || counts.rejected_share() < MIN_SHARE_TO_OPEN {
            return None;
        }
        if !self.have_failures_risen(from_ms) {
            return None;
        }
        if outage.is_some() {
            return Some(self.finding(from_ms, None, symptom(counts)));
        }
        (self.has_lost_admitted_requests(since_ms) && !self.has_new_listener())
            .then(|| self.finding(since_ms, None, symptom(counts)))
    }

    /// Whether clearly more handshakes fail than in the last minutes in which most requests were admitted. A probe that always failed
    /// is all that is left when the clients pause.
    fn have_failures_risen(&self, from_ms: Millis) -> bool {
        let starts = (1..=MAX_BASELINE_AGE_MINUTES)
            .map_while(|age| self.minute.checked_sub(age * MINUTE_MS));
        let healthy = starts
            .map(|it| self.handshakes_in_minute(it))
            .filter(|it| it.total > 0 && it.rejected_share() < MIN_SHARE_TO_STAY_OPEN);
        let usual = healthy
            .take(STEADY_MINUTES as usize)
            .map(|it| it.rejected)
            .min();
        let newest = self
            .minutes()
            .take(2)
            .filter(|it| *it >= from_ms)
            .map(|it| self.handshakes_in_minute(it).rejected);
        newest.max() >= usual.map(|it| 2 * it + self.limits.min_errors)
    }

    fn has_new_listener(&self) -> bool {
        let is_recent = |time_ms: Millis| self.now < time_ms + VERSION_RULE_DELAY_MS;
        let versions = self
            .state
            .versions(self.fleet)
            .filter(|it| self.was_served(it));
        // A staged version switches its last nodes long after its publication.
        let recent = versions
            .enumerate()
            .take_while(|(index, it)| *index == 0 || is_recent(it.published_ms));
        self.last_switch_ms.is_some_and(is_recent)
            && recent
                .last()
                .is_some_and(|(_, it)| self.has_listener_changed_since(it.number))
    }

    /// Whether this version or a later one may have changed which handshakes succeed, so that a rollback can help.
    pub(super) fn has_listener_changed_since(&self, number: u64) -> bool {
        let replaced = self
            .state
            .version(self.fleet, self.state.replaced_version(self.fleet, number));
        let versions = replaced.zip(self.served_versions().pop());
        versions.is_some_and(|(old, new)| (self.listeners_differ)(old, new))
    }

    /// Whether the steady traffic from before `onset_ms` is clearly missing.
    fn has_lost_admitted_requests(&self, onset_ms: Millis) -> bool {
        let admitted = |it: RequestCounts| it.total - it.rejected;
        let before = (1..=STEADY_MINUTES)
            .map(|age| self.handshakes_in_minute(onset_ms.saturating_sub(age * MINUTE_MS)));
        let before = before.map(|it| {
            if it.rejected_share() < MIN_SHARE_TO_STAY_OPEN {
                admitted(it)
            } else {
                0
            }
        });
        let since_ms = self.failing_since(MIN_SHARE_TO_OPEN);
        let minutes = self.minutes().take_while(|it| *it >= since_ms);
        let actual: u64 = minutes
            .map(|it| admitted(self.handshakes_in_minute(it)))
            .sum();
        // The samples of the newest step are still due.
        let sampled_ms = (self.now - since_ms).saturating_sub(LIVE_WINDOW_MS);
        let expected = before.min().unwrap_or(0) * sampled_ms / MINUTE_MS;
        expected >= (ADMITTED_DROP_FACTOR * actual).max(2 * self.limits.min_errors)
    }

    /// The fleet's requests, of which the failed handshakes are the rejected ones.
    fn handshakes_in_minute(&self, start: Millis) -> RequestCounts {
        let class = FailureClass::ServerError;
        let [all, handshakes] = [TOTAL, HANDSHAKES]
            .map(|name| self.counts_in_minute(CountedSeries { name, class }, start));
        RequestCounts {
            total: all.total.max(handshakes.rejected),
            rejected: handshakes.rejected,
            ..RequestCounts::default()
        }
    }

    /// The start of the latest run of minutes in which at least this share of the requests failed in their handshake.
    fn failing_since(&self, share: f64) -> Millis {
        let minutes = self.minutes().map(|it| (it, self.handshakes_in_minute(it)));
        let failing = minutes
            .filter(|it| it.1.total > 0)
            .take_while(|it| it.1.rejected_share() >= share);
        failing.last().map_or(self.minute, |it| it.0)
    }
}

fn symptom(counts: RequestCounts) -> HealthSymptom {
    HealthSymptom::Rejected {
        fleet_wide: true,
        endpoint: Some((HANDSHAKES.1.to_owned(), HANDSHAKES.2.to_owned())),
        requests: counts.total,
        rejected: counts.rejected,
    }
}
