//! The rules for a fleet's total, which find what is spread over quiet endpoints or reaches none.

use krakend_domain::{IncidentSeverity, IncidentSubject, IncidentValue, MINUTE_MS, RecoveryLevel};
use krakend_format::integer;

use super::endpoints::{FailureClass, Strictness, Subject, recovered_error_share};
use super::signals::{self, BurnRule, Onset};
use super::{Certainty, Detection, Failures, Finding, Symptom};
use crate::AlarmKind;
use crate::classify::{Outcome, OutcomeCounts, Outcomes, Period, add_history};

/// The share of a fleet's requests whose loss is an outage at once.
const OUTAGE_SHARE: f64 = 0.25;
/// From this share, failures are critical once they have lasted.
pub(super) const CRITICAL_SHARE: f64 = 0.1;
/// The shorter one keeps a restart soon after an outage from continuing it.
const LASTING_WINDOWS_MINUTES: [f64; 2] = [10.0, 3.0];
/// Traffic has stopped if it is this many times lower than in the quietest minute before.
const DROP_FACTOR: u64 = 10;

/// The traffic whose end is reported: at least this many successes in each of so many minutes.
struct SteadyTraffic {
    per_minute: u64,
    minutes: usize,
}

const BUSY: SteadyTraffic = SteadyTraffic {
    per_minute: 60,
    minutes: 30,
};
/// Enough if a version may have locked the clients out.
const STEADY: SteadyTraffic = SteadyTraffic {
    per_minute: 20,
    minutes: 5,
};

#[rustfmt::skip]
const FLEET_CLASSES: [FailureClass; 4] = [
    FailureClass::new(AlarmKind::RequestsFailing, Outcomes::SERVER_ERRORS, Strictness::Share, "requests fail"),
    FailureClass::new(AlarmKind::RequestsFailing, Outcomes::REJECTED_AS_5XX, Strictness::CollapseOnly, "requests get 5xx for a backend's 4xx or a rate limit"),
    FailureClass::new(AlarmKind::RequestsRefused, Outcomes::REFUSED, Strictness::CollapseOnly, "requests get 4xx, or fail in their TLS handshake, in place of the usual successes"),
    FailureClass::new(AlarmKind::RequestsRefused, Outcomes::CLIENT_LIMITED, Strictness::CollapseWithVersion, "requests get 429 in place of the usual successes"),
];

pub(super) fn check(detection: &mut Detection<'_>) {
    let mut all = detection.traffic.minutes.span.empty_history();
    let mut with_objective = all.clone();
    for (name, endpoint) in &detection.endpoints {
        let has_objective = detection.objectives_of(name).next().is_some();
        endpoint.add_to(if has_objective {
            &mut with_objective
        } else {
            &mut all
        });
    }
    let mut without_objective = all.clone();
    add_history(&mut all, &with_objective);
    // An objective judges its own errors.
    for counts in &mut with_objective {
        counts.clear(Outcome::ServerError);
    }
    add_history(&mut without_objective, &with_objective);
    let limits = detection.context.limits;
    for class in &FLEET_CLASSES {
        let limit = match class.kind {
            AlarmKind::RequestsFailing => {
                limits.fleet_error_rate.map(|limit| limit.max(OUTAGE_SHARE))
            }
            _ => limits.individual_error_rate,
        };
        let Some(limit) = limit else { continue };
        let history = if class.strictness == Strictness::Share {
            &without_objective
        } else {
            &all
        };
        let subject = Subject {
            id: &IncidentSubject::Fleet,
            span: &detection.traffic.minutes.span,
            history,
            limit,
            judges_share: true,
            find_endpoint: &|detection| detection.worst_endpoint(class.outcomes, |_| true),
        };
        class.check(detection, &subject);
    }
    if let Some(limit) = limits.fleet_error_rate {
        check_lasting_errors(detection, &without_objective, limit);
    }
    check_drop(detection);
}

fn check_lasting_errors(detection: &mut Detection<'_>, history: &[OutcomeCounts], limit: f64) {
    let silenced = detection.maintenance.of_subject(&IncidentSubject::Fleet);
    let counted = detection.periods(history, Outcomes::SERVER_ERRORS);
    let periods = &silenced.excuse_all(&counted, MINUTE_MS);
    let rules = [
        BurnRule::fast(IncidentSeverity::Critical, limit.max(CRITICAL_SHARE)),
        BurnRule::fast(IncidentSeverity::Warning, limit),
    ];
    let min_errors = detection.context.limits.min_errors.max(1);
    let broken = rules.into_iter().find(|rule| {
        LASTING_WINDOWS_MINUTES.into_iter().all(|long_minutes| {
            BurnRule {
                long_minutes,
                ..*rule
            }
            .check(periods, min_errors)
            .is_some()
        })
    });
    let Some(rule) = broken else { return };
    let span = &detection.traffic.minutes.span;
    let recovered_share = recovered_error_share(span, history, rule.share / 2.0);
    let finding = detection.add_failures(Failures {
        kind: AlarmKind::RequestsFailing,
        subject: IncidentSubject::Fleet,
        outcomes: Outcomes::SERVER_ERRORS,
        periods,
        endpoint: detection.worst_endpoint(Outcomes::SERVER_ERRORS, |_| true),
        recovery: Some(signals::share_below(recovered_share)),
        certainty: Certainty::Certain,
        text: "requests fail",
    });
    finding.alarm.observation.severity = rule.severity;
}

fn check_drop(detection: &mut Detection<'_>) {
    let mut all = detection.traffic.minutes.span.empty_history();
    for history in detection.traffic.minutes.endpoints.values() {
        history.add_to(&detection.traffic.minutes.span, &mut all);
    }
    // Requests that a client's limit rejects have arrived too.
    let periods = detection.periods(&all, Outcomes::CLIENT_LIMITED);
    let recent = signals::window(&periods, 1.5, 0);
    let newest = Period::sum(recent);
    detection
        .levels
        .newest
        .insert((AlarmKind::TrafficFallen, IncidentSubject::Fleet), newest);
    let current = (newest.total as f64 / newest.minutes) as u64;
    let floor = (DROP_FACTOR * current).max(STEADY.per_minute);
    let last_busy = periods.iter().position(|period| period.served >= floor);
    let Some(last_busy) =
        last_busy.filter(|index| *index >= recent.len() && detection.has_all_samples)
    else {
        return;
    };
    // The last busy minute may be the one in which the traffic stopped.
    let earlier = &periods[last_busy + 1..];
    let was = |steady: &SteadyTraffic| {
        let minutes = earlier.get(..steady.minutes).unwrap_or_default();
        let is_unbroken = minutes.last().is_some_and(|oldest| {
            periods[0].start_ms - oldest.start_ms == (last_busy + steady.minutes) as u64 * MINUTE_MS
        });
        is_unbroken
            && minutes
                .iter()
                .all(|minute| minute.served >= floor.max(steady.per_minute))
    };
    if !was(&STEADY) {
        return;
    }
    let before = Period::sum(&earlier[..STEADY.minutes]).served / STEADY.minutes as u64;
    let fleet = detection.context.fleet;
    let description = format!(
        "fleet {fleet}: traffic fell to {} requests a minute, from {}",
        integer(current),
        integer(before)
    );
    let since_ms = periods[last_busy].start_ms;
    let mut alarm = detection
        .alarm(AlarmKind::TrafficFallen, since_ms, description)
        .value(IncidentValue::share(before.saturating_sub(current), before));
    alarm.recovery = Some(RecoveryLevel::RequestsAbove {
        per_minute: 2 * before / DROP_FACTOR,
    });
    let symptom = Symptom {
        outcomes: Outcomes::NONE,
        endpoint: None,
        onset: Onset::within(since_ms..periods[last_busy - 1].start_ms + MINUTE_MS / 2),
        is_acute: false,
        certainty: if was(&BUSY) {
            Certainty::Suspicious
        } else {
            Certainty::Ordinary
        },
    };
    detection.findings.push(Finding {
        alarm,
        symptom: Some(symptom),
    });
}
