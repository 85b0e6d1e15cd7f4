//! The rules for each endpoint and each backend.

use krakend_domain::{HOUR_MS, IncidentSeverity, IncidentSubject, MINUTE_MS};
use krakend_format::latency_text;

use super::collapse::{self, Collapse};
use super::signals::{self, BurnRule, Onset};
use super::{Certainty, Detection, Failures, Finding, Symptom};
use crate::classify::{
    BackendName, Outcome, OutcomeCounts, Outcomes, Period, SLOW_MS, SparseHistory, WindowSpan,
};
use crate::{AlarmKind, EndpointName};

const SLOWDOWN_FACTOR: f64 = 10.0;
/// Failures that clients can cause are an outage once nothing has been served for this long.
const MAX_AMBIGUOUS_MS: u64 = HOUR_MS - 5 * MINUTE_MS;

/// Which bad responses are an outage. In every class, a collapse is one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Strictness {
    /// Also any lasting share above the limit.
    Share,
    /// Also a subject that has served nothing.
    Dead,
    /// The same, but only with a version or after an hour.
    DeadIfLasting,
    /// The same, for a node that gets its share of the traffic.
    DeadIfBusy,
    CollapseOnly,
    /// A collapse is critical only with a version, because one client that has spent its limit causes it too.
    CollapseWithVersion,
}

pub(super) struct FailureClass {
    pub kind: AlarmKind,
    pub outcomes: Outcomes,
    pub strictness: Strictness,
    pub text: &'static str,
}

#[rustfmt::skip]
const ENDPOINT_CLASSES: [FailureClass; 8] = {
    use {AlarmKind::*, Outcome::*, Strictness::*};
    [
        FailureClass::new(EndpointFailing, Outcomes::SERVER_ERRORS, Share, "requests fail"),
        FailureClass::new(EndpointFailing, Outcomes::REJECTED_AS_5XX, DeadIfLasting, "requests get 5xx for a backend's 4xx or a rate limit"),
        FailureClass::new(EndpointHanging, Outcomes::ABANDONED, Dead, "clients give up before the response"),
        FailureClass::new(EndpointUnauthorized, Outcomes::of(&[Unauthorized]), CollapseOnly, "requests get 401 in place of the usual successes"),
        FailureClass::new(EndpointClientErrors, Outcomes::of(&[ClientError]), CollapseOnly, "requests get 4xx in place of the usual successes"),
        FailureClass::new(EndpointClientErrors, Outcomes::of(&[ClientLimited]), CollapseWithVersion, "requests get 429 in place of the usual successes"),
        FailureClass::new(EndpointRedirecting, Outcomes::of(&[Redirected]), CollapseOnly, "requests are redirected in place of the usual successes"),
        FailureClass::new(EndpointIncomplete, Outcomes::of(&[Incomplete]), CollapseOnly, "responses have status 200 but lack a backend's data"),
    ]
};

impl FailureClass {
    pub const fn new(
        kind: AlarmKind,
        outcomes: Outcomes,
        strictness: Strictness,
        text: &'static str,
    ) -> Self {
        Self {
            kind,
            outcomes,
            strictness,
            text,
        }
    }

    /// Adds a finding if the subject's periods show an outage.
    pub fn check(&self, detection: &mut Detection<'_>, subject: &Subject<'_>) {
        let silenced = detection.maintenance.of_subject(subject.id);
        let counted = subject.span.periods(subject.history, self.outcomes);
        let periods = &silenced.excuse_all(&counted, MINUTE_MS);
        let newest = signals::newest(periods);
        detection.record_level(self.kind, subject.id, newest);
        let min_errors = detection.context.limits.min_errors.max(1);
        let judges_share = self.strictness == Strictness::Share && subject.judges_share;
        // A backend that flaps makes the responses of an endpoint with several backends incomplete.
        let can_flap = judges_share || self.kind == AlarmKind::EndpointIncomplete;
        if can_flap && let Some(length) = signals::flapping(periods, subject.limit, min_errors) {
            // The failures and their pauses are reported as one period.
            let (flapping, earlier) = periods.split_at(length);
            let periods = [&[Period::sum(flapping)], earlier].concat();
            return self.add_finding(detection, subject, &periods, Certainty::Certain, None);
        }
        if newest.share() < subject.limit {
            return;
        }
        let rule = BurnRule::fast(IncidentSeverity::Critical, subject.limit);
        // Excused responses count as served, which would make those of a scanner usual successes.
        let collapse = collapse::find(&counted, subject.limit, min_errors);
        let is_burning = judges_share && rule.check(periods, min_errors).is_some();
        let needs_collapse = matches!(
            self.strictness,
            Strictness::CollapseOnly | Strictness::CollapseWithVersion
        );
        let is_dead = !needs_collapse && signals::is_dead(periods, min_errors);
        let is_collapse = collapse
            .as_ref()
            .is_some_and(|collapse| collapse.is_certain);
        let is_ambiguous = self.strictness == Strictness::DeadIfLasting
            && detection.context.now < Onset::find(periods).since_ms + MAX_AMBIGUOUS_MS;
        let certainty = if is_collapse && self.strictness == Strictness::CollapseWithVersion {
            Certainty::Suspicious
        } else if is_collapse || is_burning || (is_dead && !is_ambiguous) {
            Certainty::Certain
        } else if is_dead {
            Certainty::Suspicious
        } else if collapse.is_some() {
            Certainty::Ordinary
        } else {
            return;
        };
        self.add_finding(detection, subject, periods, certainty, collapse);
    }

    fn add_finding(
        &self,
        detection: &mut Detection<'_>,
        subject: &Subject<'_>,
        periods: &[Period],
        certainty: Certainty,
        collapse: Option<Collapse>,
    ) {
        let margin = subject.limit / 2.0;
        let mut recovered_share = collapse
            .as_ref()
            .map_or(margin, |collapse| collapse.recovered_share);
        if self.outcomes == Outcomes::SERVER_ERRORS {
            let share = recovered_error_share(subject.span, subject.history, margin);
            recovered_share = recovered_share.max(share);
        }
        let finding = detection.add_failures(Failures {
            kind: self.kind,
            subject: subject.id.clone(),
            outcomes: self.outcomes,
            periods,
            endpoint: (subject.find_endpoint)(detection),
            recovery: Some(signals::share_below(recovered_share)),
            certainty,
            text: self.text,
        });
        // Bad responses that began before the successes ended, as a scanner's, do not date the outage.
        if let Some(symptom) = &mut finding.symptom
            && let Some(ended_ms) = collapse.and_then(|collapse| collapse.ended_ms)
            && symptom.onset.end < ended_ms
        {
            symptom.onset = Onset::within(ended_ms..ended_ms + MINUTE_MS);
        }
    }
}

/// The share below which server errors have ended. An incident's level includes the rejections that
/// become 5xx, so their usual share comes on top of `margin`.
pub(super) fn recovered_error_share(
    span: &WindowSpan,
    history: &[OutcomeCounts],
    margin: f64,
) -> f64 {
    let rejected = span.periods(history, Outcomes::REJECTED_AS_5XX);
    let usual = signals::median(signals::serving_shares(&rejected)).unwrap_or(0.0);
    usual + (1.0 - usual) * margin
}

/// An endpoint, a backend, a node or the fleet, with its requests.
pub(super) struct Subject<'a> {
    pub id: &'a IncidentSubject,
    pub span: &'a WindowSpan,
    pub history: &'a [OutcomeCounts],
    pub limit: f64,
    /// False if an objective says which share of failures is too much.
    pub judges_share: bool,
    pub find_endpoint: &'a dyn Fn(&Detection<'_>) -> Option<EndpointName>,
}

pub(super) fn check(detection: &mut Detection<'_>) {
    let Some(limit) = detection.context.limits.individual_error_rate else {
        return;
    };
    let endpoints = detection.endpoints.iter();
    let flawed = endpoints.filter(|(name, endpoint)| {
        name.path != krakend_domain::NO_ROUTE && !endpoint.counted.is_flawless()
    });
    let flawed: Vec<_> = flawed.map(|(name, endpoint)| (*name, *endpoint)).collect();
    for (name, endpoint) in flawed {
        let history = endpoint.history();
        let id = name.to_subject();
        let judges_share = detection.objectives_of(name).next().is_none();
        let silenced = detection.maintenance.of_subject(&id);
        for class in &ENDPOINT_CLASSES {
            let span = &detection.traffic.minutes.span;
            let minutes = || {
                span.iter(&history, class.outcomes)
                    .map(|minute| silenced.excuse(minute, MINUTE_MS))
            };
            let newest = signals::newest_of(minutes());
            detection.record_level(class.kind, &id, newest);
            if newest.share() < limit && !signals::may_flap(minutes(), limit) {
                continue;
            }
            let find_endpoint = &|_: &Detection<'_>| Some(name.clone());
            class.check(
                detection,
                &Subject {
                    id: &id,
                    span,
                    history: &history,
                    limit,
                    judges_share,
                    find_endpoint,
                },
            );
        }
        if detection
            .objectives_of(name)
            .all(|objective| objective.slower_than_ms.is_none())
        {
            check_latency(detection, name, &history);
        }
    }
    for (name, history) in &detection.traffic.minutes.backends {
        check_backend(detection, name, history, limit);
    }
}

fn check_latency(detection: &mut Detection<'_>, name: &EndpointName, history: &[OutcomeCounts]) {
    let newest = signals::newest_of(detection.traffic.minutes.span.iter(history, Outcomes::SLOW));
    detection.record_level(AlarmKind::EndpointSlow, &name.to_subject(), newest);
    // Timeouts are failures, and have a finding as such.
    if newest.share() < 0.5 || 2 * newest.served < newest.total {
        return;
    }
    let medians: Vec<_> = history
        .iter()
        .filter_map(|counts| counts.median_ms.map(f64::from))
        .collect();
    let mut periods = detection.periods(history, Outcomes::SLOW);
    periods.retain(|period| period.total > 0);
    let onset = Onset::find(&periods);
    let Some((after, before)) = medians.split_at_checked(onset.periods) else {
        return;
    };
    let current_ms = signals::median(after.iter().take(3).copied());
    let Some((current_ms, usual_ms)) = current_ms.zip(signals::median(before.iter().copied()))
    else {
        return;
    };
    let is_lasting = after.len() >= signals::LASTING_PERIODS
        && Period::sum(&periods[..onset.periods]).bad >= detection.context.limits.min_errors;
    if !is_lasting || current_ms < (SLOWDOWN_FACTOR * usual_ms).max(SLOW_MS) {
        return;
    }
    let [current, usual] = [current_ms, usual_ms].map(|ms| latency_text(Some(ms)));
    let EndpointName { method, path } = name;
    let fleet = detection.context.fleet;
    let description = format!(
        "{method} {path}: requests take {current} in place of the usual {usual}, in fleet {fleet}"
    );
    let mut alarm = detection
        .alarm(AlarmKind::EndpointSlow, onset.since_ms, description)
        .subject(name.to_subject())
        .value(newest.value());
    alarm.recovery = Some(signals::share_below(0.25));
    let symptom = Symptom {
        outcomes: Outcomes::SLOW,
        endpoint: Some(name.clone()),
        onset: onset.range,
        is_acute: true,
        certainty: Certainty::Certain,
    };
    detection.findings.push(Finding {
        alarm,
        symptom: Some(symptom),
    });
}

fn check_backend(
    detection: &mut Detection<'_>,
    name: &BackendName,
    counted: &SparseHistory,
    limit: f64,
) {
    const CLASS: FailureClass = FailureClass::new(
        AlarmKind::BackendFailing,
        Outcomes::SERVER_ERRORS,
        Strictness::Share,
        "calls fail",
    );
    if counted.is_flawless() {
        return;
    }
    let mut history = counted.expand(&detection.traffic.minutes.span);
    if signals::newest_of(
        detection
            .traffic
            .minutes
            .span
            .iter(&history, CLASS.outcomes),
    )
    .share()
        < limit / 2.0
    {
        return;
    }
    let callers = detection.served.callers(&name.host, &name.url_pattern);
    let callers: Vec<_> = callers.into_iter().cloned().collect();
    // Without a known caller, the backend is gone if its calls have stopped, or if its version has.
    if callers.is_empty()
        && (history[..2].iter().all(|counts| counts.total() == 0)
            || (detection.served.is_known()
                && detection.context.has_called(&name.host, &name.url_pattern)))
    {
        return;
    }
    // A backend's statistics count its 4xx as failed calls. Only its callers know how many.
    for caller in callers
        .iter()
        .filter_map(|caller| detection.endpoints.get(caller))
    {
        for (counts, requests) in history.iter_mut().zip(caller.history()) {
            counts.reclassify(
                Outcome::ServerError,
                Outcome::BackendRejected,
                requests.get(Outcome::BackendRejected),
            );
        }
    }
    let id = IncidentSubject::Backend {
        host: name.host.clone(),
        url_pattern: name.url_pattern.clone(),
    };
    let failures = Outcomes::of(&[Outcome::ServerError, Outcome::Incomplete]);
    let subject = Subject {
        id: &id,
        span: &detection.traffic.minutes.span,
        history: &history,
        limit,
        judges_share: callers.is_empty()
            || callers
                .iter()
                .any(|caller| detection.objectives_of(caller).next().is_none()),
        find_endpoint: &|detection| {
            detection.worst_endpoint(failures, |endpoint| callers.contains(endpoint))
        },
    };
    CLASS.check(detection, &subject);
}
