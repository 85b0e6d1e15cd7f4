//! The control loops. They run only on the leader, and act only by proposing commands.

mod access;
mod budget;
mod catalog;
mod change_queue;
mod check_runner;
mod clock_skew;
mod incidents;
mod left_out;
mod membership;
mod node_observer;
mod pruning;
mod reachability;
mod rollouts;
mod seeds;
mod statefulset;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use futures::future::join_all;
use krakend_domain::{
    Command, ConditionPlanner, ManagerRecord, NodeLifeCycleTimeouts, TokenRecord, plan_life_cycle,
};
use krakend_gossip::{ClusterHint, GossipHandle, LeaderHint};
use krakend_raft::{GroupHandle, LeadershipStatus, ProposeError, supported_level};
use sha2::Digest as _;
use tokio_util::sync::CancellationToken;

use crate::{
    clock,
    nodes::SessionRegistry,
    propose::{PROPOSE_TIMEOUT, propose},
    settings::ManagerConfig,
    trust::{CredentialStore, DerivedSecretKeys},
};
use budget::BudgetPlanner;
use membership::MembershipReconciler;
use node_observer::NodeObserver;
use pruning::VersionPruner;
use seeds::GossipSeeder;

pub use access::{maintain_access, write_final_usage};
pub use catalog::maintain_catalogs;
pub use change_queue::drive_change_queues;
pub use incidents::record_incidents;
pub use left_out::{REMOVED_MESSAGE, alarm as left_out_alarm, left_out_reason};
pub use membership::change_command;
pub use reachability::stay_reachable;
pub use rollouts::drive_rollouts;
pub use statefulset::forming_advice;

const LOOP_INTERVAL: Duration = Duration::from_millis(250);
const MAX_CONCURRENT_TRANSITIONS: usize = 128;
const TICK_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before retrying a failed write of the admin token file.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(5);
const FIRST_TOKEN_AUTHOR: &str = "bootstrap";

/// The shared dependencies of the control loops.
pub struct ControlLoopContext {
    pub settings: Arc<ManagerConfig>,
    pub group: GroupHandle,
    pub gossip: GossipHandle,
    pub trust: Arc<CredentialStore>,
    pub sessions: Arc<SessionRegistry>,
    /// The memory that the alarm rules retain.
    pub alarm_cache_bytes: Arc<AtomicU64>,
    /// The SHA-256 of the first admin token, if the operator supplies it.
    pub admin_token: Option<krakend_domain::Digest>,
    /// Set once the admin token file exists or no longer needs to be written.
    pub has_admin_token: Arc<AtomicBool>,
    pub stop: CancellationToken,
}

/// Forms the group, then leads whenever this manager is the leader.
pub async fn run(control: Arc<ControlLoopContext>) -> anyhow::Result<()> {
    let forming = control
        .group
        .form(&control.settings.peers, control.settings.bootstrap_expect);
    tokio::select! {
        formed = forming => formed?,
        never = statefulset::warn_while_forming(&control.group) => match never {},
        () = control.stop.cancelled() => return Ok(()),
    }
    let registrar = tokio::spawn(register_with_retries(control.clone()));
    let mut leadership = control.group.leadership();
    let mut seeds = GossipSeeder::default();
    let mut last_logged = None;
    while !control.stop.is_cancelled() {
        let current = *leadership.borrow_and_update();
        if current.is_me {
            let live_statistics = &control.sessions.live_statistics;
            live_statistics.start(&control.settings);
            run_leader_term(&control, current.term, &mut seeds).await;
            live_statistics.stop();
        } else {
            seeds.poll(&control);
            log_leader_change(&control, &current, &mut last_logged);
        }
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { break },
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            () = control.stop.cancelled() => break,
        }
    }
    registrar.abort();
    Ok(())
}

/// Logs each new leader once, so that a single manager's log shows the history of leadership.
fn log_leader_change(
    control: &ControlLoopContext,
    current: &LeadershipStatus,
    last_logged: &mut Option<(uuid::Uuid, u64)>,
) {
    // After a restart Raft still reports the previous leader, which may be gone. Only a leader that is in contact counts.
    let live_leader = control.group.stale().leader;
    let newest = live_leader.map(|leader| (leader, current.term));
    if live_leader.is_none() || live_leader != current.leader || newest == *last_logged {
        return;
    }
    *last_logged = newest;
    let members = control.group.status().members;
    if let Some(leader) = members.iter().find(|it| Some(it.id) == current.leader) {
        tracing::info!(
            "{} leads the group, term {}",
            leader.node.name,
            current.term
        );
    }
}

async fn run_leader_term(control: &Arc<ControlLoopContext>, term: u64, seeds: &mut GossipSeeder) {
    let me = control.group.identity().manager_id;
    begin_term(control, term).await;
    let mut observer = NodeObserver::new(Instant::now());
    let mut conditions = ConditionPlanner::default();
    let term_start = Instant::now();
    let mut reconciler = MembershipReconciler::default();
    let mut pruner = VersionPruner::default();
    let mut budget = BudgetPlanner::default();
    let mut next_tick = Instant::now() + TICK_INTERVAL;
    let mut leadership = control.group.leadership();
    let settings = NodeLifeCycleTimeouts {
        grace_ms: control.settings.grace_ms,
        reap_ms: control.settings.reap_ms,
        ..NodeLifeCycleTimeouts::default()
    };
    loop {
        let current = *leadership.borrow_and_update();
        if !current.is_me || current.term != term || control.stop.is_cancelled() {
            return;
        }
        let view = control.group.stale();
        if view.leader != Some(me) {
            // A partitioned leader sees every node as dead. Discard those observations, so that it does not act on them when the
            // partition heals.
            observer = NodeObserver::new(Instant::now());
            conditions = ConditionPlanner::default();
            tokio::select! {
                _ = leadership.changed() => {}
                () = tokio::time::sleep(LOOP_INTERVAL) => {}
                () = control.stop.cancelled() => return,
            }
            continue;
        }
        if view.state.is_below_oldest_level() {
            // The term's first entries have failed. Any proposal makes the group raise its level.
            tokio::time::sleep(LOOP_INTERVAL).await;
            begin_term(control, term).await;
            continue;
        }
        control
            .gossip
            .set_hint(gossip_hint(control, &view.state, term, me));
        seeds.poll(control);
        let observed = observer.observe(control, &view.state);
        let now_ms = clock::group_time_ms(&view.state);
        let transitions = plan_life_cycle(&view.state, &observed, now_ms, &settings);
        let mut commands = Vec::from_iter(conditions.plan(
            &view.state,
            |node| control.sessions.observe(&view.state, node),
            term_start.elapsed(),
            now_ms,
        ));
        if view.state.has_unreported_license_change(now_ms) {
            commands.push(Command::Tick);
        }
        commands.extend(clock_skew::reports(control, &view.state));
        commands.extend(initial_secret_command(control, &view.state));
        commands.extend(ca_succession_commands(control, &view.state));
        commands.extend(budget.due_commands(control, &view.state));
        commands.extend(pruner.due_commands(
            &view.state,
            control.settings.keep_versions,
            Instant::now(),
        ));
        // Transitions are independent of each other, and a whole site may need one at once.
        let batches = transitions
            .chunks(MAX_CONCURRENT_TRANSITIONS)
            .chain(commands.chunks(1));
        for batch in batches {
            let proposals = batch
                .iter()
                .map(|command| propose_step(control, term, command.clone()));
            // If leadership was lost, the remaining commands were planned from state that may be stale.
            if join_all(proposals)
                .await
                .contains(&StepOutcome::LostLeadership)
            {
                break;
            }
        }
        reconciler.step(control);
        if Instant::now() >= next_tick {
            next_tick = Instant::now() + TICK_INTERVAL;
            let _ = propose(&control.group, Command::Tick).await;
        }
        tokio::select! {
            _ = leadership.changed() => {}
            () = tokio::time::sleep(LOOP_INTERVAL) => {}
            () = control.stop.cancelled() => return,
        }
    }
}

#[derive(PartialEq, Eq)]
enum StepOutcome {
    Decided,
    LostLeadership,
}

async fn propose_step(control: &ControlLoopContext, term: u64, command: Command) -> StepOutcome {
    let deadline = Instant::now() + PROPOSE_TIMEOUT;
    let Err(error) = control
        .group
        .propose_as_leader(term, command, deadline)
        .await
    else {
        return StepOutcome::Decided;
    };
    tracing::debug!("a step was not taken: {error}");
    match error {
        ProposeError::NoLeader | ProposeError::NotBegun | ProposeError::Indeterminate { .. } => {
            StepOutcome::LostLeadership
        }
        _ => StepOutcome::Decided,
    }
}

/// Proposes the first entries of a term.
async fn begin_term(control: &ControlLoopContext, term: u64) {
    let me = control.group.identity();
    if control.group.stale().state.meta().group_id.is_none() {
        let group_id = control.group.group_id().unwrap_or_default();
        let mut token = first_token(control.trust.ring().in_use(), group_id);
        token.sha256 = control.admin_token.unwrap_or(token.sha256);
        let bootstrap = Command::Bootstrap {
            group_id,
            first_token: token,
        };
        match propose(&control.group, bootstrap).await {
            Ok(_) => {
                // Register now, so that the first leader appears by name in the event trail.
                let _ = propose(&control.group, register_command(control)).await;
            }
            Err(error) => tracing::debug!("the group's first entry was not written: {error}"),
        }
    }
    // Propose this before anything else in the term, so that a clock jump is attributed to the leader that caused it.
    let elected = Command::LeaderElected {
        manager_id: me.manager_id,
        term,
    };
    match propose(&control.group, elected).await {
        Ok(_) => tracing::info!("{} leads the group, term {term}", control.settings.name),
        Err(error) => tracing::warn!("the new term {term} could not be written: {error}"),
    }
    let _ = propose(&control.group, register_command(control)).await;
}

fn first_token(keys: &DerivedSecretKeys, group_id: uuid::Uuid) -> TokenRecord {
    let text = keys.first_token_text(group_id, supported_level());
    TokenRecord {
        id: group_id,
        name: "admin".into(),
        role: krakend_domain::TokenRole::Admin,
        sha256: krakend_domain::Digest(sha2::Sha256::digest(text.as_bytes()).into()),
        created_by: FIRST_TOKEN_AUTHOR.into(),
        expires_ms: None,
    }
}

/// Records which group secret is in use, if none is recorded yet, so that a secret added later is not mistaken for it.
fn initial_secret_command(
    control: &ControlLoopContext,
    state: &krakend_domain::ClusterState,
) -> Option<Command> {
    let is_unset = state.secret().in_use.is_none() && state.meta().group_id.is_some();
    is_unset.then(|| Command::UseSecret {
        id: control.trust.ring().in_use().id,
        by: control.settings.name.clone(),
    })
}

/// Lets the tokens of each held secret trust the next one, while this manager can still sign with both.
fn ca_succession_commands(
    control: &ControlLoopContext,
    state: &krakend_domain::ClusterState,
) -> Vec<Command> {
    if state.meta().feature_level < krakend_domain::SAFE_DEFAULTS_LEVEL {
        return Vec::new();
    }
    let missing = control.trust.ring().missing_ca_successions(state);
    let missing =
        missing.inspect_err(|error| tracing::error!("cannot sign the next HTTPS CA: {error}"));
    let successions = missing.unwrap_or_default().into_iter().map(Box::new);
    successions.map(Command::RecordCaSuccession).collect()
}

fn register_command(control: &ControlLoopContext) -> Command {
    let me = control.settings.manager_node();
    Command::RegisterManager(ManagerRecord {
        id: control.group.identity().manager_id,
        name: me.name,
        raft_address: me.raft_address,
        node_address: me.node_address,
        http_address: me.http_address,
        version: env!("CARGO_PKG_VERSION").into(),
    })
}

/// Registers this manager after each start, retrying until that is committed. Also writes the admin token file once the group has
/// formed.
async fn register_with_retries(control: Arc<ControlLoopContext>) {
    let mut is_registered = false;
    loop {
        let view = control.group.stale();
        let is_formed = view.state.meta().group_id.is_some();
        let has_token = &control.has_admin_token;
        let mut delay = Duration::from_millis(200);
        if is_formed && !has_token.load(Ordering::Relaxed) {
            match write_admin_token(&control, &view.state) {
                Ok(()) => has_token.store(true, Ordering::Relaxed),
                Err(error) => {
                    tracing::error!("cannot write the admin token, retrying: {error}");
                    delay = WRITE_RETRY_DELAY;
                }
            }
        }
        if is_formed && !is_registered && view.leader.is_some() {
            match propose(&control.group, register_command(&control)).await {
                Ok(_) => is_registered = true,
                Err(error) => tracing::debug!("not registered, trying again: {error}"),
            }
        }
        if is_registered && has_token.load(Ordering::Relaxed) {
            return;
        }
        tokio::time::sleep(delay).await;
    }
}

/// Writes the first admin token to its file, unless the file exists. A restart does not bring back a revoked token.
fn write_admin_token(
    control: &ControlLoopContext,
    state: &krakend_domain::ClusterState,
) -> Result<(), krakend_storage::FileError> {
    let path = control
        .settings
        .data_dir
        .join(krakend_raft::ADMIN_TOKEN_FILE);
    // The token's id is the id of the original group. The current group id differs after a restore or recovery.
    let ring = control.trust.ring();
    let mut first_tokens = state
        .tokens()
        .filter(|token| token.created_by == FIRST_TOKEN_AUTHOR);
    let token_text = first_tokens.find_map(|token| {
        let mut texts = ring
            .all()
            .flat_map(|keys| keys.possible_token_texts(token.id));
        texts.find(|text| sha2::Sha256::digest(text.as_bytes())[..] == token.sha256.0)
    });
    let Some(token_text) = token_text.filter(|_| !path.exists()) else {
        return Ok(());
    };
    krakend_storage::write_atomic(&path, format!("{token_text}\n").as_bytes())?;
    tracing::info!("the admin token is in {}", path.display());
    Ok(())
}

fn gossip_hint(
    control: &ControlLoopContext,
    state: &krakend_domain::ClusterState,
    term: u64,
    me: uuid::Uuid,
) -> ClusterHint {
    let members = control.group.status().members;
    let managers = members
        .iter()
        .map(|member| member.node.node_address.clone());
    ClusterHint {
        leader: Some(LeaderHint {
            id: me,
            term,
            node_addr: control.settings.manager_node().node_address,
        }),
        managers: managers.take(9).collect(),
        generation: (state.meta().epoch, state.meta().generation),
    }
}
