//! The alarms that each manager raises about itself. They are sent with the metrics, so that any manager can show those of all
//! managers.

use std::{collections::BTreeMap, time::Instant};

use krakend_domain::plural;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::MetricsCollector;
use crate::{
    clock::{self, rfc3339},
    epoch,
    trust::missing_secret_message,
};

/// Bounds the alarms accepted from another manager. It exceeds the number of alarm kinds.
pub const MAX_ALARMS: usize = 32;

/// An alarm that a manager raises about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagerAlarm {
    pub kind: String,
    pub message: String,
    /// When the alarm began, in Unix milliseconds by that manager's clock.
    pub since_ms: u64,
}

/// Alarms keyed by the id of the manager that raised them.
pub type AlarmsByManager = BTreeMap<Uuid, Vec<ManagerAlarm>>;

/// The alarm kind for nodes that wait for a seat. The leader raises it, but it is not about the leader itself.
pub const NO_SEAT: &str = "no-seat";
/// The alarm kind for nodes whose fleet does not exist. It is not about the leader either.
pub const FLEET_MISSING: &str = "fleet-missing";

/// Returns this manager's alarms: about its Raft member, its secrets and certificate, and conditions that only a leader can see.
pub fn local_alarms(collector: &MetricsCollector) -> Vec<ManagerAlarm> {
    let alarm = |kind: &str, since_ms, message| ManagerAlarm {
        kind: kind.into(),
        message,
        since_ms,
    };
    let raft_alarms = collector.group.alarms().into_iter();
    let mut alarms: Vec<_> = raft_alarms
        .map(|it| alarm(it.kind.as_str(), it.since_ms, it.message))
        .collect();
    if let Some((text, since_ms)) = collector.trust.file_error() {
        alarms.push(alarm("secret-file", since_ms, text));
    }
    if let Some(id) = collector.trust.missing_secret(&collector.group) {
        let since_ms = collector.group.inspect(|state| state.secret().since_ms);
        alarms.push(alarm(
            "secret-missing",
            since_ms,
            missing_secret_message(id),
        ));
    }
    let now_ms = collector.group.inspect(clock::group_time_ms);
    let end_ms = collector.trust.not_after_ms();
    if collector.trust.lifetime.is_renewal_overdue(end_ms, now_ms) {
        let text = format!("its certificate expires at {}", rfc3339(end_ms));
        alarms.push(alarm("certificate-expiring", now_ms, text));
    }
    let foreign_epoch = |id| collector.sessions.info(id)?.foreign_epoch;
    if let Some(text) =
        (collector.group).inspect(|state| epoch::foreign_nodes_message(state, foreign_epoch))
    {
        alarms.push(alarm("foreign-nodes", clock::now_ms(), text));
    }
    if let Some(text) = collector.provision.error() {
        alarms.push(alarm("setting-unusable", clock::now_ms(), text));
    }
    if let Some(full) = collector.backup_volume.full_volume() {
        alarms.push(alarm("backup-volume-full", full.since_ms, full.message));
    }
    let state = collector.group.stale().state;
    if let Some(text) = collector
        .sessions
        .missing_fleets
        .message(&state, Instant::now())
    {
        alarms.push(alarm(FLEET_MISSING, clock::now_ms(), text));
    }
    if let Some(text) = no_seat_message(collector) {
        alarms.push(alarm(NO_SEAT, clock::now_ms(), text));
    }
    alarms
}

/// Describes the nodes that were rejected because no seat is free. Only the leader knows them.
fn no_seat_message(collector: &MetricsCollector) -> Option<String> {
    let waiting = collector.sessions.waiter_names();
    let names: Vec<_> = waiting.iter().take(5).map(String::as_str).collect();
    let more = if waiting.len() > 5 { " and others" } else { "" };
    (!waiting.is_empty()).then(|| {
        format!(
            "no seat for {} ({}{more}): upgrade the licence, or free seats with `nodes remove`",
            plural(waiting.len(), "node"),
            names.join(", ")
        )
    })
}
