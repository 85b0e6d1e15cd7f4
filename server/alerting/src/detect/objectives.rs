//! The rules for objectives: burn rates over two windows, and the least traffic.

use krakend_domain::{
    HOUR_MS, IncidentSeverity, IncidentSubject, IncidentValue, MINUTE_MS, Objective,
};
use krakend_format::{integer, percent};

use super::signals::{self, BurnRule};
use super::{Certainty, Detection, Failures};
use crate::AlarmKind;
use crate::classify::{Outcomes, Period};

const OUTAGE_SHARE: f64 = 0.25;
const TRAFFIC_MINUTES: usize = 5;

/// A multiple of the budget, with its long and its short window in minutes. At the rate 1, the
/// budget lasts exactly 30 days.
const BURN_RATES: [(IncidentSeverity, f64, f64, f64); 3] = [
    (IncidentSeverity::Critical, 14.4, 60.0, 5.0),
    (IncidentSeverity::Critical, 6.0, 360.0, 30.0),
    (IncidentSeverity::Warning, 3.0, 1_440.0, 120.0),
];

/// One objective's periods of both lengths, newest first.
pub struct ObjectivePeriods<'a> {
    pub minutes: &'a [Period],
    pub hours: &'a [Period],
}

/// The requests that an objective judges by their share.
pub fn measures(objective: &Objective) -> Vec<(AlarmKind, Outcomes)> {
    let mut measures = vec![(AlarmKind::ObjectiveErrors, Outcomes::bad_for(objective))];
    if objective.slower_than_ms.is_some() {
        measures.push((AlarmKind::ObjectiveLatency, Outcomes::SLOW));
    }
    measures
}

/// Returns the most severe rule that is broken, with its long window.
pub fn broken_rule(
    objective: &Objective,
    periods: &ObjectivePeriods<'_>,
    min_errors: u64,
) -> Option<(BurnRule, Period)> {
    let budget = objective.budget();
    // With a low target, a multiple of the budget can be more than all requests.
    let share_at = |rate: f64| (rate * budget).min((1.0 + budget) / 2.0);
    let fast = BurnRule::fast(
        IncidentSeverity::Critical,
        share_at(BURN_RATES[0].1).max(OUTAGE_SHARE),
    );
    if let Some(long) = fast.check(periods.minutes, min_errors) {
        return Some((fast, long));
    }
    let covering = |minutes: f64| {
        if minutes <= 60.0 {
            periods.minutes
        } else {
            periods.hours
        }
    };
    BURN_RATES
        .into_iter()
        .find_map(|(severity, rate, long_minutes, short_minutes)| {
            let rule = BurnRule {
                severity,
                share: share_at(rate),
                long_minutes,
                short_minutes,
                // Otherwise a warning would follow the end of each outage.
                min_periods: if severity == IncidentSeverity::Warning {
                    signals::LASTING_PERIODS
                } else {
                    1
                },
            };
            let window = rule.long_window(covering(long_minutes), min_errors);
            let long = Period::sum(window);
            // Missing history counts as good traffic at the same rate.
            let known = (long.minutes / long_minutes).min(1.0);
            let is_broken = long.bad >= min_errors
                && long.share() * known >= rule.share
                && rule.is_lasting(window)
                && rule.is_still_burning(covering(short_minutes));
            is_broken.then_some((rule, long))
        })
}

/// Returns the requests of the last five whole minutes, if they are too few.
pub fn missing_traffic(objective: &Objective, minutes: &[Period]) -> Option<Period> {
    let recent = Period::sum(minutes.get(1..=TRAFFIC_MINUTES)?);
    let expected = u64::from(objective.min_requests?);
    (recent.total + minutes[0].total < expected).then_some(recent)
}

pub(super) fn check(detection: &mut Detection<'_>) {
    let traffic = detection.traffic;
    for (name, objective) in &traffic.objectives {
        let subject = IncidentSubject::Objective(name.clone());
        let by_minute = traffic.minutes.objective_history(name);
        let by_hour = traffic.hours.objective_history(name);
        let silenced = detection.maintenance.of_objective(&subject, objective);
        for (kind, outcomes) in measures(objective) {
            let periods = ObjectivePeriods {
                minutes: &silenced.excuse_all(&detection.periods(&by_minute, outcomes), MINUTE_MS),
                hours: &silenced.excuse_all(
                    &traffic.hours.span.periods(&by_hour[..=24], outcomes),
                    HOUR_MS,
                ),
            };
            let Some((rule, long)) = broken_rule(
                objective,
                &periods,
                detection.context.limits.min_errors.max(1),
            ) else {
                continue;
            };
            let adjective = if outcomes == Outcomes::SLOW {
                "slow"
            } else {
                "bad"
            };
            let length = krakend_format::duration((long.minutes.round() * 60_000.0) as i64);
            let text = format!(
                "requests are {adjective} now, and {} % in the last {length}, against a target of {} %",
                percent(long.share()),
                objective.target_percent()
            );
            let finding = detection.add_failures(Failures {
                kind,
                subject: subject.clone(),
                outcomes,
                periods: periods.minutes,
                endpoint: detection.worst_endpoint(outcomes, |endpoint| {
                    objective.covers(&endpoint.method, &endpoint.path)
                }),
                recovery: None,
                certainty: Certainty::Certain,
                text: &text,
            });
            finding.alarm.observation.severity = rule.severity;
            if signals::newest(periods.minutes).share() < long.share() {
                finding.alarm.observation.value = Some(long.value());
            }
        }
        check_traffic(
            detection,
            name,
            objective,
            &detection.periods(&by_minute, Outcomes::NONE),
        );
    }
}

fn check_traffic(
    detection: &mut Detection<'_>,
    name: &str,
    objective: &Objective,
    minutes: &[Period],
) {
    let Some(recent) = missing_traffic(objective, minutes) else {
        return;
    };
    let subject = IncidentSubject::Objective(name.into());
    if !detection.has_all_samples {
        return detection.levels.unsampled.push(subject);
    }
    let expected = u64::from(objective.min_requests.unwrap_or(0));
    let description = format!(
        "{name}: {} requests in five minutes, where at least {} are expected, in fleet {}",
        integer(recent.total),
        integer(expected),
        detection.context.fleet
    );
    let alarm = detection.alarm(AlarmKind::ObjectiveTraffic, recent.start_ms, description);
    detection.add_alarm(
        alarm
            .subject(subject)
            .value(IncidentValue::share(expected - recent.total, expected)),
    );
}
