//! Runs the rules of `krakend-alerting` for one fleet.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    time::{Duration, Instant},
};

use krakend_alerting::{
    ActiveAlarm, AlarmLimits, FailureEvidence, FleetContext, RollbackAdvice, TrafficMonitor,
    advise_rollback,
};
use krakend_domain::{ClusterState, FleetName, Millis};

use super::{ignored_features::IgnoredFeatureMonitor, outdated_variables::OutdatedVariableMonitor};
use crate::{
    clock,
    endpoints::{CachedConfigurations, EndpointCache},
    incidents::rollback_remedy,
};

/// The result of one evaluation.
#[derive(Debug)]
pub struct FleetHealth {
    pub alarms: Vec<ActiveAlarm>,
    /// Problems that become incidents, but leave the status healthy.
    pub notices: Vec<ActiveAlarm>,
    pub rollback_advice: RollbackAdvice,
    /// The fleet's generation. A newer one outdates the result, so that a rollback right after a publication gets the right target.
    pub(super) generation: u64,
    pub(super) evaluated_at: Instant,
    pub(super) cost: Duration,
    /// The memory that the evaluator retains.
    pub(super) heap_bytes: usize,
}

/// Retains what is expensive to read again: the fleet's classified statistics, and its parsed documents.
#[derive(Debug, Default)]
pub(super) struct FleetEvaluator {
    pub monitor: TrafficMonitor,
    pub endpoints: EndpointCache,
    ignored_features: IgnoredFeatureMonitor,
    outdated_variables: OutdatedVariableMonitor,
}

impl FleetEvaluator {
    pub fn evaluate(
        &mut self,
        state: &ClusterState,
        fleet: &FleetName,
        limits: &AlarmLimits,
        evidence: &[FailureEvidence],
    ) -> FleetHealth {
        let started = Instant::now();
        let now = clock::now_ms();
        let found = self.monitor.alarms(FleetContext {
            state,
            fleet,
            limits,
            configurations: &CachedConfigurations(RefCell::new(&mut self.endpoints)),
            evidence,
            now,
        });
        let rollback_advice = advise_rollback(state, fleet, &found, now);
        let mut hints = BTreeMap::new();
        let mut alarms = Vec::new();
        for alarm in found {
            let hint = hints
                .entry(alarm.observation.version)
                .or_insert_with_key(|version| {
                    version.map(|number| rollback_hint(state, fleet, number, now))
                });
            alarms.push(alarm.advice(hint.as_deref().unwrap_or_default()));
        }
        alarms.extend(self.ignored_features.alarms(state, fleet));
        let mut notices = self.outdated_variables.alarms(state, fleet, now).to_vec();
        notices.extend(self.monitor.series_limit_notice(fleet, now));
        self.endpoints.evict_idle(started);
        FleetHealth {
            alarms,
            notices,
            rollback_advice,
            generation: state.newest_generation(fleet),
            evaluated_at: Instant::now(),
            cost: started.elapsed(),
            heap_bytes: self.monitor.heap_bytes() + self.endpoints.heap_bytes(),
        }
    }
}

/// Names the version with which a problem began, and the rollback command if there is a version to roll back to.
fn rollback_hint(state: &ClusterState, fleet: &FleetName, version: u64, now: Millis) -> String {
    match rollback_remedy(state, fleet, version, now) {
        Some(remedy) => format!(
            "; it began with v{version}; undo it with `{}`",
            remedy.command
        ),
        None => format!("; it began with v{version}"),
    }
}
