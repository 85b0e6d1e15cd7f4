//! Finds requests for endpoints that a version has removed. Nodes count them under the endpoint
//! that would have served them.

use std::collections::BTreeMap;

use krakend_domain::{HOUR_MS, IncidentValue, VersionRecord, VersionStatus};
use krakend_format::integer;

use super::fleet::CRITICAL_SHARE;
use super::{Detection, signals};
use crate::classify::{Outcome, OutcomeCounts, Outcomes, Period, SparseHistory};
use crate::diagnose::version_cause;
use crate::{AlarmKind, EndpointName, FleetContext};

const MISSED: Outcomes = Outcomes::of(&[Outcome::ClientError]);
const LOOKBACK_PERIODS: usize = 10;

pub(super) fn check(detection: &mut Detection<'_>) {
    let context = detection.context;
    let Some(fleet_limit) = context.limits.fleet_error_rate else {
        return;
    };
    let span = &detection.traffic.minutes.span;
    let endpoints = &detection.traffic.minutes.endpoints;
    let mut by_version =
        BTreeMap::<u64, (&VersionRecord, Vec<(&EndpointName, &SparseHistory)>)>::new();
    for (name, history) in endpoints.iter().filter(|(name, _)| !name.is_pseudo()) {
        let is_missed = !history.is_flawless()
            && history
                .newest::<LOOKBACK_PERIODS>(span)
                .iter()
                .any(|counts| counts.sum(MISSED) > 0);
        if is_missed && let Some(version) = removed_by(context, name, &history.expand(span)) {
            by_version
                .entry(version.number)
                .or_insert((version, Vec::new()))
                .1
                .push((name, history));
        }
    }
    let sum = |histories: &mut dyn Iterator<Item = &SparseHistory>| {
        let mut sum = detection.traffic.minutes.span.empty_history();
        histories.for_each(|history| history.add_to(span, &mut sum));
        detection.periods(&sum[..LOOKBACK_PERIODS], MISSED)
    };
    let mut alarms = Vec::new();
    for (version, removed) in by_version.into_values() {
        let missed = sum(&mut removed.iter().map(|(_, history)| *history));
        let all = sum(&mut endpoints.values());
        // The minutes from the last such request on, as far back as it takes to have enough.
        let mut periods: Vec<_> = missed
            .iter()
            .zip(all)
            .map(|(missed, all)| Period {
                bad: missed.bad,
                total: missed.bad,
                served: all.total,
                ..all
            })
            .collect();
        let idle = periods.iter().take_while(|period| period.bad == 0).count();
        let recent = Period::sum(signals::window(
            &periods.split_off(idle),
            0.0,
            context.limits.min_errors,
        ));
        let share = recent.bad as f64 / recent.served.max(1) as f64;
        let have_stopped =
            idle > 2 && (idle - 1) as f64 * recent.bad as f64 >= 10.0 * recent.minutes.max(1.0);
        // The removal may be intended, and some clients are never updated.
        let age_ms = context.now.saturating_sub(version.published_ms);
        let is_relevant = age_ms < HOUR_MS
            || (share >= fleet_limit && age_ms < 24 * HOUR_MS)
            || share
                >= context
                    .limits
                    .individual_error_rate
                    .unwrap_or(1.0)
                    .max(fleet_limit);
        let worst = removed.iter().max_by_key(|(_, history)| {
            history
                .expand(span)
                .iter()
                .map(|counts| counts.sum(MISSED))
                .sum::<u64>()
        });
        let Some((EndpointName { method, path }, _)) = worst else {
            continue;
        };
        if recent.bad < context.limits.min_errors.max(1) || have_stopped || !is_relevant {
            continue;
        }
        let description = format!(
            "fleet {}: {} of {} requests are for endpoints that are gone, most for {method} {path}",
            context.fleet,
            integer(recent.bad),
            integer(recent.served)
        );
        let alarm = detection
            .alarm(AlarmKind::EndpointsGone, version.published_ms, description)
            .value(IncidentValue::share(recent.bad, recent.served))
            .version(Some(version.number))
            .cause(Some(version_cause(version.number, None)))
            .critical_if(share >= CRITICAL_SHARE);
        alarms.push(alarm);
    }
    // All have one identity, so only the largest is reported.
    let largest = alarms
        .into_iter()
        .max_by_key(|alarm| (alarm.observation.severity, alarm.observation.version));
    if let Some(alarm) = largest {
        detection.add_alarm(alarm);
    }
}

/// The first version without the endpoint, if the fleet as a whole serves one. Clients cannot have
/// come to depend on the endpoint of a version that was rolled back before it worked.
fn removed_by<'a>(
    context: FleetContext<'a>,
    name: &EndpointName,
    history: &[OutcomeCounts],
) -> Option<&'a VersionRecord> {
    let serving = context.state.serving_version(context.fleet);
    let mut first_without = None;
    for version in context
        .served_versions()
        .skip_while(|version| version.number > serving)
    {
        if !context.configurations.outline(version)?.contains_key(name) {
            first_without = Some(version);
            continue;
        }
        let is_undone = context.state.version_status(context.fleet, version.number)
            == VersionStatus::RolledBack;
        let has_failed = context
            .state
            .rollout_of(context.fleet, version.number)
            .is_some_and(|rollout| rollout.has_failed());
        let has_worked = history
            .iter()
            .any(|counts| counts.get(Outcome::Success) > 0);
        if !is_undone || (has_worked && !has_failed) {
            return first_without;
        }
    }
    None
}
