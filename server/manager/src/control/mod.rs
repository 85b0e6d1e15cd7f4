//! The control loops: only the leader runs them, and all they do is propose.

mod clocks;
mod left_out;
mod members;
mod observe;
mod pruning;
mod reach;
mod seeds;

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use krakend_domain::{
    Command, LifeCycleSettings, ManagerRecord, RELEASED_LEVEL, TokenRecord, plan_life_cycle,
};
use krakend_gossip::{Hint, LeaderHint};
use krakend_raft::{Leadership, ProposeError, Proposed, supported_level};
use sha2::Digest as _;

use crate::{app::App, clock, trust::Held};
use members::Keeper;
use observe::Observer;
use pruning::Pruner;
use seeds::Seeds;

pub use left_out::{alarm as left_out_alarm, left_out};
pub use members::changed;
pub use reach::stay_reachable;

const STEP: Duration = Duration::from_millis(250);
const TICK: Duration = Duration::from_secs(60);
/// After a write that a disk refused.
const WRITE_AGAIN: Duration = Duration::from_secs(5);
const PROPOSE_WITHIN: Duration = Duration::from_secs(5);

/// Forms the group, then leads whenever this manager is the leader.
pub async fn run(app: App) -> anyhow::Result<()> {
    let forming = app
        .group
        .form(&app.settings.peers, app.settings.bootstrap_expect);
    tokio::select! {
        formed = forming => formed?,
        () = app.stop.cancelled() => return Ok(()),
    }
    let registrar = tokio::spawn(register_until_known(app.clone()));
    let mut leadership = app.group.leadership();
    let mut seeds = Seeds::default();
    let mut followed = None;
    while !app.stop.is_cancelled() {
        let now = *leadership.borrow_and_update();
        if now.is_me {
            let last_minutes = &app.sessions.last_minutes;
            last_minutes.begin(app.settings.statistics_max_bytes);
            lead(&app, now.term, &mut seeds).await;
            last_minutes.end();
        } else {
            seeds.look(&app);
            tell_leader(&app, &now, &mut followed);
        }
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { break },
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            () = app.stop.cancelled() => break,
        }
    }
    registrar.abort();
    Ok(())
}

/// One line for each leader that this manager follows, so that one machine's log tells who led when.
fn tell_leader(app: &App, now: &Leadership, followed: &mut Option<(uuid::Uuid, u64)>) {
    // After a start Raft names the leader of before, who may be gone: one that is heard counts.
    let heard = app.group.stale().leader;
    let newest = heard.map(|leader| (leader, now.term));
    if heard.is_none() || heard != now.leader || newest == *followed {
        return;
    }
    *followed = newest;
    let members = app.group.status().members;
    if let Some(leader) = members.iter().find(|it| Some(it.id) == now.leader) {
        tracing::info!("{} leads the group, term {}", leader.node.name, now.term);
    }
}

/// Proposes within a bound; what was rejected or lost is logged where it matters.
pub async fn propose(app: &App, command: Command) -> Result<Proposed, ProposeError> {
    app.group
        .propose(command, Instant::now() + PROPOSE_WITHIN)
        .await
}

async fn lead(app: &App, term: u64, seeds: &mut Seeds) {
    let me = app.group.identity().manager_id;
    let mut founded = begin_term(app, term).await;
    let mut observer = Observer::new(Instant::now());
    let mut keeper = Keeper::default();
    let mut pruner = Pruner::default();
    let mut next_tick = Instant::now() + TICK;
    let mut leadership = app.group.leadership();
    let settings = LifeCycleSettings {
        grace_ms: app.settings.grace_ms,
        reap_ms: app.settings.reap_ms,
        ..LifeCycleSettings::default()
    };
    loop {
        let now = *leadership.borrow_and_update();
        if !now.is_me || now.term != term || app.stop.is_cancelled() {
            return;
        }
        let view = app.group.stale();
        if view.leader != Some(me) {
            // Cut off from its group it sees all nodes die. Once it is back, what it saw meanwhile says nothing about them.
            observer = Observer::new(Instant::now());
            tokio::select! {
                _ = leadership.changed() => {}
                () = tokio::time::sleep(STEP) => {}
                () = app.stop.cancelled() => return,
            }
            continue;
        }
        if founded || view.state.is_forming() {
            founded = !raise_feature_level(app, founded).await;
        }
        app.gossip.set_hint(hint(app, &view.state, term, me));
        seeds.look(app);
        let observed = observer.observe(app, &view.state);
        let now_ms = clock::decide_ms(&view.state);
        let mut steps = plan_life_cycle(&view.state, &observed, now_ms, &settings);
        if view.state.is_license_news(now_ms) {
            steps.push(Command::Tick);
        }
        steps.extend(clocks::reports(app, &view.state));
        steps.extend(first_word(app, &view.state));
        steps.extend(statistics_limit(app, &view.state));
        steps.extend(pruner.due(&view.state, app.settings.keep_versions, Instant::now()));
        for command in steps {
            let until = Instant::now() + PROPOSE_WITHIN;
            let Err(error) = app.group.propose_as_leader(term, command, until).await else {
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
        keeper.step(app);
        if Instant::now() >= next_tick {
            next_tick = Instant::now() + TICK;
            let _ = propose(app, Command::Tick).await;
        }
        tokio::select! {
            _ = leadership.changed() => {}
            () = tokio::time::sleep(STEP) => {}
            () = app.stop.cancelled() => return,
        }
    }
}

/// Whether this manager has just founded the group.
async fn begin_term(app: &App, term: u64) -> bool {
    let me = app.group.identity();
    let mut founded = false;
    if app.group.stale().state.meta().group_id.is_none() {
        let group_id = app.group.group_id().unwrap_or_default();
        let token = first_token(app.trust.ring().in_use(), group_id);
        let first = Command::Bootstrap {
            group_id,
            first_token: token,
        };
        match propose(app, first).await {
            Ok(_) => {
                founded = true;
                // So that the first leader has a name in the event trail.
                let _ = propose(app, register(app)).await;
            }
            Err(error) => tracing::debug!("the group's first entry was not written: {error}"),
        }
    }
    // First of all, so that a jump of the clock is put down to who made it.
    let elected = Command::LeaderElected {
        manager_id: me.manager_id,
        term,
    };
    match propose(app, elected).await {
        Ok(_) => tracing::info!("{} leads the group, term {term}", app.settings.name),
        Err(error) => tracing::warn!("the new term {term} could not be written: {error}"),
    }
    let _ = propose(app, register(app)).await;
    founded
}

/// Ends the forming. A group that was founded a moment ago has no older managers to go back to, so it begins with everything that
/// it can; any other goes on with what every release knows. True when it is done.
async fn raise_feature_level(app: &App, founded: bool) -> bool {
    let raise = |level| {
        let by = app.settings.name.clone();
        propose(app, Command::RaiseFeatureLevel { level, by })
    };
    if founded && raise(supported_level()).await.is_ok() {
        return true;
    }
    // Refused as long as a voter has not answered. For the first release's level nobody is waited for.
    if app.group.look(|state| state.is_forming())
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
        role: krakend_domain::Role::Admin,
        sha256: krakend_domain::Digest(sha2::Sha256::digest(text.as_bytes()).into()),
        created_by: "bootstrap".into(),
        expires_ms: None,
    }
}

/// A group says which secret it uses, so that one that is added is not taken for it.
fn first_word(app: &App, state: &krakend_domain::ClusterState) -> Option<Command> {
    let unsaid = state.secret().in_use.is_none() && state.meta().group_id.is_some();
    unsaid.then(|| Command::UseSecret {
        id: app.trust.ring().in_use().id,
        by: app.settings.name.clone(),
    })
}

/// The room for statistics is in the state, because every manager has to drop the same windows. The leader's settings hold.
fn statistics_limit(app: &App, state: &krakend_domain::ClusterState) -> Option<Command> {
    let max_bytes = app.settings.statistics_max_bytes;
    let is_known = state.series_meta().max_bytes == max_bytes;
    (!is_known).then(|| Command::SetStatisticsLimit {
        max_bytes,
        by: app.settings.name.clone(),
    })
}

fn register(app: &App) -> Command {
    Command::RegisterManager(ManagerRecord {
        id: app.group.identity().manager_id,
        name: app.settings.name.clone(),
        raft_address: app.raft_address.clone(),
        node_address: app.node_address.clone(),
        http_address: app.http_address.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
    })
}

/// After each start, until it is in the state; and the admin token's file once the group has begun.
async fn register_until_known(app: App) {
    let mut is_known = false;
    loop {
        let view = app.group.stale();
        let begun = view.state.meta().group_id.is_some();
        let has_token = &app.has_admin_token;
        let mut pause = Duration::from_millis(200);
        if begun && !has_token.load(Ordering::Relaxed) {
            match write_admin_token(&app, &view.state) {
                Ok(()) => has_token.store(true, Ordering::Relaxed),
                Err(error) => {
                    tracing::error!("the admin token is not on the disk, trying again: {error}");
                    pause = WRITE_AGAIN;
                }
            }
        }
        // One that was removed hears no leader, but would find one to tell that it is there.
        if begun && !is_known && view.leader.is_some() {
            match propose(&app, register(&app)).await {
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
    app: &App,
    state: &krakend_domain::ClusterState,
) -> Result<(), krakend_storage::FileError> {
    let path = app.settings.data_dir.join("admin-token");
    // Its id is that of the first group: after a restore or a recovery the group has another.
    let ring = app.trust.ring();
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

fn hint(app: &App, state: &krakend_domain::ClusterState, term: u64, me: uuid::Uuid) -> Hint {
    let members = app.group.status().members;
    let managers = members
        .iter()
        .map(|member| member.node.node_address.clone());
    Hint {
        leader: Some(LeaderHint {
            id: me,
            term,
            node_addr: app.node_address.clone(),
        }),
        managers: managers.take(9).collect(),
        generation: (state.meta().epoch, state.meta().generation),
    }
}
