//! What managers measure, for people: how long commits and fsyncs take, who follows how closely, how gossip is doing.
//!
//! Every ten seconds each manager tells the leader its own figures, and is told what the leader knows of all, with the last hour: so
//! that is still known after a failover. None of it is in the log, and nothing is decided by it.

pub mod alarm;
mod board;
mod figures;
mod spread;
mod window;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant, UNIX_EPOCH},
};

use krakend_gossip::GossipHandle;
use krakend_raft::GroupHandle;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;

use crate::{clock, nodes::Sessions, provision::Provision, relay, trust::Trust};
use board::{Board, Reading};
use figures::{Packets, Report, Snapshot};
use spread::has_gone;

pub use figures::{GroupFigures, MemberFigures, Minute};

const TELL_EVERY: Duration = Duration::from_secs(10);
/// Who asks again within this gets the same answer.
const FRESH: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// A manager that has just started hears of everybody who ever went: that is no news.
const SETTLE_IN: Duration = Duration::from_secs(10);

/// What this manager measures and knows of the others' figures.
pub struct Measure {
    group: GroupHandle,
    gossip: GossipHandle,
    trust: Arc<Trust>,
    sessions: Arc<Sessions>,
    provision: Arc<Provision>,
    board: Mutex<Board>,
    /// The newest answer, and when it came.
    told: tokio::sync::Mutex<Option<(Instant, Arc<GroupFigures>)>>,
}

impl Measure {
    pub fn new(
        group: &GroupHandle,
        gossip: &GossipHandle,
        trust: &Arc<Trust>,
        sessions: &Arc<Sessions>,
        provision: &Arc<Provision>,
    ) -> Self {
        Self {
            group: group.clone(),
            gossip: gossip.clone(),
            trust: trust.clone(),
            sessions: sessions.clone(),
            provision: provision.clone(),
            board: Mutex::new(Board::new(Instant::now())),
            told: tokio::sync::Mutex::default(),
        }
    }

    fn board(&self) -> MutexGuard<'_, Board> {
        self.board.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Measures until the manager stops.
pub async fn run(measure: Arc<Measure>, stop: CancellationToken) -> anyhow::Result<()> {
    tokio::select! {
        () = listen(&measure) => {}
        () = tell(&measure) => {}
        () = stop.cancelled() => {}
    }
    Ok(())
}

/// Notes when gossip tells that somebody has gone. In a task of its own, because what takes long here would count as gossip's time.
async fn listen(measure: &Measure) {
    let begun = Instant::now();
    let mut events = measure.gossip.events();
    loop {
        match events.recv().await {
            Ok(member) if has_gone(&member) && begun.elapsed() >= SETTLE_IN => {
                measure.board().heard.note(member.id, Instant::now());
            }
            Ok(_) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return std::future::pending().await,
        }
    }
}

async fn tell(measure: &Measure) {
    let mut due = tokio::time::interval(TELL_EVERY);
    loop {
        due.tick().await;
        told(measure).await;
    }
}

/// What the leader knows now, or a second ago; without a leader what this manager knows.
pub async fn told(measure: &Measure) -> Arc<GroupFigures> {
    let mut newest = measure.told.lock().await;
    if let Some((at, told)) = &*newest
        && at.elapsed() < FRESH
    {
        return told.clone();
    }
    let leads = measure.group.leadership().borrow().is_me;
    let told = Arc::new(match leads {
        true => lead(measure).await,
        false => follow(measure).await,
    });
    *newest = Some((Instant::now(), told.clone()));
    told
}

/// What is wrong with each manager, as they said it lately; this one says it now.
pub fn alarms(measure: &Measure) -> alarm::Alarms {
    let mut alarms = measure.board().alarms(Instant::now());
    alarms.insert(measure.group.identity().manager_id, alarm::own(measure));
    alarms
}

/// Answers a manager that tells its figures to this one, the leader.
pub async fn answer(measure: &Measure, report: &[u8]) -> Vec<u8> {
    // Of a later version that changed more than it may.
    let Ok(report) = serde_json::from_slice::<Report>(report) else {
        return Vec::new();
    };
    measure.board().take(report.clone(), Instant::now());
    serde_json::to_vec(&lead(measure).await.to(&report)).unwrap_or_default()
}

async fn lead(measure: &Measure) -> GroupFigures {
    let paces = measure.group.replication_lags().await;
    let told = measure.board().lead(&read(measure), &paces);
    with_own(measure, told)
}

async fn follow(measure: &Measure) -> GroupFigures {
    let report = measure.board().report(&read(measure));
    let asked = serde_json::to_vec(&report).unwrap_or_default();
    let answer = relay::ask_leader(&measure.group, relay::FIGURES, asked, ANSWER_WITHIN).await;
    let told = answer.and_then(|it| serde_json::from_slice::<GroupFigures>(&it).ok());
    let mut board = measure.board();
    match told {
        Some(told) => board.learn(told, &report, Instant::now()),
        None => with_own(measure, board.follow()),
    }
}

fn read(measure: &Measure) -> Reading {
    let status = measure.group.status();
    let last_index = status.last_log_index.unwrap_or(0);
    let behind = status.members.iter().filter_map(|member| {
        let behind = last_index.saturating_sub(member.matched?);
        Some((member.id, behind))
    });
    let counters = measure.gossip.counters();
    Reading {
        at: Instant::now(),
        now_ms: clock::now_ms(),
        me: measure.group.identity().manager_id,
        syncs: measure.group.fsync_durations(),
        commits: measure.group.commit_durations(),
        packets: Packets {
            refused: counters.bad_mac + counters.malformed + counters.oversized,
            replayed: counters.replayed,
        },
        last_index,
        behind: behind.collect(),
        alarms: alarm::own(measure),
    }
}

/// With what any manager knows by itself.
fn with_own(measure: &Measure, told: GroupFigures) -> GroupFigures {
    let mut round_trips = measure.gossip.round_trips();
    round_trips.sort_unstable();
    let snapshot = measure.group.disk().snapshot.map(|it| Snapshot {
        index: it.index,
        written_ms: it
            .written
            .duration_since(UNIX_EPOCH)
            .map_or(0, |it| it.as_millis() as u64),
    });
    GroupFigures {
        state_bytes: measure.group.state_bytes(),
        snapshot,
        probe_p50_us: quantile(&round_trips, 0.5).map(|it| it.as_micros() as u64),
        probe_p99_us: quantile(&round_trips, 0.99).map(|it| it.as_micros() as u64),
        ..told
    }
}

/// What a share `q` of them did not exceed.
pub fn quantile<T: Copy>(sorted: &[T], q: f64) -> Option<T> {
    let rank = (sorted.len() as f64 * q).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).copied()
}
