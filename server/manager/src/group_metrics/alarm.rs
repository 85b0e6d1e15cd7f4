//! What each manager says is wrong with itself. It goes along with the figures, so that any manager can tell it of all.

use std::collections::BTreeMap;

use krakend_domain::plural;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::MetricsCollector;
use crate::{
    clock::{self, rfc3339},
    epoch,
    trust::missing_secret_message,
};

/// More than there are kinds: what another manager tells is bounded.
pub const MAX_ALARMS: usize = 16;

/// One manager's word on itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagerAlarm {
    pub kind: String,
    pub message: String,
    /// UTC in milliseconds, by its clock.
    pub since_ms: u64,
}

/// By manager.
pub type AlarmsByManager = BTreeMap<Uuid, Vec<ManagerAlarm>>;

/// Nodes wait for a seat: told by the leader, and not about itself.
pub const NO_SEAT: &str = "no-seat";

/// This manager's: what its part of the group says, its secrets and certificate, and what only a leader sees.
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
    if let Some(text) = no_seat_message(collector) {
        alarms.push(alarm(NO_SEAT, clock::now_ms(), text));
    }
    alarms
}

/// Who was refused for want of a seat; only the leader knows.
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
