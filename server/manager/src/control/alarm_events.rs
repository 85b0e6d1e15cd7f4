//! On the leader, records events for alarms and unreachable managers.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_api::Alarm;
use krakend_domain::{ClusterIncident, INCIDENT_LEVEL, IncidentTracker};
use krakend_raft::{GroupHandle, MemberStatus, StateView};
use tokio_util::sync::CancellationToken;

use crate::propose::PROPOSE_TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Alarm messages are truncated, because they quote paths and reasons of any length.
const MAX_MESSAGE_CHARS: usize = 1_000;
/// Alarm kinds that are skipped here, because their start and end already have dedicated events.
const ALARMS_WITH_OWN_EVENTS: [&str; 10] = [
    "backup-failing",
    "clock-held",
    "clock-off",
    "drift",
    "gossip-blocked",
    "license-unverified",
    "rollout-halted",
    "rollout-paused",
    "rollout-regressed",
    "rollout-rolled-back",
];

/// Computes all current alarms, which can be slow.
pub type AlarmFinder = Arc<dyn Fn(&StateView) -> Vec<Alarm> + Send + Sync>;

/// Runs until the manager stops.
pub async fn record_alarm_events(
    group: GroupHandle,
    alarms: AlarmFinder,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let started = Instant::now();
    let me = group.identity().manager_id;
    let mut tracker = IncidentTracker::default();
    loop {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = stop.cancelled() => return Ok(()),
        }
        let view = group.stale();
        if view.leader != Some(me) || view.state.meta().feature_level < INCIDENT_LEVEL {
            tracker = IncidentTracker::default();
            continue;
        }
        let (term, find) = (view.term, alarms.clone());
        // A panic in the task has already been logged, and is no reason to stop the manager.
        let Ok(found) = tokio::task::spawn_blocking(move || find(&view)).await else {
            continue;
        };
        let active = active_conditions(found, &group.status().members);
        let now = started.elapsed().as_millis() as u64;
        for command in group.inspect(|state| tracker.plan(state, &active, now)) {
            let deadline = Instant::now() + PROPOSE_TIMEOUT;
            if let Err(error) = group.propose_as_leader(term, command, deadline).await {
                tracing::debug!("cannot record an alarm as an event, retrying: {error}");
                break;
            }
        }
    }
}

fn active_conditions(
    alarms: Vec<Alarm>,
    members: &[MemberStatus],
) -> BTreeMap<ClusterIncident, String> {
    let silent = members.iter().filter(|it| it.reachable != Some(true));
    let silent = silent.map(|it| {
        (
            ClusterIncident::UnreachableManager(it.id),
            "no heartbeat".into(),
        )
    });
    let mut active: BTreeMap<_, String> = silent.collect();
    for Alarm {
        kind,
        fleet,
        message,
        ..
    } in alarms
    {
        if !ALARMS_WITH_OWN_EVENTS.contains(&kind.as_str()) {
            let fleet = fleet.and_then(|name| name.parse().ok());
            let first = active.entry(ClusterIncident::Alarm { kind, fleet });
            first.or_insert_with(|| message.chars().take(MAX_MESSAGE_CHARS).collect());
        }
    }
    active
}
