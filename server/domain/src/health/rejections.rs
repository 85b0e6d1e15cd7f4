//! Finds 4xx responses and drops in traffic that began with a version.

use super::recent_counts::{CountedSeries, FailureClass, RequestCounts};
use super::refusals::HANDSHAKES;
use super::removed_endpoints::ServedEndpoints;
use super::traffic_counts::TRAFFIC_DROP_FACTOR;
use super::version_timeline::{TOTAL, VersionTimeline};
use super::{FleetHealthCheck, HealthFinding, HealthSymptom};
use crate::incident::{REQUESTS_REFUSED_KIND, TRAFFIC_FALLEN_KIND};
use crate::series::{MINUTE_MS, PackedWindow, SeriesKind, SeriesName, align_down};
use crate::{Incident, IncidentStatus, IncidentSubject, Millis};

/// Maximum number of endpoints with new 4xx responses that are reported per fleet, worst first.
const MAX_REJECTING_ENDPOINTS: usize = 3;
/// So many of the newest requests must show the problem before an incident opens.
const REQUESTS_TO_OPEN: u64 = 10;
/// So many of the newest requests must be well below the limit before an incident recovers.
const REQUESTS_TO_RECOVER: u64 = 40;
/// A version did not introduce rejections of which this share was there before it.
const EARLIER_SHARE: f64 = 0.7;
/// A little less than the share of one step in a minute.
const STEP_SHARE: f64 = 0.15;
/// Within this time of a publication, the timeline has two whole minutes of the version.
const TIMELINE_DELAY_MS: u64 = 3 * MINUTE_MS;
/// Within this time of a version that restores an endpoint, the newest statistics may still have its 404 and 405 responses.
const RESTORE_DELAY_MS: u64 = 40_000;

impl FleetHealthCheck<'_> {
    /// Adds findings for 4xx responses and for drops in traffic that began with a configuration version.
    pub(super) fn check_rejections(
        &self,
        timeline: Option<&VersionTimeline<'_>>,
        served: &ServedEndpoints,
        windows: &[(Millis, PackedWindow)],
        out: &mut Vec<HealthFinding>,
    ) {
        let removed = self.removed_endpoint_findings(served, windows);
        let missed = removed.iter().map(|(_, _, symptom)| match symptom {
            HealthSymptom::RemovedEndpoints { missed, .. } => *missed,
            _ => 0,
        });
        let missed: u64 = missed.sum();
        let removed = removed.into_iter();
        out.extend(
            removed.map(|(since, version, symptom)| self.finding(since, Some(version), symptom)),
        );
        let Some(timeline) = timeline else { return };
        let since = |number| {
            let version = self.state.version(self.fleet, number);
            version.map_or(self.minute, |version| version.published_ms)
        };
        if let Some((version, before)) = timeline.traffic_drop()
            && (self
                .active_traffic_drop()
                .is_some_and(|it| it.version.is_some())
                || !self.had_lockout_since(since(version)))
        {
            let current = timeline.recent.busiest_minute();
            let symptom = HealthSymptom::TrafficDrop { before, current };
            out.push(self.finding(since(version), Some(version), symptom));
        } else {
            out.extend(self.check_traffic_after_renewal());
        }
        let endpoints = timeline.recent.endpoints();
        let endpoints = endpoints.filter(|(_, path, method)| served.contains((path, method)));
        let restored_since_ms = self.now.saturating_sub(RESTORE_DELAY_MS);
        let (restored, endpoints): (Vec<_>, Vec<_>) = endpoints
            .filter(|it| timeline.recent.get(*it).rejected > 0)
            .partition(|it| self.was_missing_since(*it, restored_since_ms));
        let restored = restored.iter().map(|it| timeline.recent.get(*it).rejected);
        let missed = missed + restored.sum::<u64>();
        let rejected_since = |name| {
            let version = timeline.rejected_since(name);
            let version = version.filter(|_| self.is_still_rejecting(timeline, name))?;
            let named = self.open_rejection_incident(name).and_then(|it| it.version);
            self.version_that_began_rejections(timeline, name, version)
                .or(named)
        };
        let mut rejected: Vec<_> = (endpoints.into_iter())
            .filter_map(|name| Some((rejected_since(name)?, name, timeline.recent.get(name))))
            .collect();
        rejected.sort_by_key(|(_, _, count)| std::cmp::Reverse(count.rejected));
        rejected.truncate(MAX_REJECTING_ENDPOINTS);
        // Attribute the fleet's 4xx to removed endpoints if those account for at least half. Their count can be too low, because
        // a restarted node of an earlier release does not know the names of removed endpoints.
        let is_due_to_removal = missed * 2 >= timeline.recent.get(TOTAL).rejected;
        let is_lockout =
            2 * timeline.recent.get(HANDSHAKES).rejected > timeline.recent.get(TOTAL).rejected;
        let fleet_wide = rejected_since(TOTAL)
            .filter(|it| !is_lockout || self.has_listener_changed_since(*it))
            .filter(|_| missed == 0 || !is_due_to_removal)
            .filter(|it| !self.are_rejections_due_to_certificate(&timeline.recent, since(*it)));
        if let Some(version) = fleet_wide {
            rejected.truncate(1);
            let worst = is_lockout
                .then_some(HANDSHAKES)
                .or(rejected.first().map(|(_, name, _)| *name));
            rejected = vec![(version, worst.unwrap_or(TOTAL), timeline.recent.get(TOTAL))];
        } else if let Some(recovering) = self.open_rejection_incident(TOTAL) {
            // The fleet's share falls below its limit first, but an endpoint's may be about to follow.
            rejected.retain(|(version, name, _)| {
                Some(*version) > recovering.version || self.open_rejection_incident(*name).is_some()
            });
        }
        for (version, (_, path, method), count) in rejected {
            let symptom = HealthSymptom::Rejected {
                fleet_wide: fleet_wide.is_some(),
                endpoint: (!path.is_empty()).then(|| (path.to_owned(), method.to_owned())),
                requests: count.total,
                rejected: count.rejected,
            };
            out.push(self.finding(since(version), Some(version), symptom));
        }
        self.continue_after_publication(timeline, served, out);
    }

    pub(super) fn active_traffic_drop(&self) -> Option<&Incident> {
        let symptom = HealthSymptom::TrafficDrop {
            before: 0,
            current: 0,
        };
        self.latest_incident(&symptom)
            .filter(|it| it.status == IncidentStatus::Active)
    }

    /// The timeline knows nothing of a new version until it has whole minutes. Until then, the newest requests decide whether the
    /// active incidents go on, or a publication that repairs nothing would end them.
    fn continue_after_publication(
        &self,
        timeline: &VersionTimeline<'_>,
        served: &ServedEndpoints,
        out: &mut Vec<HealthFinding>,
    ) {
        let current = self.state.version(self.fleet, timeline.current_version());
        if current.is_none_or(|it| self.now >= it.published_ms + TIMELINE_DELAY_MS) {
            return;
        }
        let active = self.state.open_incidents().filter(|it| {
            it.status == IncidentStatus::Active
                && it.key.fleet.as_ref() == Some(self.fleet)
                && it.version.is_some_and(|it| it < timeline.current_version())
        });
        for incident in active {
            let is_reported = out
                .iter()
                .any(|it| it.symptom.incident_key(&it.fleet) == incident.key);
            let symptom = match (incident.key.kind.as_str(), &incident.key.subject) {
                _ if is_reported => None,
                (TRAFFIC_FALLEN_KIND, _) => self.continued_drop(incident),
                (REQUESTS_REFUSED_KIND, _) => self.continued_rejections(timeline, TOTAL),
                ("endpoint-refusing", IncidentSubject::Endpoint { method, path })
                    if served.contains((path, method)) =>
                {
                    self.continued_rejections(timeline, (SeriesKind::Endpoint, path, method))
                }
                _ => None,
            };
            out.extend(symptom.map(|it| self.finding(incident.started_ms, incident.version, it)));
        }
    }

    pub(super) fn continued_drop(&self, incident: &Incident) -> Option<HealthSymptom> {
        let before = incident.worst?.total?;
        let minutes = self.minutes().take(2);
        let current = minutes
            .map(|it| self.counts_in_minute(rejections_of(TOTAL), it).total)
            .max()?;
        (current * TRAFFIC_DROP_FACTOR <= before)
            .then_some(HealthSymptom::TrafficDrop { before, current })
    }

    fn continued_rejections(
        &self,
        timeline: &VersionTimeline<'_>,
        name: SeriesName<'_>,
    ) -> Option<HealthSymptom> {
        let counts = self
            .newest_counts(name, REQUESTS_TO_OPEN)
            .filter(|_| self.is_still_rejecting(timeline, name))?;
        let handshakes =
            (name == TOTAL).then(|| self.counts_in_minute(rejections_of(HANDSHAKES), self.minute));
        let all = self.counts_in_minute(rejections_of(TOTAL), self.minute);
        let is_lockout = handshakes.is_some_and(|it| 2 * it.rejected > all.rejected);
        let (_, path, method) = if is_lockout { HANDSHAKES } else { name };
        Some(HealthSymptom::Rejected {
            fleet_wide: name == TOTAL,
            endpoint: (!path.is_empty()).then(|| (path.to_owned(), method.to_owned())),
            requests: counts.total,
            rejected: counts.rejected,
        })
    }

    /// The open incident about the 4xx responses of an endpoint, or of the fleet.
    fn open_rejection_incident(&self, name: SeriesName<'_>) -> Option<&Incident> {
        let symptom = HealthSymptom::Rejected {
            fleet_wide: name == TOTAL,
            endpoint: Some((name.1.to_owned(), name.2.to_owned())),
            requests: 0,
            rejected: 0,
        };
        self.latest_incident(&symptom).filter(|it| it.is_open())
    }

    /// The timeline suspects version `number`, but its baseline may hide rejections of the last minutes, and it skips the versions
    /// that served no whole minute.
    fn version_that_began_rejections(
        &self,
        timeline: &VersionTimeline<'_>,
        name: SeriesName<'_>,
        number: u64,
    ) -> Option<u64> {
        let suspected = self.state.version(self.fleet, number)?;
        let versions = self
            .state
            .versions(self.fleet)
            .skip_while(|it| it.number > number);
        let mut candidates = versions
            .take_while(|it| it.published_ms + 2 * MINUTE_MS >= suspected.published_ms)
            .filter(|it| self.was_served(it));
        let first =
            candidates.find(|it| !self.was_rejecting_at(timeline, name, it.published_ms))?;
        let (class, first) = (
            FailureClass::ClientError,
            self.first_in_quick_succession(first),
        );
        Some(
            self.first_untested_change(CountedSeries { name, class }, first)
                .number,
        )
    }

    fn was_rejecting_at(
        &self,
        timeline: &VersionTimeline<'_>,
        name: SeriesName<'_>,
        time_ms: Millis,
    ) -> bool {
        let usual = timeline.baseline_of(name).rejected_share();
        let increase = timeline.recent.get(name).rejected_share() - usual;
        let exceeds =
            |counts: RequestCounts, part: f64| counts.rejected_share() >= usual + part * increase;
        let series = rejections_of(name);
        let steps = self.live.into_iter().flat_map(|it| it.fleet_windows());
        let steps: Vec<_> = steps
            .filter(|it| it.0.end <= time_ms)
            .map(|it| series.counts_in(it.1))
            .collect();
        if let Some(counts) = sum_of_first(steps.into_iter().rev(), REQUESTS_TO_OPEN) {
            return exceeds(counts, EARLIER_SHARE);
        }
        // Without steps, look for the rejections of one step in the minutes before, and beyond what the rest of this minute explains.
        let minute = align_down(time_ms, MINUTE_MS);
        let rest = (minute + MINUTE_MS - time_ms) as f64 / MINUTE_MS as f64;
        let earlier = self.minutes_with_requests(series, minute.saturating_sub(MINUTE_MS));
        let own = self.counts_in_minute(series, minute);
        sum_of_first(earlier.map(|it| it.1), REQUESTS_TO_OPEN)
            .is_some_and(|it| exceeds(it, STEP_SHARE))
            || (own.total >= REQUESTS_TO_RECOVER && exceeds(own, rest + STEP_SHARE))
    }

    /// The timeline averages five minutes, and so shows rejections long after they have stopped.
    fn is_still_rejecting(&self, timeline: &VersionTimeline<'_>, name: SeriesName<'_>) -> bool {
        let limit = self.limits.individual_error_rate.unwrap_or(0.0);
        let (requests, margin) = match self.open_rejection_incident(name) {
            Some(_) => (REQUESTS_TO_RECOVER, limit / 2.0),
            None => (REQUESTS_TO_OPEN, limit),
        };
        self.newest_counts(name, requests).is_none_or(|it| {
            it.rejected_share() >= timeline.baseline_of(name).rejected_share() + margin
        })
    }

    /// Sums as many of the newest steps, or else minutes, as it takes to have `requests`.
    fn newest_counts(&self, name: SeriesName<'_>, requests: u64) -> Option<RequestCounts> {
        let series = rejections_of(name);
        let steps = self.live.into_iter().flat_map(|it| it.fleet_windows());
        let steps: Vec<_> = steps.map(|it| series.counts_in(it.1)).collect();
        let minutes = self
            .minutes_with_requests(series, self.minute)
            .map(|it| it.1);
        sum_of_first(steps.into_iter().rev(), requests).or_else(|| sum_of_first(minutes, requests))
    }
}

/// In this class, every 4xx response counts as rejected.
fn rejections_of(name: SeriesName<'_>) -> CountedSeries<'_> {
    let class = FailureClass::Unfiltered;
    CountedSeries { name, class }
}

/// Returns `None` if all periods together have fewer than `requests`.
fn sum_of_first(
    mut periods: impl Iterator<Item = RequestCounts>,
    requests: u64,
) -> Option<RequestCounts> {
    let mut sum = RequestCounts::default();
    periods.find_map(|counts| {
        sum += counts;
        (sum.total >= requests).then_some(sum)
    })
}
