//! Reports a lost quorum. Without a leader nothing can be stored, so a manager notifies the destinations by itself, from its last
//! known state. It records the incident once a leader is back, which then sends the end. If that manager is lost, the next
//! leader records the incident instead.

use std::{
    ops::Range,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use krakend_alerting::{
    ActiveAlarm, AlarmKind, NotificationEvent, PendingNotification, is_routed_to, silence_of,
};
use krakend_domain::{
    ClusterState, Command, Incident, IncidentCommand, IncidentObservation, MINUTE_MS, Millis,
    NotificationFormat,
};
use krakend_gossip::{MemberRole, MemberState};
use krakend_raft::StateView;
use serde::{Deserialize, Serialize};

use super::{formats::NotificationBuilder, sender::send};
use crate::{
    clock,
    control::{ControlLoopContext, left_out_reason},
    incidents::IncidentView,
    propose::propose,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Far longer than an election, and longer than the start of a whole group.
const REPORT_DELAY: Duration = Duration::from_secs(20);
/// A new leader waits this long for a manager to record its own report.
const RECORD_DELAY_MS: u64 = 5_000;
const REPORT_FILE: &str = "leaderless-report.json";

pub fn no_leader_alarm(manager: &str, since_ms: Millis) -> ActiveAlarm {
    let description = format!(
        "{manager} reaches no majority of the managers, so changes are blocked and no other incident is reported; nodes keep serving"
    );
    ActiveAlarm::new(AlarmKind::NoLeader, since_ms, description).manager(manager)
}

/// A period without a leader that is not recorded yet. It is saved, because the repair often restarts this manager.
#[derive(Serialize, Deserialize)]
struct LeaderlessReport {
    since_ms: Millis,
    ended_ms: Option<Millis>,
    notified: Vec<String>,
    /// When a destination last accepted the report. An incident that ended later has sent it the end.
    notified_ms: Millis,
}

pub struct LeaderlessReporter {
    control: Arc<ControlLoopContext>,
    file: PathBuf,
    /// When this manager lost its leader, on the monotonic and on the group's clock.
    lost_at: Option<(Instant, Millis)>,
    report: Option<LeaderlessReport>,
    next_attempt: Instant,
    /// When this manager last knew a leader.
    led_ms: Millis,
    /// The period without a leader that this manager's own election has ended.
    gap: Option<Range<Millis>>,
}

impl LeaderlessReporter {
    pub fn new(control: Arc<ControlLoopContext>) -> Self {
        let file = control.settings.data_dir.join(REPORT_FILE);
        let report = std::fs::read(&file)
            .ok()
            .and_then(|it| serde_json::from_slice(&it).ok());
        Self {
            led_ms: control.group.stale().state.meta().time_ms,
            gap: None,
            control,
            file,
            lost_at: None,
            report,
            next_attempt: Instant::now(),
        }
    }

    /// Runs until the manager stops.
    pub async fn run(mut self) -> anyhow::Result<()> {
        let stop = self.control.stop.clone();
        stop.run_until_cancelled(async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let view = self.control.group.stale();
                match view.leader {
                    Some(_) if view.staleness_ms < REPORT_DELAY.as_millis() as u64 => {
                        self.assume_lost_report(&view);
                        self.record_end(&view.state).await
                    }
                    _ => self.report_if_due(&view).await,
                }
            }
        })
        .await;
        Ok(())
    }

    async fn report_if_due(&mut self, view: &StateView) {
        let now = clock::group_time_ms(&view.state);
        let (lost_at, since_ms) = *self.lost_at.get_or_insert((Instant::now(), now));
        if self.report.is_none() && lost_at.elapsed() >= REPORT_DELAY && self.is_responsible(view) {
            self.report = Some(LeaderlessReport {
                since_ms,
                ended_ms: None,
                notified: Vec::new(),
                notified_ms: now,
            });
            self.save().await;
        }
        if Instant::now() < self.next_attempt {
            return;
        }
        let Some(report) = &self.report else { return };
        let incident = Incident::from_observation(&self.observation(report), report.since_ms);
        let state = &view.state;
        let is_silenced = silence_of(state, &incident, now).is_some();
        // An Alertmanager resolves an alert that is not repeated.
        let is_repetition_due = now.abs_diff(report.notified_ms) >= MINUTE_MS;
        let due = state.destinations().filter(|(name, it)| {
            let repeats = is_repetition_due && it.config.format == NotificationFormat::Alertmanager;
            !is_silenced
                && is_routed_to(state, name, &incident)
                && (repeats || !report.notified.contains(name))
        });
        let sending = due.map(|(name, destination)| {
            let builder = NotificationBuilder {
                incidents: IncidentView::stored_only(state, now),
                config: &destination.config,
            };
            let request = builder.notification(&PendingNotification::single(
                incident.clone().into(),
                NotificationEvent::Opened,
            ));
            async move {
                let result = send(&destination.config, request?).await;
                result
                    .inspect_err(|error| {
                        tracing::warn!(
                            "cannot notify {name} that there is no leader, retrying: {error}"
                        )
                    })
                    .ok()?;
                Some(name.clone())
            }
        });
        let notified: Vec<_> = join_all(sending).await.into_iter().flatten().collect();
        self.next_attempt = Instant::now() + RETRY_INTERVAL;
        if let Some(report) = self
            .report
            .as_mut()
            .filter(|it| !notified.is_empty() || it.ended_ms.is_some())
        {
            report.notified.retain(|it| !notified.contains(it));
            report.notified.extend(notified);
            (report.ended_ms, report.notified_ms) = (None, now);
            self.save().await;
        }
    }

    /// A leader that has lost its quorum reports that itself, because followers that still receive its heartbeats, or see it in
    /// gossip, take the group to be sound. Without a live leader, the lowest id among the managers that gossip connects reports.
    fn is_responsible(&self, view: &StateView) -> bool {
        let ControlLoopContext { group, gossip, .. } = &*self.control;
        if left_out_reason(group, gossip, view).is_some() && !self.is_newest_leader(view) {
            return false;
        }
        let me = group.identity().manager_id;
        let is_named_leader = gossip
            .hint()
            .borrow()
            .leader
            .as_ref()
            .is_some_and(|leader| leader.id == me);
        if is_named_leader || group.leadership().borrow().is_me {
            return true;
        }
        let members = group.status().members;
        let is_earlier_peer = |it: &krakend_gossip::GossipMember| {
            it.role == MemberRole::Manager
                && it.state == MemberState::Alive
                && it.id < me
                && members
                    .iter()
                    .any(|member| member.id == it.id && member.voter)
        };
        !gossip.members().iter().any(is_earlier_peer)
    }

    /// Whether this manager was elected after the leader that gossip names.
    fn is_newest_leader(&self, view: &StateView) -> bool {
        let hint = self.control.gossip.hint();
        let named_term = hint.borrow().leader.as_ref().map(|leader| leader.term);
        self.control.group.leadership().borrow().is_me && named_term < Some(view.term)
    }

    fn observation(&self, report: &LeaderlessReport) -> IncidentObservation {
        no_leader_alarm(&self.control.settings.name, report.since_ms).to_observation()
    }

    /// After a long election, a voter that is still missing may have reported the lost quorum. Creates its report, so that the
    /// destinations get the end.
    fn assume_lost_report(&mut self, view: &StateView) {
        let (group, now) = (&self.control.group, clock::group_time_ms(&view.state));
        let since_ms = std::mem::replace(&mut self.led_ms, now);
        if view.leader == Some(group.identity().manager_id)
            && now.saturating_sub(since_ms) >= REPORT_DELAY.as_millis() as u64
        {
            self.gap = Some(since_ms..now);
        }
        let Some(gap) = self
            .gap
            .take_if(|it| now.abs_diff(it.end) >= RECORD_DELAY_MS)
        else {
            return;
        };
        let mut report = LeaderlessReport {
            since_ms: gap.start,
            ended_ms: Some(gap.end),
            notified: Vec::new(),
            notified_ms: gap.start,
        };
        let incident = Incident::from_observation(&self.observation(&report), gap.start);
        let accepting = view
            .state
            .destinations()
            .filter(|(name, _)| is_routed_to(&view.state, name, &incident));
        report.notified = accepting.map(|(name, _)| name.clone()).collect();
        let is_voter_missing = group
            .status()
            .members
            .iter()
            .any(|it| it.voter && it.reachable == Some(false));
        if is_voter_missing && !report.notified.is_empty() {
            self.report.get_or_insert(report);
        }
    }

    async fn record_end(&mut self, state: &ClusterState) {
        self.lost_at = None;
        let Some(mut report) = self.report.take() else {
            return;
        };
        let mut recorded = state
            .incidents()
            .filter(|it| it.key.kind == AlarmKind::NoLeader.name());
        if recorded.any(|it| it.ended_ms() > Some(report.notified_ms)) {
            return self.save().await;
        }
        let command = IncidentCommand::RecordLeaderless {
            observation: self.observation(&report),
            ended_ms: *report.ended_ms.get_or_insert(clock::group_time_ms(state)),
            notified: report.notified.clone(),
        };
        match propose(&self.control.group, Command::Incident(Box::new(command))).await {
            Ok(_) => self.save().await,
            Err(error) => {
                tracing::debug!("cannot record the time without a leader, retrying: {error}");
                self.report = Some(report);
            }
        }
    }

    /// Writes the report to its file, or removes the file if there is none.
    async fn save(&self) {
        let (file, content) = (
            self.file.clone(),
            self.report.as_ref().map(serde_json::to_vec),
        );
        let saving = tokio::task::spawn_blocking(move || match content {
            Some(content) => Ok(krakend_storage::write_atomic(&file, &content?)?),
            None if file.exists() => Ok(std::fs::remove_file(&file)?),
            None => anyhow::Ok(()),
        });
        if let Ok(Err(error)) = saving.await {
            tracing::warn!("cannot update {REPORT_FILE}: {error}");
        }
    }
}
