//! On the leader, turns the results of the alarm rules into incidents, and into the events for alarms and unreachable managers.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use krakend_alerting::{ActiveAlarm, IncidentTracker, truncate_for_storage};
use krakend_domain::{
    AlarmEventKey, AlarmEventTracker, ClusterState, Command, IncidentStatus, IncidentSubject,
};
use krakend_raft::{GroupHandle, MemberStatus};
use tokio_util::sync::CancellationToken;

use crate::{
    alarm::{AlarmFinder, AlarmReport},
    clock,
    propose::PROPOSE_TIMEOUT,
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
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

/// The debounce state of one term.
struct TermTrackers {
    term: u64,
    started: Instant,
    events: AlarmEventTracker,
    incidents: IncidentTracker,
}

/// Runs until the manager stops.
pub async fn record_incidents(
    group: GroupHandle,
    alarms: AlarmFinder,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let me = group.identity().manager_id;
    let mut current: Option<TermTrackers> = None;
    loop {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = stop.cancelled() => return Ok(()),
        }
        let view = group.stale();
        if view.leader != Some(me) {
            continue;
        }
        current.take_if(|it| it.term != view.term);
        let trackers = current.get_or_insert_with(|| TermTrackers {
            term: view.term,
            started: Instant::now(),
            events: AlarmEventTracker::default(),
            incidents: IncidentTracker::new(clock::group_time_ms(&view.state)),
        });
        let find = alarms.clone();
        // A panic in the task has already been logged, and is no reason to stop the manager.
        let Ok(report) = tokio::task::spawn_blocking(move || find(&view)).await else {
            continue;
        };
        let commands = trackers.plan(&group.stale().state, report, &group.status().members);
        for command in commands {
            let deadline = Instant::now() + PROPOSE_TIMEOUT;
            if let Err(error) = group
                .propose_as_leader(trackers.term, command, deadline)
                .await
            {
                tracing::debug!("cannot record an incident, retrying: {error}");
                break;
            }
        }
    }
}

impl TermTrackers {
    fn plan(
        &mut self,
        state: &ClusterState,
        report: AlarmReport,
        members: &[MemberStatus],
    ) -> Vec<Command> {
        let raised = raised_alarms(state, &report.alarms, members);
        let mut commands =
            self.events
                .plan(state, &raised, self.started.elapsed().as_millis() as u64);
        let now = clock::group_time_ms(state);
        commands.extend(self.incidents.plan(state, &report.into_problems(), now));
        commands
    }
}

fn raised_alarms(
    state: &ClusterState,
    alarms: &[ActiveAlarm],
    members: &[MemberStatus],
) -> BTreeMap<AlarmEventKey, String> {
    let silent = members.iter().filter(|it| it.reachable != Some(true));
    let mut raised: BTreeMap<_, String> = silent
        .map(|it| {
            (
                AlarmEventKey::UnreachableManager(it.id),
                "no heartbeat".into(),
            )
        })
        .collect();
    for alarm in alarms
        .iter()
        .filter(|it| !ALARMS_WITH_OWN_EVENTS.contains(&it.kind()))
    {
        let key = AlarmEventKey::Alarm {
            kind: alarm.kind().into(),
            fleet: alarm.observation.key.fleet.clone(),
        };
        raised
            .entry(key)
            .or_insert_with(|| truncate_for_storage(&alarm.message()));
    }
    // A fleet's alarm is cleared only when its incident ends, so that the events do not flap either.
    let recovering = state
        .open_incidents()
        .filter(|it| matches!(it.status, IncidentStatus::Recovering { .. }));
    for incident in recovering.filter(|it| {
        it.key.fleet.is_some() && !matches!(it.key.subject, IncidentSubject::Rollout(_))
    }) {
        let key = AlarmEventKey::Alarm {
            kind: incident.key.kind.clone(),
            fleet: incident.key.fleet.clone(),
        };
        if state.is_alarm_raised(&key) {
            raised.entry(key).or_default();
        }
    }
    raised
}
