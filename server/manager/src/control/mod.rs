//! The control loops: only the leader runs them, and all they do is propose.

mod check_runner;
mod clocks;
mod left_out;
mod members;
mod observe;
mod pruning;
mod reach;
mod rollouts;
mod seeds;
mod statefulset;
mod troubles;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use krakend_domain::{
    Command, LifeCycleSettings, ManagerRecord, RELEASED_LEVEL, TokenRecord, plan_life_cycle,
};
use krakend_gossip::{ClusterHint, GossipHandle, LeaderHint};
use krakend_raft::{GroupHandle, LeadershipStatus, ProposeError, supported_level};
use sha2::Digest as _;
use tokio_util::sync::CancellationToken;

use crate::{
    clock,
    nodes::Sessions,
    propose::{PROPOSE_WITHIN, propose},
    settings::Settings,
    trust::{Held, Trust},
};
use members::Keeper;
use observe::Observer;
use pruning::Pruner;
use seeds::Seeds;

pub use left_out::{alarm as left_out_alarm, left_out};
pub use members::changed;
pub use reach::stay_reachable;
pub use rollouts::drive_rollouts;
pub use statefulset::forming_advice;
pub use troubles::report_troubles;

const STEP: Duration = Duration::from_millis(250);
const TICK: Duration = Duration::from_secs(60);
/// After a write that a disk refused.
const WRITE_AGAIN: Duration = Duration::from_secs(5);

/// What the control loops work with.
pub struct Control {
    pub settings: Arc<Settings>,
    pub group: GroupHandle,
    pub gossip: GossipHandle,
    pub trust: Arc<Trust>,
    pub sessions: Arc<Sessions>,
    /// The SHA-256 of the first admin token, if the operator supplies it.
    pub admin_token: Option<krakend_domain::Digest>,
    /// Set once the admin token's file is there, or is not to be written any more.
    pub has_admin_token: Arc<AtomicBool>,
    pub stop: CancellationToken,
}

/// Forms the group, then leads whenever this manager is the leader.
pub async fn run(control: Arc<Control>) -> anyhow::Result<()> {
    let forming = control
        .group
        .form(&control.settings.peers, control.settings.bootstrap_expect);
    tokio::select! {
        formed = forming => formed?,
        never = statefulset::warn_while_forming(&control.group) => match never {},
        () = control.stop.cancelled() => return Ok(()),
    }
    let registrar = tokio::spawn(register_until_known(control.clone()));
    let mut leadership = control.group.leadership();
    let mut seeds = Seeds::default();
    let mut followed = None;
    while !control.stop.is_cancelled() {
        let now = *leadership.borrow_and_update();
        if now.is_me {
            let last_minutes = &control.sessions.last_minutes;
            last_minutes.begin(control.settings.statistics_max_bytes);
            lead(&control, now.term, &mut seeds).await;
            last_minutes.end();
        } else {
            seeds.look(&control);
            tell_leader(&control, &now, &mut followed);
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

/// One line for each leader that this manager follows, so that one machine's log tells who led when.
fn tell_leader(
    control: &Control,
    now: &LeadershipStatus,
    followed: &mut Option<(uuid::Uuid, u64)>,
) {
    // After a start Raft names the leader of before, who may be gone: one that is heard counts.
    let heard = control.group.stale().leader;
    let newest = heard.map(|leader| (leader, now.term));
    if heard.is_none() || heard != now.leader || newest == *followed {
        return;
    }
    *followed = newest;
    let members = control.group.status().members;
    if let Some(leader) = members.iter().find(|it| Some(it.id) == now.leader) {
        tracing::info!("{} leads the group, term {}", leader.node.name, now.term);
    }
}

async fn lead(control: &Arc<Control>, term: u64, seeds: &mut Seeds) {
    let me = control.group.identity().manager_id;
    let mut founded = begin_term(control, term).await;
    let mut observer = Observer::new(Instant::now());
    let mut keeper = Keeper::default();
    let mut pruner = Pruner::default();
    let mut next_tick = Instant::now() + TICK;
    let mut leadership = control.group.leadership();
    let settings = LifeCycleSettings {
        grace_ms: control.settings.grace_ms,
        reap_ms: control.settings.reap_ms,
        ..LifeCycleSettings::default()
    };
    loop {
        let now = *leadership.borrow_and_update();
        if !now.is_me || now.term != term || control.stop.is_cancelled() {
            return;
        }
        let view = control.group.stale();
        if view.leader != Some(me) {
            // Cut off from its group it sees all nodes die. Once it is back, what it saw meanwhile says nothing about them.
            observer = Observer::new(Instant::now());
            tokio::select! {
                _ = leadership.changed() => {}
                () = tokio::time::sleep(STEP) => {}
                () = control.stop.cancelled() => return,
            }
            continue;
        }
        if founded || view.state.is_forming() {
            founded = !raise_feature_level(control, founded).await;
        }
        control
            .gossip
            .set_hint(hint(control, &view.state, term, me));
        seeds.look(control);
        let observed = observer.observe(control, &view.state);
        let now_ms = clock::decide_ms(&view.state);
        let mut steps = plan_life_cycle(&view.state, &observed, now_ms, &settings);
        if view.state.has_unreported_license_change(now_ms) {
            steps.push(Command::Tick);
        }
        steps.extend(clocks::reports(control, &view.state));
        steps.extend(first_word(control, &view.state));
        steps.extend(statistics_limit(control, &view.state));
        steps.extend(pruner.due(&view.state, control.settings.keep_versions, Instant::now()));
        for command in steps {
            let until = Instant::now() + PROPOSE_WITHIN;
            let Err(error) = control.group.propose_as_leader(term, command, until).await else {
                continue;
            };
            tracing::debug!("a step was not taken: {error}");
            // The rest was decided by what may be no longer so.
            let leads_no_more = matches!(
                error,
                ProposeError::NoLeader
                    | ProposeError::NotBegun
                    | ProposeError::Indeterminate { .. }
            );
            if leads_no_more {
                break;
            }
        }
        keeper.step(control);
        if Instant::now() >= next_tick {
            next_tick = Instant::now() + TICK;
            let _ = propose(&control.group, Command::Tick).await;
        }
        tokio::select! {
            _ = leadership.changed() => {}
            () = tokio::time::sleep(STEP) => {}
            () = control.stop.cancelled() => return,
        }
    }
}

/// Whether this manager has just founded the group.
async fn begin_term(control: &Control, term: u64) -> bool {
    let me = control.group.identity();
    let mut founded = false;
    if control.group.stale().state.meta().group_id.is_none() {
        let group_id = control.group.group_id().unwrap_or_default();
        let mut token = first_token(control.trust.ring().in_use(), group_id);
        token.sha256 = control.admin_token.unwrap_or(token.sha256);
        let first = Command::Bootstrap {
            group_id,
            first_token: token,
        };
        match propose(&control.group, first).await {
            Ok(_) => {
                founded = true;
                // So that the first leader has a name in the event trail.
                let _ = propose(&control.group, register(control)).await;
            }
            Err(error) => tracing::debug!("the group's first entry was not written: {error}"),
        }
    }
    // First of all, so that a jump of the clock is put down to who made it.
    let elected = Command::LeaderElected {
        manager_id: me.manager_id,
        term,
    };
    match propose(&control.group, elected).await {
        Ok(_) => tracing::info!("{} leads the group, term {term}", control.settings.name),
        Err(error) => tracing::warn!("the new term {term} could not be written: {error}"),
    }
    let _ = propose(&control.group, register(control)).await;
    founded
}

/// Ends the forming. A group that was founded a moment ago has no older managers to go back to, so it begins with everything that
/// it can; any other goes on with what every release knows. True when it is done.
async fn raise_feature_level(control: &Control, founded: bool) -> bool {
    let raise = |level| {
        let by = control.settings.name.clone();
        propose(&control.group, Command::RaiseFeatureLevel { level, by })
    };
    if founded && raise(supported_level()).await.is_ok() {
        return true;
    }
    // Refused as long as a voter has not answered. For the first release's level nobody is waited for.
    if control.group.inspect(|state| state.is_forming())
        && let Err(error) = raise(RELEASED_LEVEL).await
    {
        tracing::debug!("the group is not raised to its first level, trying again: {error}");
    }
    !founded
}

fn first_token(held: &Held, group_id: uuid::Uuid) -> TokenRecord {
    let text = held.first_token_text(group_id);
    TokenRecord {
        id: group_id,
        name: "admin".into(),
        role: krakend_domain::TokenRole::Admin,
        sha256: krakend_domain::Digest(sha2::Sha256::digest(text.as_bytes()).into()),
        created_by: "bootstrap".into(),
        expires_ms: None,
    }
}

/// A group says which secret it uses, so that one that is added is not taken for it.
fn first_word(control: &Control, state: &krakend_domain::ClusterState) -> Option<Command> {
    let unsaid = state.secret().in_use.is_none() && state.meta().group_id.is_some();
    unsaid.then(|| Command::UseSecret {
        id: control.trust.ring().in_use().id,
        by: control.settings.name.clone(),
    })
}

/// The room for statistics is in the state, because every manager has to drop the same windows. The leader's settings hold.
fn statistics_limit(control: &Control, state: &krakend_domain::ClusterState) -> Option<Command> {
    let max_bytes = control.settings.statistics_max_bytes;
    let is_known = state.series_meta().max_bytes == max_bytes;
    (!is_known).then(|| Command::SetStatisticsLimit {
        max_bytes,
        by: control.settings.name.clone(),
    })
}

fn register(control: &Control) -> Command {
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

/// After each start, until it is in the state; and the admin token's file once the group has begun.
async fn register_until_known(control: Arc<Control>) {
    let mut is_known = false;
    loop {
        let view = control.group.stale();
        let begun = view.state.meta().group_id.is_some();
        let has_token = &control.has_admin_token;
        let mut pause = Duration::from_millis(200);
        if begun && !has_token.load(Ordering::Relaxed) {
            match write_admin_token(&control, &view.state) {
                Ok(()) => has_token.store(true, Ordering::Relaxed),
                Err(error) => {
                    tracing::error!("cannot write the admin token, retrying: {error}");
                    pause = WRITE_AGAIN;
                }
            }
        }
        // One that was removed hears no leader, but would find one to tell that it is there.
        if begun && !is_known && view.leader.is_some() {
            match propose(&control.group, register(&control)).await {
                Ok(_) => is_known = true,
                Err(error) => tracing::debug!("not registered, trying again: {error}"),
            }
        }
        if is_known && has_token.load(Ordering::Relaxed) {
            return;
        }
        tokio::time::sleep(pause).await;
    }
}

/// Written once: a token that was revoked or moved away does not come back by a restart.
fn write_admin_token(
    control: &Control,
    state: &krakend_domain::ClusterState,
) -> Result<(), krakend_storage::FileError> {
    let path = control.settings.data_dir.join("admin-token");
    // Its id is that of the first group: after a restore or a recovery the group has another.
    let ring = control.trust.ring();
    let first = state.tokens().find_map(|token| {
        let held = ring
            .all()
            .find(|held| *token == first_token(held, token.id));
        held.map(|held| held.first_token_text(token.id))
    });
    let Some(first) = first.filter(|_| !path.exists()) else {
        return Ok(());
    };
    krakend_storage::write_atomic(&path, format!("{first}\n").as_bytes())?;
    tracing::info!("the admin token is in {}", path.display());
    Ok(())
}

fn hint(
    control: &Control,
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
