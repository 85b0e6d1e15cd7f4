//! The leader turns alarms and silent managers into events.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_api::Alarm;
use krakend_domain::{ClusterIncident, INCIDENT_LEVEL, IncidentTracker};
use krakend_raft::{GroupHandle, MemberStatus, StateView};
use tokio_util::sync::CancellationToken;

use crate::propose::PROPOSE_WITHIN;

const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Alarms quote paths and reasons of any length.
const MAX_MESSAGE_CHARS: usize = 1_000;
/// These begin and end with events of their own.
const HAVE_EVENTS: [&str; 10] = [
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

/// Finds all alarms. That may compute for a while.
pub type FindAlarms = Arc<dyn Fn(&StateView) -> Vec<Alarm> + Send + Sync>;

/// Runs until the manager stops.
pub async fn report_troubles(
    group: GroupHandle,
    alarms: FindAlarms,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let began = Instant::now();
    let me = group.identity().manager_id;
    let mut watch = IncidentTracker::default();
    loop {
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            () = stop.cancelled() => return Ok(()),
        }
        let view = group.stale();
        if view.leader != Some(me) || view.state.meta().feature_level < INCIDENT_LEVEL {
            watch = IncidentTracker::default();
            continue;
        }
        let (term, find) = (view.term, alarms.clone());
        // A panic there is in the log, and no reason to stop the manager.
        let Ok(found) = tokio::task::spawn_blocking(move || find(&view)).await else {
            continue;
        };
        let present = troubles(found, &group.status().members);
        let now = began.elapsed().as_millis() as u64;
        for command in group.inspect(|state| watch.plan(state, &present, now)) {
            let until = Instant::now() + PROPOSE_WITHIN;
            if let Err(error) = group.propose_as_leader(term, command, until).await {
                tracing::debug!("cannot record an alarm as an event, retrying: {error}");
                break;
            }
        }
    }
}

fn troubles(alarms: Vec<Alarm>, members: &[MemberStatus]) -> BTreeMap<ClusterIncident, String> {
    let silent = members.iter().filter(|it| it.reachable != Some(true));
    let silent = silent.map(|it| {
        (
            ClusterIncident::UnreachableManager(it.id),
            "no heartbeat".into(),
        )
    });
    let mut present: BTreeMap<_, String> = silent.collect();
    for Alarm {
        kind,
        fleet,
        message,
        ..
    } in alarms
    {
        if !HAVE_EVENTS.contains(&kind.as_str()) {
            let fleet = fleet.and_then(|name| name.parse().ok());
            let first = present.entry(ClusterIncident::Alarm { kind, fleet });
            first.or_insert_with(|| message.chars().take(MAX_MESSAGE_CHARS).collect());
        }
    }
    present
}
