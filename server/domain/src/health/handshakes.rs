//! Finds a fleet whose clients fail in their TLS handshake although no version is to blame, as after a renewal that lacks the
//! intermediate certificate.

use super::recent_counts::RequestCounts;
use super::refusals::{
    HANDSHAKES, MIN_SHARE_TO_STAY_OPEN, Refusal, RefusalSeries, last_recovery_ms,
};
use super::{FleetHealthCheck, HealthFinding, HealthSymptom};
use crate::incident::REQUESTS_REFUSED_KIND;
use crate::series::MINUTE_MS;
use crate::{Incident, IncidentSeverity, Millis, NODE_NOT_SERVING_KIND};

/// Within this time of a version that changes the listener, the rule about 4xx responses reports the failures together with their version.
const VERSION_RULE_DELAY_MS: u64 = 2 * MINUTE_MS;
/// The failures continue another lockout that ended at most this long ago.
const MAX_CONTINUATION_GAP_MS: u64 = 5 * MINUTE_MS;

/// The recent incidents that may have reported failing handshakes already.
pub(super) struct RecentLockouts<'a> {
    pub invalid_certificate: Option<&'a Incident>,
    pub requests_refused: Option<&'a Incident>,
    /// A node that serves no version has no certificate.
    pub not_serving: Option<&'a Incident>,
}

impl FleetHealthCheck<'_> {
    pub(super) fn check_handshakes(&self) -> Option<HealthFinding> {
        self.limits.individual_error_rate.filter(|it| *it > 0.0)?;
        let series = RefusalSeries {
            check: self,
            node: None,
            counts_in: &|it| Refusal::Handshake.counts_in(it),
        };
        let latest = self.latest_incident(&symptom(RequestCounts::default()));
        if let Some(open) = latest.filter(|it| it.is_open() && it.version.is_none()) {
            let counts = series.continued_outage(open)?;
            return Some(self.finding(open.started_ms, None, symptom(counts)));
        }
        let since_ms = series.refusing_since(MIN_SHARE_TO_STAY_OPEN);
        let lockouts = self.recent_lockouts(since_ms);
        let none_serving =
            (lockouts.not_serving).filter(|it| it.severity == IncidentSeverity::Critical);
        let from_ms = last_recovery_ms([latest, lockouts.invalid_certificate, none_serving])?;
        let counts = series.new_outage(from_ms)?;
        if lockouts.invalid_certificate.is_some() {
            return Some(self.finding(from_ms, None, symptom(counts)));
        }
        (series.has_lost_served_requests() && !self.has_new_listener())
            .then(|| self.finding(since_ms, None, symptom(counts)))
    }

    /// `since_ms` is when the handshakes began to fail.
    pub(super) fn recent_lockouts(&self, since_ms: Millis) -> RecentLockouts<'_> {
        let period = self.now.saturating_sub(MAX_CONTINUATION_GAP_MS)..Millis::MAX;
        let of_kind = |kind: &str| {
            let mut incidents = self.state.incidents().map(AsRef::as_ref);
            incidents.find(|it: &&Incident| {
                it.key.kind == kind
                    && it.key.fleet.as_ref() == Some(self.fleet)
                    && it.overlaps(&period)
            })
        };
        let mut outages = self.state.certificate_outages(self.fleet, period.clone());
        RecentLockouts {
            invalid_certificate: outages
                .next()
                .filter(|_| !self.had_only_older_expiry(since_ms)),
            requests_refused: of_kind(REQUESTS_REFUSED_KIND),
            not_serving: of_kind(NODE_NOT_SERVING_KIND),
        }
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
}

fn symptom(counts: RequestCounts) -> HealthSymptom {
    HealthSymptom::Rejected {
        fleet_wide: true,
        endpoint: Some((HANDSHAKES.1.to_owned(), HANDSHAKES.2.to_owned())),
        requests: counts.total,
        rejected: counts.rejected,
    }
}
