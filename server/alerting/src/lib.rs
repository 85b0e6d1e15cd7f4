//! Turns statistics into notifications. Each stage is pure, and feeds only the next:
//!
//! | stage | reads | produces |
//! | --- | --- | --- |
//! | `classify` | statistics windows | each subject's outcomes by minute |
//! | `detect` | outcomes, objectives, past maintenance, nodes | findings, and each subject's current level |
//! | `diagnose` | findings, versions, the nodes' counts of causes | alarms with their causes |
//! | `track` | alarms, levels, stored incidents | commands that open and end incidents |
//! | `group` | stored incidents | one group for each cause |
//! | `route` | groups, silences, destinations | notifications |
//!
//! `cargo xtask bench incidents` scores the whole chain. Run it after changing a threshold.

mod alarm;
mod classify;
mod configuration;
mod detect;
mod diagnose;
mod group;
mod kind;
mod labels;
mod maintenance;
mod objective_report;
mod rollback;
mod route;
#[cfg(test)]
mod tests;
mod title;
mod track;

use krakend_domain::{ClusterState, FleetName, Millis};

pub use alarm::{ActiveAlarm, truncate_for_storage};
use classify::FleetTraffic;
pub use configuration::{
    BackendOutline, ConfigurationOutline, ConfigurationReader, EndpointName, RECENT_VERSIONS,
    host_name,
};
pub use detect::{AlarmLimits, SILENCE_TIMEOUT_MS, describe_validity, had_traffic_before};
pub use diagnose::{
    CallFailure, EVIDENCE_PERIOD_MS, FailureEvidence, FailureSource, gateway_cause, host_cause,
    version_cause,
};
pub use group::IncidentGroup;
pub use kind::{AlarmKind, Area};
pub use labels::{BUILT_IN_LABELS, incident_labels, matches_incident};
pub use objective_report::{
    BudgetUse, ObjectiveBudget, PagingPeriod, judged_requests, preview_objective,
};
pub use rollback::{RollbackAdvice, advise_rollback, version_before};
pub use route::{
    ActiveSilence, NotificationEvent, PendingNotification, is_routed_to, pending_notifications,
    silence_of,
};
pub use title::{incident_title, percent, subject_name};
pub use track::IncidentTracker;

/// The inputs for evaluating one fleet at one moment.
#[derive(Clone, Copy)]
pub struct FleetContext<'a> {
    pub state: &'a ClusterState,
    pub fleet: &'a FleetName,
    pub limits: &'a AlarmLimits,
    pub configurations: &'a dyn ConfigurationReader,
    /// Empty if the nodes have not been asked, which only the leader does.
    pub evidence: &'a [FailureEvidence],
    pub now: Millis,
}

/// Runs the stages up to the alarms, for one fleet. It retains only classified windows, so that it need not decode
/// them again: a new monitor gives the same results.
#[derive(Debug, Default)]
pub struct TrafficMonitor {
    traffic: FleetTraffic,
}

impl TrafficMonitor {
    fn refresh(&mut self, state: &ClusterState, fleet: &FleetName, now: Millis) -> &FleetTraffic {
        self.traffic.refresh(state, fleet, now);
        &self.traffic
    }

    /// The fleet's problems, including those of incidents that have not recovered yet.
    pub fn alarms(&mut self, context: FleetContext<'_>) -> Vec<ActiveAlarm> {
        let traffic = self.refresh(context.state, context.fleet, context.now);
        let detection = detect::detect(context, traffic);
        let alarms = diagnose::diagnose(context, &detection);
        track::sustain(&detection, alarms)
    }

    pub fn objective_budget(
        &mut self,
        state: &ClusterState,
        fleet: &FleetName,
        name: &str,
        now: Millis,
    ) -> ObjectiveBudget {
        let traffic = self.refresh(state, fleet, now);
        objective_report::budget(traffic, name)
    }

    /// A notice if, in the windows that were last read, endpoints or backends have recently been summed as `(other)`.
    pub fn series_limit_notice(&self, fleet: &FleetName, now: Millis) -> Option<ActiveAlarm> {
        detect::series_limit::notice(&self.traffic, fleet, now)
    }

    /// An estimate of the monitor's memory.
    pub fn heap_bytes(&self) -> usize {
        self.traffic.minutes.heap_bytes() + self.traffic.hours.heap_bytes()
    }
}
