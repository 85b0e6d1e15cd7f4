//! The leader drives staged rollouts: it gathers what the planner needs, and proposes the step.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_domain::{
    BatchMember, ChangeImpact, ClusterState, Command, FleetName, Millis, NodeId, NodeState,
    Observations, Rollout, RolloutChange, RolloutEvidence, RolloutJudgement, RolloutPhase,
    RolloutStep, TrafficHistory, VersionRecord, WatchTopic, next_step,
};
use tokio::task::JoinSet;

use super::check_runner::CheckRunner;
use crate::{
    clock,
    nodes::{NodePort, prepare},
    propose::PROPOSE_WITHIN,
};

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// While no rollout needs the leader.
const REST: Duration = Duration::from_secs(2);
/// Nodes that fetch and check a version at the same time.
const PREPARING_AT_ONCE: usize = 64;
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// Compares the documents of the serving version and the new one.
pub type ReadImpact = fn(&VersionRecord, &VersionRecord, RolloutChange) -> ChangeImpact;

/// Runs until the manager stops.
pub async fn drive_rollouts(port: Arc<NodePort>, read_impact: ReadImpact) -> anyhow::Result<()> {
    let me = port.group.identity().manager_id;
    let mut leadership = port.group.leadership();
    let mut fleets = port.watch.receiver(WatchTopic::Fleets);
    let mut term: Option<Term> = None;
    loop {
        port.sessions.rollouts.documents.tidy();
        let view = port.group.stale();
        // Cut off from its group, a leader sees nodes fall silent that do not.
        let leads = view.leader == Some(me);
        if term
            .take_if(|it| !leads || it.number != view.term)
            .is_some()
        {
            port.sessions.rollouts.evidence().clear();
        }
        let mut is_busy = false;
        if leads {
            let term = term.get_or_insert_with(|| Term {
                number: view.term,
                since_ms: clock::decide_ms(&view.state),
                read_impact,
                drivers: BTreeMap::new(),
            });
            term.turn(&port, &view.state).await;
            is_busy = !term.drivers.is_empty();
        }
        drop(view);
        tokio::select! {
            () = tokio::time::sleep(if is_busy { LOOK_EVERY } else { REST }) => {}
            Ok(()) = leadership.changed() => {}
            Ok(()) = fleets.changed(), if leads => {}
            () = port.stop.cancelled() => return Ok(()),
        }
    }
}

/// What one leader remembers. The next one finds it all out again.
struct Term {
    number: u64,
    since_ms: Millis,
    read_impact: ReadImpact,
    drivers: BTreeMap<(FleetName, u64), Driver>,
}

/// One rollout.
#[derive(Default)]
struct Driver {
    prepared: BTreeMap<NodeId, Option<String>>,
    asked: BTreeSet<NodeId>,
    answers: JoinSet<(NodeId, Result<Option<String>, String>)>,
    /// Nodes whose trouble with the preparation is in the log.
    told: BTreeSet<NodeId>,
    impact: Option<ChangeImpact>,
    history: TrafficHistory,
    checks: CheckRunner,
    judgement: Option<RolloutJudgement>,
}

impl Term {
    async fn turn(&mut self, port: &Arc<NodePort>, state: &ClusterState) {
        let latest = state
            .fleets()
            .filter_map(|it| state.latest_rollout(&it.name));
        let live: Vec<_> = latest
            .filter(|it| !it.is_finished() || it.is_watched())
            .collect();
        let mut before = std::mem::take(&mut self.drivers);
        port.sessions.rollouts.evidence().retain(|fleet, evidence| {
            let rollout = state.latest_rollout(fleet);
            rollout.is_some_and(|it| it.is_judged() && evidence.is_for(it))
        });
        for rollout in live {
            let key = (rollout.fleet.clone(), rollout.id);
            let mut driver = before.remove(&key).unwrap_or_default();
            driver.prepare(port, state, rollout);
            self.judge(&mut driver, port, state, rollout).await;
            driver.checks.poll(state, rollout, clock::decide_ms(state));
            let seen = Observations {
                checks: driver.checks.results(),
                prepared: &driver.prepared,
                judgement: driver.judgement.as_ref(),
                leading_since_ms: self.since_ms,
                grace_ms: port.settings.grace_ms,
            };
            if let Some(step) = next_step(rollout, state, &seen, clock::decide_ms(state)) {
                self.take(port, rollout, step).await;
            }
            self.drivers.insert(key, driver);
        }
    }

    /// Judges anew when all nodes have reported some more time.
    async fn judge(
        &self,
        driver: &mut Driver,
        port: &NodePort,
        state: &ClusterState,
        rollout: &Arc<Rollout>,
    ) {
        if !rollout.is_judged() {
            driver.judgement = None;
            return;
        }
        let evidence = {
            let mut all = port.sessions.rollouts.evidence();
            let evidence = all.entry(rollout.fleet.clone()).or_insert_with(|| {
                driver.judgement = None;
                RolloutEvidence::new(state, rollout, self.since_ms)
            });
            let now = clock::decide_ms(state);
            evidence.track_new_nodes(state, rollout, now);
            if !evidence.advance(state, now) {
                return;
            }
            evidence.clone()
        };
        let (state, rollout) = (state.clone(), rollout.clone());
        let live = port.sessions.last_minutes.steps_of(&rollout.fleet);
        let (impact, mut history) = (driver.impact.take(), std::mem::take(&mut driver.history));
        let read_impact = self.read_impact;
        let judged = tokio::task::spawn_blocking(move || {
            let impact = impact.unwrap_or_else(|| {
                let version = |number| state.version(&rollout.fleet, number);
                let both = version(rollout.from).zip(version(rollout.version));
                both.map_or_else(ChangeImpact::default, |(old, new)| {
                    read_impact(old, new, rollout.change)
                })
            });
            history.update(&state, &rollout, live.as_ref());
            (
                evidence.judge(&state, &rollout, &history, &impact),
                impact,
                history,
            )
        });
        // A panic there is in the log; without a judgement nothing passes.
        driver.judgement = judged.await.ok().map(|(judgement, impact, history)| {
            (driver.impact, driver.history) = (Some(impact), history);
            judgement
        });
    }

    async fn take(&self, port: &NodePort, rollout: &Rollout, step: RolloutStep) {
        let failure = match step.without_details() {
            RolloutStep::Fail(reason, _) => Some(reason.to_string()),
            _ => None,
        };
        let command = Command::AdvanceRollout {
            fleet: rollout.fleet.clone(),
            id: rollout.id,
            revision: rollout.revision,
            step: Box::new(step),
        };
        let until = Instant::now() + PROPOSE_WITHIN;
        let (subject, fleet) = (rollout.subject(), &rollout.fleet);
        match (
            port.group
                .propose_as_leader(self.number, command, until)
                .await,
            failure,
        ) {
            (Ok(_), Some(reason)) => {
                tracing::warn!("the rollout of {subject} in fleet {fleet} failed: {reason}");
            }
            (Ok(_), None) => {}
            (Err(error), _) => tracing::debug!("a step of a rollout was not taken: {error}"),
        }
    }
}

impl Driver {
    /// Collects the answers to the preparation, and asks whoever has given none.
    fn prepare(&mut self, port: &Arc<NodePort>, state: &ClusterState, rollout: &Arc<Rollout>) {
        if !rollout.is_in_progress() {
            return;
        }
        while let Some(Ok((id, answer))) = self.answers.try_join_next() {
            self.asked.remove(&id);
            match answer {
                Ok(refusal) => drop(self.prepared.insert(id, refusal)),
                Err(problem) if self.told.insert(id) => {
                    let name = state.node_name(id).unwrap_or_default();
                    tracing::info!("{name} is not prepared yet, asking again: {problem}");
                }
                Err(_) => {}
            }
        }
        let is_active = |id| {
            state
                .node(id)
                .is_some_and(|it| it.state == NodeState::Active)
        };
        let needs_it = |member: &&BatchMember| {
            rollout.phase == RolloutPhase::Preparing
                || rollout.needs_late_preparation(state, member)
        };
        for id in rollout.members().filter(needs_it).map(|it| it.id) {
            let is_due = !self.prepared.contains_key(&id) && is_active(id);
            if is_due && self.asked.len() < PREPARING_AT_ONCE && self.asked.insert(id) {
                let (port, rollout) = (port.clone(), rollout.clone());
                self.answers.spawn(async move {
                    let answer = prepare(&port, &rollout, id).await;
                    if answer.is_err() {
                        tokio::time::sleep(ASK_AGAIN).await;
                    }
                    (id, answer)
                });
            }
        }
    }
}
