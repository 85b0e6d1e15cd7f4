//! Finds the fleets, endpoints and backends whose requests fail.
//!
//! A problem begins when its recent error rate reaches the limit. While its incident is open, it ends only on evidence: enough
//! successful requests, a fleet without any error, five minutes below the limit, or a change of version after which nothing has failed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::live_onset::{end_of_last_healthy_step, has_ended, has_failed_since};
use super::onset::FailureOnset;
use super::recent_counts::{CountedSeries, FailureClass, MinuteCounts, RequestCounts};
use super::removed_endpoints::ServedEndpoints;
use super::{FleetHealthCheck, HealthFinding, HealthSymptom, LOOKBACK_MINUTES, OUTAGE_SHARE};
use crate::series::{
    LIVE_WINDOW_MS, MINUTE_MS, NO_ROUTE, PackedWindow, SeriesKind, SeriesName, align_down,
};
use crate::{Incident, IncidentSeverity, IncidentStatus, IncidentSubject, Millis};

/// Maximum number of endpoints, of backends and of nodes reported per fleet. Those with an open incident come first.
pub(super) const MAX_FINDINGS_PER_KIND: usize = 10;
/// The maximum while the whole fleet fails, when further findings would only repeat that.
pub(super) const MAX_FINDINGS_IN_OUTAGE: usize = 3;
/// Failures that began at most this long ago can be told apart from those of older incidents.
const RECENT_START_MS: u64 = 5 * MINUTE_MS;
/// The time within which a minute's first samples arrive.
const SAMPLE_DELAY_MS: u64 = 20_000;
/// Shorter than the time after which an incident that has become less severe is replaced.
const QUIET_AFTER_OUTAGE_MS: u64 = 30_000;
/// The fleet's finding names the endpoint with the most failures in this period.
const WORST_ENDPOINT_PERIOD_MS: u64 = 2 * LIVE_WINDOW_MS;

/// A symptom of failing requests, before its start and its version are known.
pub(super) struct Failure {
    pub symptom: HealthSymptom,
    pub counts: RequestCounts,
    pub is_open: bool,
    /// When the failures may have begun, if they showed recently. A quiet series may have been broken since its last success.
    recent_start_ms: Option<Millis>,
    /// When the incident was opened, if it is open and not silenced.
    notified_ms: Option<Millis>,
}

impl FleetHealthCheck<'_> {
    pub(super) fn check_failures(
        &self,
        served: &ServedEndpoints,
        windows: &[(Millis, PackedWindow)],
        out: &mut Vec<HealthFinding>,
    ) {
        let mut series = BTreeMap::<SeriesName<'_>, MinuteCounts>::new();
        for (start, window) in windows {
            for it in window.series() {
                series.entry(it.key()).or_default().set(
                    self.minute - start,
                    RequestCounts::measure(&it, FailureClass::ServerError),
                );
            }
        }
        let of_kind = |kind| series.iter().filter(move |(name, _)| name.0 == kind);
        // The minutes still have the failures of an endpoint that has been repaired, so the newest steps decide first.
        let newest = self.live.map(|it| {
            let since_ms = self.now.saturating_sub(WORST_ENDPOINT_PERIOD_MS);
            it.sum_in_period(
                &(align_down(since_ms, LIVE_WINDOW_MS)..self.now + LIVE_WINDOW_MS),
                None,
            )
        });
        let newest_failures = |name| {
            let class = FailureClass::ServerError;
            (newest.as_ref()).map(|it| CountedSeries { name, class }.counts_in(it).failed)
        };
        let worst = of_kind(SeriesKind::Endpoint)
            .filter(|(_, it)| it.recent().failed > 0)
            .map(|(name, it)| {
                (
                    (
                        newest_failures(*name),
                        it.latest().failed,
                        it.recent().failed,
                    ),
                    name,
                )
            })
            .max();
        let worst = worst.map(|(_, (_, path, method))| ((*path).to_owned(), (*method).to_owned()));
        let mut failures: Vec<_> = of_kind(SeriesKind::Total)
            .filter_map(|(name, minutes)| {
                let symptom = |requests, failed| HealthSymptom::Fleet {
                    requests,
                    failed,
                    worst: worst.clone(),
                };
                Some((
                    *name,
                    self.assess(minutes, self.limits.fleet_error_rate, symptom)?,
                ))
            })
            .collect();
        let limit = self.limits.individual_error_rate;
        let is_outage = failures.iter().any(|(name, it)| {
            let series = CountedSeries {
                name: *name,
                class: FailureClass::ServerError,
            };
            let since_onset = limit.and_then(|limit| self.outage_counts(series, limit, None));
            (since_onset.into_iter().chain([it.counts]))
                .any(|it| self.limits.is_exceeded(it, limit))
        });
        for kind in [SeriesKind::Endpoint, SeriesKind::Backend] {
            // Requests without a route never succeed, so their failures count only towards the fleet and the node.
            let candidates = of_kind(kind).filter(|((_, first, second), _)| {
                kind == SeriesKind::Backend
                    || (*first != NO_ROUTE && served.contains((first, second)))
            });
            let failing = candidates.filter_map(|(&(_, first, second), minutes)| {
                let symptom = |requests, failed| {
                    let name = (first.to_owned(), second.to_owned());
                    match kind {
                        SeriesKind::Backend => HealthSymptom::Backend {
                            name,
                            requests,
                            failed,
                        },
                        _ => HealthSymptom::Endpoint {
                            name,
                            requests,
                            failed,
                        },
                    }
                };
                Some(((kind, first, second), self.assess(minutes, limit, symptom)?))
            });
            let max = if is_outage {
                MAX_FINDINGS_IN_OUTAGE
            } else {
                MAX_FINDINGS_PER_KIND
            };
            let mut failing: Vec<_> = failing.collect();
            self.refine_by_steps(&mut failing, limit.unwrap_or(1.0));
            failures.extend(most_important(failing, max));
        }
        let (mut blamed, first_finding) = (BTreeSet::new(), out.len());
        for (name, failure) in failures {
            let limit = if name.0 == SeriesKind::Total {
                self.limits.fleet_error_rate
            } else {
                limit
            };
            let finding = self.with_onset(name, limit.unwrap_or(1.0), failure, &blamed);
            blamed.extend(finding.as_ref().and_then(|it| it.version));
            out.extend(finding);
        }
        self.align_fleet_version(&mut out[first_finding..]);
    }

    /// Drops the new failures that are already over, as those are that the limit on findings held back during an outage. Moves the
    /// start of the others from its minute to its step of ten seconds, because other incidents may have been reported in between.
    pub(super) fn refine_by_steps(
        &self,
        failures: &mut Vec<(SeriesName<'_>, Failure)>,
        limit: f64,
    ) {
        let Some(live) = self.live else { return };
        let Some((_, first)) = failures.first() else {
            return;
        };
        let had_outage = self.had_outage(&first.symptom);
        let newest_ms = live.fleet_windows().last().map_or(0, |it| it.0.start);
        failures.retain(|(name, failure)| {
            let (name, class) = (*name, failure.symptom.failure_class());
            let series = CountedSeries { name, class };
            let is_quiet = || has_failed_since(live, series, newest_ms, limit) == Some(false);
            failure.is_open
                || !(has_ended(live, series, failure.counts.error_rate(), limit)
                    || (had_outage && is_quiet()))
        });
        for (name, failure) in failures.iter_mut().filter(|it| !it.1.is_open) {
            let (name, class) = (*name, failure.symptom.failure_class());
            let series = CountedSeries { name, class };
            if let Some(start_ms) = &mut failure.recent_start_ms {
                *start_ms =
                    end_of_last_healthy_step(live, series, *start_ms, limit).unwrap_or(*start_ms);
            }
        }
    }

    /// Whether the whole fleet failed recently, or so many subjects had this symptom that the limit may have held back others.
    fn had_outage(&self, symptom: &HealthSymptom) -> bool {
        let lookback = self.now.saturating_sub(LOOKBACK_MINUTES * MINUTE_MS)..Millis::MAX;
        let fleet = HealthSymptom::Fleet {
            requests: 0,
            failed: 0,
            worst: None,
        };
        let key = symptom.incident_key(self.fleet);
        let similar = self.state.incidents().filter(|it| {
            (&it.key.kind, &it.key.fleet) == (&key.kind, &key.fleet) && it.overlaps(&lookback)
        });
        self.latest_incident(&fleet)
            .is_some_and(|it| it.overlaps(&lookback))
            || similar.count() >= MAX_FINDINGS_IN_OUTAGE
    }

    /// Adds a failure's start, and the version that introduced it. `blamed` has the versions of the fleet's other failures. Returns
    /// `None` if the incident is recovering, and the failures are those from before.
    pub(super) fn with_onset(
        &self,
        name: SeriesName<'_>,
        limit: f64,
        failure: Failure,
        blamed: &BTreeSet<u64>,
    ) -> Option<HealthFinding> {
        let series = CountedSeries {
            name,
            class: failure.symptom.failure_class(),
        };
        let incident = self
            .latest_incident(&failure.symptom)
            .filter(|it| it.is_open());
        let has_relapsed = match incident.map(|it| it.status) {
            Some(IncidentStatus::Recovering { since_ms }) => {
                self.has_relapsed(series, since_ms, limit)
            }
            _ => None,
        };
        let rate = failure.counts.error_rate();
        // A version that repairs the failures shows in the steps well before it does in the minutes.
        let is_repaired = incident.is_some_and(|it| self.last_switch_ms > Some(it.opened_ms))
            && self
                .live
                .is_some_and(|it| has_ended(it, series, rate, limit));
        // Successes have only diluted the failures of an outage that is over, so no lesser incident must follow it.
        let is_critical = incident.is_some_and(|it| it.severity == IncidentSeverity::Critical);
        let is_diluted = name.0 == SeriesKind::Total
            && rate < OUTAGE_SHARE
            && is_critical
            && self.live.is_some_and(|it| {
                let since_ms = self.now.saturating_sub(QUIET_AFTER_OUTAGE_MS);
                has_failed_since(it, series, since_ms, limit) == Some(false)
            });
        if has_relapsed == Some(false) || is_repaired || is_diluted {
            return None;
        }
        let earliest_ms = self.minute_after_previous_incident(&failure.symptom);
        let since_ms = incident.map_or_else(
            || self.onset_ms(series, limit, earliest_ms),
            |it| it.started_ms,
        );
        let onset = FailureOnset {
            series,
            limit,
            since_ms,
            detected_ms: incident.map_or(self.now, |it| it.opened_ms),
            earliest_ms,
            counts: failure.counts,
            has_open_incident: incident.is_some(),
        };
        let version = match incident.and_then(|it| it.version) {
            // A later version had ended the failures, so the blamed one does not explain their return.
            Some(blamed)
                if has_relapsed == Some(true)
                    && self.served_versions().iter().all(|it| it.number > blamed) =>
            {
                None
            }
            None => self.introducing_version(&onset, blamed),
            version => version,
        };
        let version = version.max(incident.and_then(|_| self.reintroducing_version(&onset)));
        let mut symptom = failure.symptom;
        let current = self.outage_counts(series, limit, incident);
        if let Some(counts) =
            current.filter(|it| it.error_rate() > rate && (rate >= OUTAGE_SHARE || is_critical))
        {
            symptom.set_counts(counts);
        }
        Some(self.finding(since_ms, version, symptom))
    }

    /// Whether a series has failed again since its recovery began. Returns `None` if only the minutes are known, and have failures.
    fn has_relapsed(
        &self,
        series: CountedSeries<'_>,
        since_ms: Millis,
        limit: f64,
    ) -> Option<bool> {
        let by_steps = self
            .live
            .and_then(|it| has_failed_since(it, series, since_ms, limit));
        by_steps.or_else(|| {
            let minutes = self.minutes_with_requests(series, self.minute);
            let mut later = minutes.take_while(|it| it.0 + MINUTE_MS > since_ms);
            later.all(|it| it.1.failed == 0).then_some(false)
        })
    }

    /// Returns the failure if the counts show one. `symptom` takes the numbers of requests and of failures.
    pub(super) fn assess(
        &self,
        minutes: &MinuteCounts,
        limit: Option<f64>,
        symptom: impl Fn(u64, u64) -> HealthSymptom,
    ) -> Option<Failure> {
        let rate = limit.filter(|limit| *limit > 0.0 && minutes.has_failures())?;
        let incident = self.latest_incident(&symptom(0, 0));
        let mut minutes = minutes.clone();
        if let Some(ended_ms) = incident.and_then(|it| it.ended_ms()) {
            // The failures of an incident that has ended must not open the next one.
            minutes.truncate(
                self.minute
                    .checked_sub(ended_ms.next_multiple_of(MINUTE_MS))?,
            );
        }
        let open = incident.filter(|it| it.is_open());
        if open.is_some_and(|it| self.is_only_incident_of_endpoint(it)) {
            minutes.include_other_outages();
        }
        if self.has_ended_with_version(&minutes, open) {
            return None;
        }
        let counts = minutes.recent();
        let empty = symptom(0, 0);
        let counts_5xx = empty.failure_class() == FailureClass::ServerError
            && !matches!(empty, HealthSymptom::Backend { .. });
        let is_failing = match open {
            Some(_)
                if counts_5xx
                    && minutes.would_have_failed_within(self.error_free_ms)
                    && !self.is_uncalled(&empty) =>
            {
                false
            }
            Some(incident) => {
                !minutes.has_recovered(rate, self.now.saturating_sub(incident.opened_ms))
            }
            None => self.limits.is_exceeded(counts, limit),
        };
        is_failing.then(|| Failure {
            symptom: symptom(counts.total, counts.failed),
            counts,
            is_open: open.is_some(),
            recent_start_ms: Some(minutes.oldest_failure_age_ms(rate / 2.0))
                .filter(|it| *it <= RECENT_START_MS)
                .map(|it| {
                    self.minute
                        .saturating_sub(minutes.age_after_last_requests_ms(it))
                }),
            notified_ms: open
                .filter(|it| self.state.silence(it, self.now).is_none())
                .map(|it| it.opened_ms),
        })
    }

    /// An endpoint that goes from failing to hanging, or back, has not recovered. Its incident stays until the next one is open.
    fn is_only_incident_of_endpoint(&self, incident: &Incident) -> bool {
        let key = &incident.key;
        let is_successor = |it: &Incident| {
            (&it.key.subject, &it.key.fleet) == (&key.subject, &key.fleet)
                && it.opened_ms > incident.opened_ms
        };
        matches!(key.subject, IncidentSubject::Endpoint { .. })
            && !self.state.open_incidents().any(|it| is_successor(it))
    }

    /// Whether an endpoint is known to have had no requests while the fleet was free of errors, which then says nothing about it.
    fn is_uncalled(&self, symptom: &HealthSymptom) -> bool {
        let (HealthSymptom::Endpoint { name, .. }, Some(live)) = (symptom, self.live) else {
            return false;
        };
        let series = CountedSeries {
            name: (SeriesKind::Endpoint, &name.0, &name.1),
            class: symptom.failure_class(),
        };
        let since_ms = self.now.saturating_sub(self.error_free_ms);
        let mut windows = live.fleet_windows().filter(|it| it.0.end > since_ms);
        live.complete_from_ms() <= since_ms
            && windows.all(|it| series.counts_in(it.1).successful() == 0)
    }

    /// Whether nothing has failed since the last change of version.
    fn has_ended_with_version(&self, minutes: &MinuteCounts, open: Option<&Incident>) -> bool {
        let Some(age_ms) = self.last_switch_age_ms(open) else {
            return false;
        };
        // The failures followed that change, so it cannot have ended them.
        if open
            .and_then(|it| it.version)
            .is_some_and(|blamed| self.served_versions().iter().any(|it| it.number == blamed))
        {
            return false;
        }
        let since = |age_ms| {
            let mut minutes = minutes.clone();
            minutes.truncate(age_ms);
            minutes.total()
        };
        // Failures in the minute of the change may have come after it. That is assumed for an endpoint that nobody has called
        // since, unless a version was to blame. A backend, in contrast, gets no more calls when a version replaces it.
        let is_unproven = since(age_ms).total == 0
            && open.is_some_and(|it| {
                it.version.is_none() && matches!(it.key.subject, IncidentSubject::Endpoint { .. })
            });
        since(age_ms + if is_unproven { MINUTE_MS } else { 0 }).failed == 0
    }

    /// The age of the first minute after a node last changed its version, once that minute's first samples are due. Until then, an
    /// earlier change during the incident counts, or frequent publications would keep it open.
    fn last_switch_age_ms(&self, open: Option<&Incident>) -> Option<u64> {
        let age_ms = |switch_ms: Millis| {
            let first_minute = align_down(switch_ms, MINUTE_MS) + MINUTE_MS;
            (self.now >= first_minute + SAMPLE_DELAY_MS).then(|| self.minute - first_minute)
        };
        age_ms(self.last_switch_ms?).or_else(|| {
            let opened_ms = open?.opened_ms;
            let versions = self.state.versions(self.fleet);
            let mut during = versions.take_while(|it| it.published_ms >= opened_ms);
            during.find_map(|it| age_ms(self.last_switch_to(it)?))
        })
    }
}

/// Keeps every failure with an open incident, and fills up to `max` with those that fail most often. The limit is meant for one
/// cause, so a recent failure does not compete with incidents that are silenced, or older than itself.
pub(super) fn most_important<T>(
    mut failures: Vec<(T, Failure)>,
    max: usize,
) -> impl Iterator<Item = (T, Failure)> {
    failures.sort_by_key(|(_, it)| Reverse((it.is_open, it.counts.failed)));
    let open = failures.iter().filter(|it| it.1.is_open);
    let (open, mut added): (Vec<_>, usize) = (open.map(|it| it.1.notified_ms).collect(), 0);
    failures.into_iter().filter(move |(_, it)| {
        let competing = open
            .iter()
            .filter(|notified| **notified >= it.recent_start_ms)
            .count();
        let is_added = !it.is_open && added + competing < max;
        added += usize::from(is_added);
        it.is_open || is_added
    })
}
