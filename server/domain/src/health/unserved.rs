//! Finds endpoints that serve nobody although no request counts as failed: their clients give up waiting, all get 401 as when
//! the key server is down, all get another 4xx, all are redirected as in a loop, or all lack a backend's data.

use std::collections::{BTreeMap, BTreeSet};

use super::cancellations::ClientWaits;
use super::failures::{Failure, MAX_FINDINGS_IN_OUTAGE, most_important};
use super::recent_counts::{CountedSeries, FailureClass, MinuteCounts, RequestCounts};
use super::removed_endpoints::ServedEndpoints;
use super::version_timeline::TOTAL;
use super::{FleetHealthCheck, HealthFinding, HealthSymptom, LOOKBACK_MINUTES};
use crate::incident::REQUESTS_REFUSED_KIND;
use crate::series::{HOUR_MS, MINUTE_MS, PackedWindow, SeriesKind, SeriesName};
use crate::{FindingKind, IncidentSeverity, Millis};

/// Some clients always leave early, so fewer than this share of them show a hang only with further evidence.
pub(super) const MIN_ABANDONED_SHARE: f64 = 0.5;
/// One hanging host of four leaves this share of the requests without a response.
const MIN_PARTIAL_HANG_SHARE: f64 = 0.25;
/// A rise in failures must exceed their usual count by this many standard deviations.
const MIN_RISE_DEVIATIONS: u64 = 4;
/// Some expired tokens, redirects and empty responses are normal, so each is an outage only from this share.
const MIN_UNSERVED_SHARE: f64 = 0.9;
/// The successes of one minute before the outage must be this many times those since. An attacker who guesses tokens adds
/// 401 responses without reducing successes.
const SUCCESS_DROP_FACTOR: u64 = 10;
/// Long enough for the ten-second statistics to show whether an endpoint responds after its nodes have returned.
const RETURN_DELAY_MS: u64 = 40_000;
/// From this share of 401 among an endpoint's 4xx responses, the rule about 401 is responsible.
const MOSTLY_UNAUTHORIZED_SHARE: f64 = 0.8;
/// So many of the fleet's newest requests decide whether little else succeeds.
const MIN_FLEET_REQUESTS: u64 = 20;
/// Redirects, incomplete responses and 4xx responses other than 401 are taken to be intended once they have lasted this long.
const MAX_UNINTENDED_DURATION_MS: u64 = 24 * HOUR_MS;

impl FleetHealthCheck<'_> {
    /// `out` has the findings so far, of this fleet and of others.
    pub(super) fn check_unserved(
        &self,
        served: &ServedEndpoints,
        windows: &[(Millis, PackedWindow)],
        out: &mut Vec<HealthFinding>,
    ) {
        let Some(min_share) = self.limits.individual_error_rate.filter(|it| *it > 0.0) else {
            return;
        };
        let reported: Vec<_> = out
            .iter()
            .filter(|it| it.fleet == *self.fleet)
            .map(|it| it.symptom.clone())
            .collect();
        for (class, limit) in [
            (FailureClass::Abandoned, MIN_PARTIAL_HANG_SHARE),
            (FailureClass::Unauthorized, MIN_UNSERVED_SHARE),
            (FailureClass::ClientError, MIN_UNSERVED_SHARE),
            (FailureClass::Redirected, MIN_UNSERVED_SHARE),
            (FailureClass::Incomplete, MIN_UNSERVED_SHARE),
        ] {
            let limit = limit.max(min_share);
            let mut failures = self.failing_endpoints(windows, class, limit);
            failures.retain(|(name, it)| {
                match self.latest_incident(&it.symptom).filter(|it| it.is_open()) {
                    Some(open) => {
                        let may_be_intended =
                            !matches!(class, FailureClass::Abandoned | FailureClass::Unauthorized);
                        !may_be_intended || self.now < open.opened_ms + MAX_UNINTENDED_DURATION_MS
                    }
                    None => self.is_new_outage(*name, limit, it, &reported),
                }
            });
            if class == FailureClass::Abandoned {
                failures.retain(|(name, it)| self.is_hanging(*name, limit, it, windows));
            }
            if class == FailureClass::ClientError {
                failures.retain(|((_, path, method), _)| served.contains((path, method)));
                self.mark_fleet_wide(&mut failures);
            }
            self.refine_by_steps(&mut failures, limit);
            let failures = most_important(failures, MAX_FINDINGS_IN_OUTAGE);
            out.extend(
                failures
                    .filter_map(|(name, it)| self.with_onset(name, limit, it, &BTreeSet::new())),
            );
        }
    }

    /// `reported` has the symptoms of the fleet's other findings.
    fn is_new_outage(
        &self,
        name: SeriesName<'_>,
        limit: f64,
        failure: &Failure,
        reported: &[HealthSymptom],
    ) -> bool {
        let is_reported = || reported.iter().any(|it| covers_rejections(it, name));
        let counts = failure.counts;
        let is_explained = match failure.symptom.failure_class() {
            FailureClass::ServerError | FailureClass::Unfiltered | FailureClass::Abandoned => {
                return !self.have_most_nodes_just_returned();
            }
            FailureClass::Unauthorized => is_reported(),
            FailureClass::ClientError => {
                is_reported()
                    || counts.unauthorized as f64
                        >= MOSTLY_UNAUTHORIZED_SHARE * counts.failed as f64
            }
            FailureClass::Incomplete => false,
            FailureClass::Redirected => self.are_redirects_expected(name),
        };
        !is_explained && self.has_lost_successes(name, limit, failure)
    }

    /// A minority of abandoned requests is a hang if their clients waited long, and such requests used to be rare.
    fn is_hanging(
        &self,
        name: SeriesName<'_>,
        limit: f64,
        failure: &Failure,
        windows: &[(Millis, PackedWindow)],
    ) -> bool {
        let waits = ClientWaits::measure(name, windows);
        if failure.is_open || failure.counts.error_rate() >= MIN_ABANDONED_SHARE {
            return !waits.are_cancelled_by_design();
        }
        let series = CountedSeries {
            name,
            class: FailureClass::Abandoned,
        };
        let usual = self.usual_minute(series, self.onset_ms(series, limit, 0));
        waits.are_long()
            && failure.counts.failed >= 4 * self.limits.min_errors
            && usual.is_some_and(|it| it.error_rate() < limit / 4.0)
    }

    /// The median by failures of the three minutes with requests before `onset_ms`. The last may have the first failures, and the
    /// first may be incomplete. Those with far fewer successes than another belong to an earlier outage, and are left out.
    fn usual_minute(&self, series: CountedSeries<'_>, onset_ms: Millis) -> Option<RequestCounts> {
        let before = self.minutes_with_requests(series, onset_ms.checked_sub(MINUTE_MS)?);
        let mut before: Vec<_> = before.take(3).map(|it| it.1).collect();
        let most_successes = before.iter().map(|it| it.successful()).max()?;
        before.retain(|it| 2 * it.successful() >= most_successes);
        before.sort_by_key(|it| it.failed);
        before.get(before.len().checked_sub(1)? / 2).copied()
    }

    /// A client that always failed is all that is left when the others have finished.
    fn have_failures_risen(&self, series: CountedSeries<'_>, onset_ms: Millis) -> bool {
        let usual = self
            .usual_minute(series, onset_ms)
            .map_or(0, |it| it.failed);
        let minutes = self.minutes_with_requests(series, self.minute);
        (minutes.take_while(|it| it.0 >= onset_ms))
            .any(|it| it.1.failed > usual + MIN_RISE_DEVIATIONS * usual.isqrt())
    }

    /// One endpoint's 4xx responses may be those of its only client. They are an outage if little else succeeds.
    fn mark_fleet_wide(&self, failures: &mut [(SeriesName<'_>, Failure)]) {
        let totals = CountedSeries {
            name: TOTAL,
            class: FailureClass::ServerError,
        };
        // The newest minutes have no statistics yet when a lost quorum returns.
        let minutes = self.minutes_with_requests(totals, self.minute);
        let (mut all, mut rejected) = (RequestCounts::default(), 0);
        for (index, (start, counts)) in minutes.enumerate() {
            all += counts;
            for (name, _) in failures.iter() {
                let (name, class) = (*name, FailureClass::ClientError);
                rejected += (self.counts_in_minute(CountedSeries { name, class }, start)).failed;
            }
            if index > 0 && all.total >= MIN_FLEET_REQUESTS {
                break;
            }
        }
        let successes = all.successful();
        for (_, failure) in failures {
            let is_critical = (self.latest_incident(&failure.symptom))
                .is_some_and(|it| it.is_open() && it.severity == IncidentSeverity::Critical);
            if let HealthSymptom::ClientErrors { is_fleet_wide, .. } = &mut failure.symptom {
                *is_fleet_wide = rejected >= successes * if is_critical { 1 } else { 9 };
            }
        }
    }

    /// Whether a recent rollout declared the endpoint's redirects as intended, or an operator accepted them.
    fn are_redirects_expected(&self, (_, path, method): SeriesName<'_>) -> bool {
        let since_ms = self.now.saturating_sub(LOOKBACK_MINUTES * MINUTE_MS);
        let rollouts = self
            .state
            .versions(self.fleet)
            .map_while(|it| self.state.rollout_of(self.fleet, it.number));
        let kind = FindingKind::Redirects;
        rollouts
            .take_while(|it| it.ended_ms.is_none_or(|it| it >= since_ms))
            .any(|it| {
                self.state
                    .judge_options(it)
                    .expects(kind, Some((method, path)))
                    || it.accepted.iter().any(|it| it.finding_kind() == Some(kind))
            })
    }

    /// A node that was paused finds connections whose clients have left, which says nothing about the backends.
    fn have_most_nodes_just_returned(&self) -> bool {
        let (returned, others): (Vec<_>, Vec<_>) =
            self.state.undrained_nodes(self.fleet).partition(|it| {
                it.state_since_ms > it.joined_ms && self.now < it.state_since_ms + RETURN_DELAY_MS
            });
        !returned.is_empty() && returned.len() >= others.len()
    }

    fn failing_endpoints<'w>(
        &self,
        windows: &'w [(Millis, PackedWindow)],
        class: FailureClass,
        limit: f64,
    ) -> Vec<(SeriesName<'w>, Failure)> {
        let mut endpoints = BTreeMap::<_, MinuteCounts>::new();
        for (start, window) in windows {
            for it in window.series().filter(|it| it.kind == SeriesKind::Endpoint) {
                let counts = RequestCounts::measure(&it, class);
                endpoints
                    .entry(it.key())
                    .or_default()
                    .set(self.minute - start, counts);
            }
        }
        if class != FailureClass::Abandoned {
            (endpoints.values_mut())
                .for_each(|it| it.exclude_replaced_outage(limit, 2 * self.limits.min_errors));
        }
        let failing = endpoints.iter().filter_map(|(&series, minutes)| {
            let symptom = |requests, count| {
                let name = (series.1.to_owned(), series.2.to_owned());
                match class {
                    FailureClass::Unauthorized => HealthSymptom::Unauthorized {
                        name,
                        requests,
                        unauthorized: count,
                    },
                    FailureClass::ClientError => HealthSymptom::ClientErrors {
                        name,
                        requests,
                        rejected: count,
                        is_fleet_wide: false,
                    },
                    FailureClass::Incomplete => HealthSymptom::Incomplete {
                        name,
                        requests,
                        incomplete: count,
                    },
                    FailureClass::Redirected => HealthSymptom::Redirected {
                        name,
                        requests,
                        redirected: count,
                    },
                    _ => HealthSymptom::Abandoned {
                        name,
                        requests,
                        abandoned: count,
                    },
                }
            };
            Some((series, self.assess(minutes, Some(limit), symptom)?))
        });
        failing.collect()
    }

    fn has_lost_successes(&self, name: SeriesName<'_>, limit: f64, failure: &Failure) -> bool {
        let series = CountedSeries {
            name,
            class: failure.symptom.failure_class(),
        };
        let since_ms = self.onset_ms(series, limit, 0);
        let was_reported = self.state.incidents().any(|it| {
            it.key.kind == REQUESTS_REFUSED_KIND
                && it.key.fleet.as_ref() == Some(self.fleet)
                && it.overlaps(&(since_ms..since_ms + MINUTE_MS))
        });
        let was_removed =
            series.class == FailureClass::ClientError && self.was_missing_since(name, since_ms);
        if was_reported || was_removed || !self.have_failures_risen(series, since_ms) {
            return false;
        }
        let subject = failure.symptom.incident_key(self.fleet).subject;
        let before = self.outage_onsets(&subject, since_ms).flat_map(|onset_ms| {
            let minutes = self.minutes_with_requests(series, onset_ms).take(3);
            minutes.filter(move |it| it.0 + 3 * MINUTE_MS >= onset_ms)
        });
        let before = before.map(|it| it.1.successful()).max();
        let since = self
            .minutes_with_requests(series, self.minute)
            .take_while(|it| it.0 > since_ms);
        let (minutes, successes) = since.fold((0, 0_u64), |(minutes, sum), it| {
            (minutes + 1, sum + it.1.successful())
        });
        // The first failing minute may have successes from before the outage, unless it is the only one.
        let per_minute = successes
            .checked_div(minutes)
            .unwrap_or(failure.counts.successful());
        before >= Some((SUCCESS_DROP_FACTOR * per_minute).max(2 * self.limits.min_errors))
    }
}

/// Whether the symptom is about this endpoint's 4xx responses, or the whole fleet's.
fn covers_rejections(symptom: &HealthSymptom, (_, path, method): SeriesName<'_>) -> bool {
    match symptom {
        HealthSymptom::Rejected {
            fleet_wide,
            endpoint,
            ..
        } => {
            *fleet_wide
                || endpoint
                    .as_ref()
                    .is_some_and(|it| it.0 == path && it.1 == method)
        }
        _ => false,
    }
}
