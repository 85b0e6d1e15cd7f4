//! Runs one fleet through its episodes, and collects the notifications.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use krakend_domain::{
    ClusterState, Command, HOUR_MS, IncidentSeverity, MINUTE_MS, Millis, SampleStreamId,
};

use crate::cluster::{START_MS, SimulatedCluster};
use crate::episode::{Episode, EpisodeKind, ordinary_life, planned_operations};
use crate::fleet::FleetModel;
use crate::leader::SimulatedLeader;
use crate::outage::Outage;
use crate::traffic::{NodeSlot, SAMPLE_MS, TrafficGenerator};

const HISTORY_MS: u64 = 40 * MINUTE_MS;
/// Pages within this time after an outage count towards it.
const AFTERMATH_MS: u64 = 10 * MINUTE_MS;
const BACKUP_INTERVAL_MS: u64 = 6 * HOUR_MS;

/// A notification that an incident has opened or become more severe.
#[derive(Clone, Debug)]
pub struct Page {
    pub time_ms: Millis,
    pub severity: IncidentSeverity,
    pub summary: String,
    pub hosts: Vec<String>,
    /// The position of the named node among those in traffic.
    pub node: Option<usize>,
    /// For which time the named version was scheduled.
    pub version_published_ms: Option<Millis>,
}

#[derive(Default)]
pub struct PagerLog {
    /// The pages of the destination that gets everything.
    pub pages: Vec<Page>,
    /// See [`crate::teams::lost_pages`].
    pub lost: BTreeSet<String>,
}

pub struct OrdinaryRun {
    pub seed: u64,
    pub log: PagerLog,
}

pub fn run_ordinary(seed: u64, hours: u64) -> OrdinaryRun {
    let fleet = FleetModel::draw(seed);
    let start_ms = START_MS + seed % 24 * HOUR_MS;
    let period = start_ms..start_ms + hours * HOUR_MS;
    let mut episodes = ordinary_life(&fleet, period.clone());
    episodes.extend(planned_operations(&fleet, period.clone()));
    let log = simulate(&fleet, episodes, period);
    OrdinaryRun { seed, log }
}

/// Returns the critical pages from the outage's start on. Ordinary life continues around it, except
/// for what would change its extent or leave no managers to report it.
pub fn run_outage(outage: &Outage) -> PagerLog {
    let start_ms = (outage.period.start - HISTORY_MS).next_multiple_of(SAMPLE_MS);
    let period = start_ms..outage.period.end + AFTERMATH_MS;
    let mut episodes = ordinary_life(&outage.fleet, period.clone());
    episodes.retain(|episode| {
        !matches!(
            episode.kind,
            EpisodeKind::Restore | EpisodeKind::ScaleUp { .. } | EpisodeKind::Rejection { .. }
        )
    });
    episodes.extend(outage.episodes.clone());
    let mut log = simulate(&outage.fleet, episodes, period);
    log.pages.retain(|page| {
        page.severity == IncidentSeverity::Critical && page.time_ms >= outage.period.start
    });
    log
}

struct Simulation<'f> {
    cluster: SimulatedCluster<'f>,
    leader: SimulatedLeader,
    traffic: TrafficGenerator<'f>,
    backup: ClusterState,
    /// The episodes that have begun and are not over.
    current: Vec<Episode>,
    /// For which time each publication was scheduled. The leader's work can delay it within its sample.
    scheduled_ms: BTreeMap<Millis, Millis>,
}

fn simulate(fleet: &FleetModel, mut episodes: Vec<Episode>, period: Range<Millis>) -> PagerLog {
    episodes.sort_by_key(|episode| episode.period.start);
    let mut upcoming = episodes.into_iter().peekable();
    let mut cluster = SimulatedCluster::new(fleet, period.start);
    SimulatedLeader::add_pager(&mut cluster);
    let mut simulation = Simulation {
        leader: SimulatedLeader::new(&cluster),
        traffic: TrafficGenerator::new(fleet),
        backup: cluster.state.clone(),
        current: Vec::new(),
        scheduled_ms: BTreeMap::new(),
        cluster,
    };
    let mut log = PagerLog::default();
    for start_ms in period.step_by(SAMPLE_MS as usize) {
        let end_ms = start_ms + SAMPLE_MS;
        while let Some(episode) = upcoming.next_if(|episode| episode.period.start < end_ms) {
            simulation.begin(episode);
        }
        simulation.run_sample(start_ms, &mut log);
        simulation.end_episodes(end_ms);
    }
    for published_ms in log
        .pages
        .iter_mut()
        .flat_map(|page| &mut page.version_published_ms)
    {
        *published_ms = *simulation
            .scheduled_ms
            .get(published_ms)
            .unwrap_or(published_ms);
    }
    log
}

impl Simulation<'_> {
    fn has_managers(&self) -> bool {
        let mut current = self.current.iter();
        current.all(|episode| episode.kind != EpisodeKind::Restore)
    }

    fn begin(&mut self, episode: Episode) {
        self.cluster.now = self.cluster.now.max(episode.period.start);
        match episode.kind {
            EpisodeKind::Version(change) => {
                self.cluster.publish(change);
                let published_ms = self.cluster.state.meta().time_ms;
                self.scheduled_ms.insert(published_ms, episode.period.start);
            }
            EpisodeKind::Revocation => self.cluster.revoke_token(),
            EpisodeKind::Silence { service } => self.cluster.silence(service, &episode.period),
            EpisodeKind::Objective {
                endpoint,
                target_ppm,
            } => self.cluster.set_objective(endpoint, target_ppm),
            EpisodeKind::Failover => self.leader = SimulatedLeader::new(&self.cluster),
            EpisodeKind::ExpiredCertificate { .. } => {
                self.cluster.install_certificate(episode.period.start);
            }
            _ => {}
        }
        self.current.push(episode);
    }

    fn end_episodes(&mut self, time_ms: Millis) {
        let ended = self
            .current
            .extract_if(.., |episode| episode.period.end <= time_ms);
        for episode in ended.collect::<Vec<_>>() {
            match episode.kind {
                EpisodeKind::Restore => {
                    self.cluster.restore(self.backup.clone());
                    self.leader = SimulatedLeader::new(&self.cluster);
                    self.repeat_silences();
                }
                EpisodeKind::ExpiredCertificate { .. } => {
                    self.cluster.install_certificate(2 * START_MS);
                }
                _ => {}
            }
        }
        let added = self.current.iter().map(|episode| match episode.kind {
            EpisodeKind::ScaleUp { nodes } => nodes,
            _ => 0,
        });
        self.cluster
            .scale_to(self.cluster.model.nodes + added.sum::<usize>());
    }

    /// Operators add the silences again that a restore has lost.
    fn repeat_silences(&mut self) {
        for episode in &self.current {
            if let EpisodeKind::Silence { service } = episode.kind {
                self.cluster.silence(service, &episode.period);
            }
        }
    }

    fn run_sample(&mut self, start_ms: Millis, log: &mut PagerLog) {
        self.cluster.now = start_ms + SAMPLE_MS;
        if !self.has_managers() {
            return;
        }
        self.traffic.advance(start_ms, &self.current);
        let count = self.cluster.nodes.len();
        for index in 0..count {
            let node_id = self.cluster.nodes[index];
            let sample = self.traffic.sample(NodeSlot { index, count });
            self.cluster.apply(Command::RecordStatistics {
                node_id,
                stream: SampleStreamId(node_id.0),
                samples: vec![sample],
            });
        }
        if self.cluster.now.is_multiple_of(MINUTE_MS) {
            self.cluster.apply(Command::Tick);
        }
        if self.cluster.now.is_multiple_of(BACKUP_INTERVAL_MS) {
            self.backup = self.cluster.state.clone();
        }
        self.leader
            .run(&mut self.cluster, &self.traffic.causes, log);
    }
}
