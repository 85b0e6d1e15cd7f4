//! Finds a fleet that refuses nearly all requests although no version is to blame. Its clients fail in their TLS handshake, as after
//! a renewal that lacks the intermediate certificate, or get 4xx responses at endpoints too quiet for incidents of their own, or reach
//! no endpoint, as after a change to the balancer.

use super::recent_counts::RequestCounts;
use super::refusals::{
    HANDSHAKES, MIN_SHARE_TO_OPEN, MIN_SHARE_TO_STAY_OPEN, Refusal, RefusalSeries,
    UNROUTED_STATUSES, last_recovery_ms, unrouted_requests,
};
use super::{FleetHealthCheck, HealthFinding, HealthSymptom};
use crate::incident::REQUESTS_REFUSED_KIND;
use crate::series::{MINUTE_MS, NO_ROUTE, PackedWindow, SeriesKind, align_down};
use crate::{Incident, IncidentSeverity, IncidentSubject, Millis, NODE_NOT_SERVING_KIND};

/// Within this time of a version that changes the listener, the rule about 4xx responses reports the failures together with their version.
const VERSION_RULE_DELAY_MS: u64 = 2 * MINUTE_MS;
/// The failures continue another lockout that ended at most this long ago.
const MAX_CONTINUATION_GAP_MS: u64 = 5 * MINUTE_MS;
/// Within this time, the rules about endpoints and versions report the responses with a more precise cause.
const OTHER_RULES_DELAY_MS: u64 = 130_000;
const MAX_OUTAGE_FORMS: usize = 10;
const OTHER_KINDS: [&str; 4] = [
    "endpoint-unauthorized",
    "endpoint-client-errors",
    "endpoint-refusing",
    "endpoints-gone",
];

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
        let latest = self.latest_incident(&handshake_symptom(RequestCounts::default()));
        if let Some(open) = latest.filter(|it| it.is_open() && it.version.is_none()) {
            let counts = series.continued_outage(open)?;
            return Some(self.finding(open.started_ms, None, handshake_symptom(counts)));
        }
        let since_ms = series.refusing_since(MIN_SHARE_TO_STAY_OPEN);
        let lockouts = self.recent_lockouts(since_ms);
        let none_serving =
            (lockouts.not_serving).filter(|it| it.severity == IncidentSeverity::Critical);
        let from_ms = last_recovery_ms([latest, lockouts.invalid_certificate, none_serving])?;
        let counts = series.outage(from_ms)?;
        let have_risen = series.have_refusals_risen(from_ms);
        if have_risen && lockouts.invalid_certificate.is_some() {
            return Some(self.finding(from_ms, None, handshake_symptom(counts)));
        }
        let has_lost_clients =
            series.began_on_one_node() || (have_risen && series.has_lost_served_requests());
        (has_lost_clients && !self.has_new_listener())
            .then(|| self.finding(since_ms, None, handshake_symptom(counts)))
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
        versions.is_some_and(|(old, new)| (self.compare_versions)(old, new).changes_listener())
    }

    pub(super) fn check_rejecting_fleet(&self) -> Option<HealthFinding> {
        self.limits.individual_error_rate.filter(|it| *it > 0.0)?;
        [RejectionSite::Endpoints, RejectionSite::NoRoute]
            .into_iter()
            .find_map(|it| self.check_rejections_at(it))
    }

    fn check_rejections_at(&self, site: RejectionSite) -> Option<HealthFinding> {
        let series = RefusalSeries {
            check: self,
            node: None,
            counts_in: &|it| site.counts_in(it),
        };
        let is_routed = site == RejectionSite::Endpoints;
        let latest = self.latest_incident(&site.symptom(RequestCounts::default()));
        if let Some(open) = latest.filter(|it| it.is_open() && it.version.is_none()) {
            let counts = (series.continued_outage(open))
                .filter(|_| is_routed || series.can_explain(open))?;
            return Some(self.finding(open.started_ms, None, site.symptom(counts)));
        }
        let from_ms = last_recovery_ms([latest])?;
        let counts = series.outage(from_ms)?;
        if !is_routed && series.began_on_one_node() {
            let since_ms = series.refusing_since(MIN_SHARE_TO_STAY_OPEN);
            return Some(self.finding(since_ms, None, site.symptom(counts)));
        }
        if self.now < series.refusing_since(MIN_SHARE_TO_OPEN) + OTHER_RULES_DELAY_MS {
            return None;
        }
        let since_ms = series.refusing_since(site.onset_share());
        let is_reported = self.state.incidents().any(|it| {
            OTHER_KINDS.contains(&it.key.kind.as_str())
                && it.key.fleet.as_ref() == Some(self.fleet)
                && it.opened_ms + MINUTE_MS >= since_ms
        });
        let mut onsets = self.outage_onsets(&IncidentSubject::Fleet, since_ms);
        let has_lost_clients = |onset_ms| {
            series.has_lost_served_requests_since(onset_ms)
                && match site {
                    RejectionSite::Endpoints => series.have_refusals_risen(from_ms),
                    RejectionSite::NoRoute => series.have_refusals_replaced_successes(onset_ms),
                }
        };
        (!is_reported && onsets.any(has_lost_clients))
            .then(|| self.finding(since_ms, None, site.symptom(counts)))
    }

    /// `onset_ms`, and the starts of the subject's outages that led up to it without a pause. An outage that changes its status code has had no
    /// successes since its first form.
    pub(super) fn outage_onsets(
        &self,
        subject: &IncidentSubject,
        onset_ms: Millis,
    ) -> impl Iterator<Item = Millis> {
        let earlier_start = move |onset_ms: &Millis| {
            let period = onset_ms.saturating_sub(MINUTE_MS)..onset_ms + MINUTE_MS;
            let incidents = self.state.incidents().filter(|it| {
                let is_outage = match it.key.subject {
                    IncidentSubject::Fleet => it.severity == IncidentSeverity::Critical,
                    _ => it.key.subject == *subject,
                };
                is_outage && it.key.fleet.as_ref() == Some(self.fleet) && it.overlaps(&period)
            });
            let starts = incidents.map(|it| align_down(it.started_ms, MINUTE_MS));
            starts.filter(|it| it < onset_ms).max()
        };
        std::iter::successors(Some(onset_ms), earlier_start).take(MAX_OUTAGE_FORMS)
    }
}

/// Where a fleet's requests get their 4xx responses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RejectionSite {
    Endpoints,
    /// Scanners ask for paths without a route at any time, so these need more evidence.
    NoRoute,
}

impl RejectionSite {
    fn counts_in(self, window: &PackedWindow) -> RequestCounts {
        match self {
            Self::Endpoints => routed_requests(window),
            Self::NoRoute => unrouted_requests(window, &UNROUTED_STATUSES),
        }
    }

    /// The share of refusals with which an outage begins. A change may reach one of several balancers first.
    fn onset_share(self) -> f64 {
        match self {
            Self::Endpoints => MIN_SHARE_TO_STAY_OPEN,
            Self::NoRoute => 0.25,
        }
    }

    fn symptom(self, counts: RequestCounts) -> HealthSymptom {
        HealthSymptom::Rejected {
            fleet_wide: true,
            endpoint: (self == Self::NoRoute).then(|| (NO_ROUTE.to_owned(), String::new())),
            requests: counts.total,
            rejected: counts.rejected,
        }
    }
}

fn routed_requests(window: &PackedWindow) -> RequestCounts {
    let mut sum = RequestCounts::default();
    let routed = window
        .series()
        .filter(|it| it.kind == SeriesKind::Endpoint && !it.first.starts_with('('));
    routed.for_each(|it| sum += RequestCounts::from_series(&it));
    sum
}

fn handshake_symptom(counts: RequestCounts) -> HealthSymptom {
    HealthSymptom::Rejected {
        fleet_wide: true,
        endpoint: Some((HANDSHAKES.1.to_owned(), HANDSHAKES.2.to_owned())),
        requests: counts.total,
        rejected: counts.rejected,
    }
}
