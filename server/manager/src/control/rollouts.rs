//! The leader drives staged rollouts: it gathers what the planner needs, and proposes the step.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_domain::{
    BatchMember, ChangeImpact, ClusterState, Command, FleetName, Millis, NodeId, NodeState,
    Observations, Rollout, RolloutChange, RolloutJudgement, RolloutPhase, RolloutStep,
    RolloutWindowStatistics, TrafficHistory, VersionRecord, WatchTopic, next_step,
};
use tokio::task::JoinSet;

use super::check_runner::ExternalCheckRunner;
use crate::{
    clock,
    memory::GENERAL_QUEUE,
    nodes::{NodeServiceContext, PrepareError, prepare},
    propose::PROPOSE_TIMEOUT,
};

const ACTIVE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Polling interval while no rollout needs the leader.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of nodes that fetch and check a version concurrently.
const MAX_CONCURRENT_PREPARES: usize = 64;
const PREPARE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Compares the documents of the serving version and the new one.
pub type ChangeImpactFn = fn(&VersionRecord, &VersionRecord, RolloutChange) -> ChangeImpact;

/// Runs until the manager stops.
pub async fn drive_rollouts(
    context: Arc<NodeServiceContext>,
    compute_impact: ChangeImpactFn,
) -> anyhow::Result<()> {
    let me = context.group.identity().manager_id;
    let mut leadership = context.group.leadership();
    let mut fleets = context.watch.receiver(WatchTopic::Fleets);
    let mut term: Option<LeaderRolloutState> = None;
    loop {
        context.sessions.rollouts.documents.evict_idle();
        let view = context.group.stale();
        // A partitioned leader would see healthy nodes as silent, so it must not drive rollouts.
        let is_leader = view.leader == Some(me);
        if term
            .take_if(|it| !is_leader || it.number != view.term)
            .is_some()
        {
            context.sessions.rollouts.evidence().clear();
        }
        let mut is_busy = false;
        if is_leader {
            let term = term.get_or_insert_with(|| LeaderRolloutState {
                number: view.term,
                since_ms: clock::group_time_ms(&view.state),
                compute_impact,
                drivers: BTreeMap::new(),
            });
            term.advance_rollouts(&context, &view.state).await;
            is_busy = !term.drivers.is_empty();
        }
        drop(view);
        tokio::select! {
            () = tokio::time::sleep(if is_busy { ACTIVE_POLL_INTERVAL } else { IDLE_POLL_INTERVAL }) => {}
            Ok(()) = leadership.changed() => {}
            Ok(()) = fleets.changed(), if is_leader => {}
            () = context.stop.cancelled() => return Ok(()),
        }
    }
}

/// The leader's in-memory rollout state for one term. The next leader rebuilds it from scratch.
struct LeaderRolloutState {
    number: u64,
    since_ms: Millis,
    compute_impact: ChangeImpactFn,
    drivers: BTreeMap<(FleetName, u64), RolloutDriver>,
}

/// The leader's in-memory state for one rollout.
#[derive(Default)]
struct RolloutDriver {
    prepared: BTreeMap<NodeId, Option<String>>,
    in_flight: BTreeSet<NodeId>,
    responses: JoinSet<(NodeId, Result<Option<String>, PrepareError>)>,
    /// The nodes whose preparation error has already been logged.
    logged_errors: BTreeSet<NodeId>,
    impact: Option<ChangeImpact>,
    history: TrafficHistory,
    checks: ExternalCheckRunner,
    judgement: Option<RolloutJudgement>,
}

impl LeaderRolloutState {
    async fn advance_rollouts(&mut self, context: &Arc<NodeServiceContext>, state: &ClusterState) {
        let latest = state
            .fleets()
            .filter_map(|it| state.latest_rollout(&it.name));
        let live: Vec<_> = latest
            .filter(|it| !it.is_finished() || it.is_watched())
            .collect();
        let mut previous = std::mem::take(&mut self.drivers);
        context
            .sessions
            .rollouts
            .evidence()
            .retain(|fleet, evidence| {
                let rollout = state.latest_rollout(fleet);
                rollout.is_some_and(|it| it.is_judged() && evidence.is_for(it))
            });
        for rollout in live {
            let key = (rollout.fleet.clone(), rollout.id);
            let mut driver = previous.remove(&key).unwrap_or_default();
            driver.prepare(context, state, rollout);
            self.judge(&mut driver, context, state, rollout).await;
            driver
                .checks
                .poll(state, rollout, clock::group_time_ms(state));
            let observations = Observations {
                checks: driver.checks.results(),
                prepared: &driver.prepared,
                judgement: driver.judgement.as_ref(),
                leading_since_ms: self.since_ms,
                grace_ms: context.settings.grace_ms,
            };
            if let Some(step) =
                next_step(rollout, state, &observations, clock::group_time_ms(state))
            {
                self.propose_step(context, rollout, step).await;
            }
            self.drivers.insert(key, driver);
        }
    }

    /// Recomputes the judgement once all nodes have reported samples for a further period.
    async fn judge(
        &self,
        driver: &mut RolloutDriver,
        context: &NodeServiceContext,
        state: &ClusterState,
        rollout: &Arc<Rollout>,
    ) {
        if !rollout.is_judged() {
            driver.judgement = None;
            return;
        }
        let evidence = {
            let mut all = context.sessions.rollouts.evidence();
            let evidence = all.entry(rollout.fleet.clone()).or_insert_with(|| {
                driver.judgement = None;
                RolloutWindowStatistics::new(state, rollout, self.since_ms)
            });
            let now = clock::group_time_ms(state);
            evidence.track_new_nodes(state, rollout, now);
            if !evidence.advance(state, now) {
                return;
            }
            evidence.clone()
        };
        let (state, rollout) = (state.clone(), rollout.clone());
        let live = context.sessions.live_statistics.steps_of(&rollout.fleet);
        let (impact, mut history) = (driver.impact.take(), std::mem::take(&mut driver.history));
        let compute_impact = self.compute_impact;
        let parses_documents = impact.is_none();
        let judge = move || {
            let impact = impact.unwrap_or_else(|| {
                let version = |number| state.version(&rollout.fleet, number);
                let both = version(rollout.from).zip(version(rollout.version));
                both.map_or_else(ChangeImpact::default, |(old, new)| {
                    compute_impact(old, new, rollout.change)
                })
            });
            history.update(&state, &rollout, live.as_ref());
            (
                evidence.judge(&state, &rollout, &history, &impact),
                impact,
                history,
            )
        };
        let judged = if parses_documents {
            GENERAL_QUEUE.run(judge).await
        } else {
            tokio::task::spawn_blocking(judge).await
        };
        // A panic in the judge has already been logged. Without a judgement, no batch passes.
        driver.judgement = judged.ok().map(|(judgement, impact, history)| {
            (driver.impact, driver.history) = (Some(impact), history);
            judgement
        });
    }

    async fn propose_step(
        &self,
        context: &NodeServiceContext,
        rollout: &Rollout,
        step: RolloutStep,
    ) {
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
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        let (subject, fleet) = (rollout.subject(), &rollout.fleet);
        match (
            context
                .group
                .propose_as_leader(self.number, command, deadline)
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

impl RolloutDriver {
    /// Collects the responses to prepare requests, and sends a request to each node that has not responded yet.
    fn prepare(
        &mut self,
        context: &Arc<NodeServiceContext>,
        state: &ClusterState,
        rollout: &Arc<Rollout>,
    ) {
        if !rollout.is_in_progress() {
            return;
        }
        while let Some(Ok((id, response))) = self.responses.try_join_next() {
            self.in_flight.remove(&id);
            match response {
                Ok(refusal) => drop(self.prepared.insert(id, refusal)),
                Err(problem) if self.logged_errors.insert(id) => {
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
        if state.awaits_review(rollout) {
            return;
        }
        let needs_preparation = |member: &&BatchMember| {
            rollout.phase == RolloutPhase::Preparing
                || rollout.needs_late_preparation(state, member)
        };
        for id in rollout.members().filter(needs_preparation).map(|it| it.id) {
            let is_due = !self.prepared.contains_key(&id) && is_active(id);
            if is_due && self.in_flight.len() < MAX_CONCURRENT_PREPARES && self.in_flight.insert(id)
            {
                let (context, rollout) = (context.clone(), rollout.clone());
                self.responses.spawn(async move {
                    let response = prepare(&context, &rollout, id).await;
                    if response.is_err() {
                        tokio::time::sleep(PREPARE_RETRY_DELAY).await;
                    }
                    (id, response)
                });
            }
        }
    }
}
