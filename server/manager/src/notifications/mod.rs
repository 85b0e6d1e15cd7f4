//! Sends notifications about incidents. The leader runs one task for each destination, so that a slow one delays no other.

mod formats;
mod leaderless;
mod routing;
mod sender;
mod validation;
mod worker;

use std::{collections::BTreeMap, time::Duration};

use krakend_alerting::{ActiveAlarm, AlarmKind, NotificationEvent, PendingNotification};
use krakend_domain::{
    ClusterState, DestinationConfig, Incident, IncidentStatus, IncidentSubject, NotificationFormat,
};
use krakend_raft::GroupHandle;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{alarm::AlarmFinder, clock, incidents::IncidentView};
use formats::NotificationBuilder;
use sender::{DeliveryError, send};
use worker::DestinationWorker;

pub use leaderless::{LeaderlessReporter, no_leader_alarm};
pub use routing::{can_group, destination_edit, grouping_name};
pub use validation::validate;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the manager stops.
pub async fn deliver(
    group: GroupHandle,
    alarms: AlarmFinder,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let mut workers = BTreeMap::<(u64, String), AbortOnDropHandle<()>>::new();
    loop {
        let leadership = *group.leadership().borrow();
        let names: Vec<_> =
            group.inspect(|state| state.destinations().map(|(name, _)| name.clone()).collect());
        // A drill must neither page the real destinations nor reassure their watchdog.
        let is_sender = leadership.is_me && !group.inspect(ClusterState::may_be_copy);
        let mut previous = std::mem::take(&mut workers);
        for key in names
            .into_iter()
            .filter(|_| is_sender)
            .map(|name| (leadership.term, name))
        {
            let running = previous.remove(&key).filter(|it| !it.is_finished());
            let start = || {
                AbortOnDropHandle::new(tokio::spawn(
                    DestinationWorker::new(group.clone(), alarms.clone(), key.0, key.1.clone())
                        .run(),
                ))
            };
            let worker = running.unwrap_or_else(start);
            workers.insert(key, worker);
        }
        drop(previous);
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = stop.cancelled() => return Ok(()),
        }
    }
}

/// Sends an incident of the kind `test`, or a heartbeat. `by` names the caller.
pub async fn send_test(
    state: &ClusterState,
    name: &str,
    config: &DestinationConfig,
    by: &str,
) -> Result<(), DeliveryError> {
    let now = clock::group_time_ms(state);
    let builder = NotificationBuilder {
        incidents: IncidentView::stored_only(state, now),
        config,
    };
    if config.format == NotificationFormat::Heartbeat {
        return send(config, builder.heartbeat()).await;
    }
    let alarm = ActiveAlarm::new(
        AlarmKind::Test,
        now,
        format!("{by} sent this test; nothing is wrong"),
    );
    let alarm = alarm
        .subject(IncidentSubject::Destination(name.into()))
        .severity(config.min_severity);
    let mut incident = Incident::from_observation(&alarm.observation, now);
    let notify = |incident: &Incident, event| {
        builder.notification(&PendingNotification::single(incident.clone().into(), event))
    };
    if let Some(request) = notify(&incident, NotificationEvent::Opened) {
        send(config, request).await?;
    }
    incident.status = IncidentStatus::Ended {
        at_ms: now,
        was_silenced: false,
    };
    // PagerDuty would keep paging. An Alertmanager lets the alert expire, and would drop one that is resolved at once.
    match notify(&incident, NotificationEvent::Resolved) {
        Some(request) if config.format == NotificationFormat::PagerDuty => {
            send(config, request).await
        }
        _ => Ok(()),
    }
}
