//! Finds a fleet whose requests all get 4xx responses without a version, although no endpoint has enough of them for an incident of its
//! own.

use super::recent_counts::RequestCounts;
use super::refusals::{MIN_SHARE_TO_OPEN, MIN_SHARE_TO_STAY_OPEN, RefusalSeries, last_recovery_ms};
use super::{FleetHealthCheck, HealthFinding, HealthSymptom};
use crate::series::{MINUTE_MS, PackedWindow, SeriesKind, align_down};
use crate::{IncidentSeverity, IncidentSubject, Millis};

/// Within this time, the rules about endpoints and versions report the responses with a more precise cause.
const OTHER_RULES_DELAY_MS: u64 = 130_000;
const MAX_OUTAGE_FORMS: usize = 10;
const OTHER_KINDS: [&str; 4] = [
    "endpoint-unauthorized",
    "endpoint-client-errors",
    "endpoint-refusing",
    "endpoints-gone",
];

impl FleetHealthCheck<'_> {
    pub(super) fn check_rejecting_fleet(&self) -> Option<HealthFinding> {
        self.limits.individual_error_rate.filter(|it| *it > 0.0)?;
        let series = RefusalSeries {
            check: self,
            node: None,
            counts_in: &routed_requests,
        };
        let latest = self.latest_incident(&symptom(RequestCounts::default()));
        if let Some(open) = latest.filter(|it| it.is_open() && it.version.is_none()) {
            let counts = series.continued_outage(open)?;
            return Some(self.finding(open.started_ms, None, symptom(counts)));
        }
        let from_ms = last_recovery_ms([latest])?;
        let counts = series.new_outage(from_ms)?;
        if self.now < series.refusing_since(MIN_SHARE_TO_OPEN) + OTHER_RULES_DELAY_MS {
            return None;
        }
        let since_ms = series.refusing_since(MIN_SHARE_TO_STAY_OPEN);
        let is_reported = self.state.incidents().any(|it| {
            OTHER_KINDS.contains(&it.key.kind.as_str())
                && it.key.fleet.as_ref() == Some(self.fleet)
                && it.opened_ms + MINUTE_MS >= since_ms
        });
        let mut onsets = self.outage_onsets(&IncidentSubject::Fleet, since_ms);
        (!is_reported && onsets.any(|it| series.has_lost_served_requests_since(it)))
            .then(|| self.finding(since_ms, None, symptom(counts)))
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

/// Scanners ask for paths without a route at any time.
fn routed_requests(window: &PackedWindow) -> RequestCounts {
    let mut sum = RequestCounts::default();
    let routed = window
        .series()
        .filter(|it| it.kind == SeriesKind::Endpoint && !it.first.starts_with('('));
    routed.for_each(|it| sum += RequestCounts::from_series(&it));
    sum
}

fn symptom(counts: RequestCounts) -> HealthSymptom {
    HealthSymptom::Rejected {
        fleet_wide: true,
        endpoint: None,
        requests: counts.total,
        rejected: counts.rejected,
    }
}
