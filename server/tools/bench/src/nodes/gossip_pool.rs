//! Gossip for simulated nodes. Each runs the engine and driver of `krakend-node` on its own loopback socket.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use krakend_gossip::{
    GossipConfig, GossipHandle, KeyRing, MemberEvent, MemberRole, MemberState, PacketKey,
};
use krakend_proto::node as wire;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::net::UdpSocket;
use tokio::sync::broadcast::{Receiver, error::RecvError};
use uuid::Uuid;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of managers, which are also members of the gossip pool.
const MANAGERS: usize = 3;

/// The measurements of the gossip pool.
#[derive(Debug, Serialize)]
pub struct GossipPoolReport {
    /// The time from when all nodes start joining until each knows all other nodes and the managers.
    pub all_known_s: f64,
    /// The payload bytes per second that a node sends while all nodes are idle.
    pub bytes_per_node_s: f64,
    /// How many times a node declared another down during the idle period, in which none had failed.
    pub false_downs: u64,
}

/// The gossip state that the simulated nodes share.
#[derive(Clone)]
pub struct SharedGossipPool {
    managers: Arc<[SocketAddr]>,
    members: Arc<Mutex<Vec<GossipHandle>>>,
    downs: Arc<AtomicU64>,
}

/// A measurement in progress, with the counter values at its start.
pub struct GossipMeasurement {
    pool: SharedGossipPool,
    started: Instant,
    bytes_sent: u64,
    downs: u64,
    all_known_s: f64,
}

/// One node's membership in the gossip pool.
pub struct GossipMembership {
    pool: SharedGossipPool,
    id: Uuid,
    gossip: Option<GossipHandle>,
}

impl SharedGossipPool {
    pub fn new(managers: &[SocketAddr]) -> Self {
        Self {
            managers: managers.into(),
            members: Arc::default(),
            downs: Arc::default(),
        }
    }

    fn members(&self) -> Vec<GossipHandle> {
        self.members.lock().clone()
    }

    /// Waits until every node knows all other members. Returns the seconds since `started`.
    pub async fn wait_for_convergence(
        &self,
        nodes: usize,
        started: Instant,
        timeout: Duration,
    ) -> Result<f64> {
        let alive = |gossip: &GossipHandle| {
            let members = gossip.members();
            members.iter().filter(|it| it.state.is_active()).count()
        };
        loop {
            let members = self.members();
            let complete = members
                .iter()
                .filter(|it| alive(it) + 1 == nodes + MANAGERS);
            let complete = complete.count();
            if complete == nodes {
                return Ok(started.elapsed().as_secs_f64());
            }
            if started.elapsed() > timeout {
                bail!("{complete} of {nodes} nodes know all others after {timeout:?}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub fn start_measurement(&self, all_known_s: f64) -> GossipMeasurement {
        GossipMeasurement {
            pool: self.clone(),
            started: Instant::now(),
            bytes_sent: self.bytes_sent(),
            downs: self.downs.load(Ordering::Relaxed),
            all_known_s,
        }
    }

    fn bytes_sent(&self) -> u64 {
        let members = self.members();
        members.iter().map(|it| it.counters().bytes_out).sum()
    }
}

impl GossipMeasurement {
    pub fn finish(self) -> GossipPoolReport {
        let nodes = self.pool.members().len().max(1) as f64;
        let bytes_sent = self.pool.bytes_sent() - self.bytes_sent;
        GossipPoolReport {
            all_known_s: self.all_known_s,
            bytes_per_node_s: bytes_sent as f64 / nodes / self.started.elapsed().as_secs_f64(),
            false_downs: self.pool.downs.load(Ordering::Relaxed) - self.downs,
        }
    }
}

/// Stops the node's gossip without announcing a leave, as in a crash.
impl Drop for GossipMembership {
    fn drop(&mut self) {
        let mut members = self.pool.members.lock();
        members.retain(|member| member.identity().id != self.id);
    }
}

impl GossipMembership {
    pub fn new(pool: SharedGossipPool, id: Uuid) -> Self {
        Self {
            pool,
            id,
            gossip: None,
        }
    }

    /// Returns the gossip address for `Hello`, or an empty string before the node has joined.
    pub fn address(&self) -> String {
        let gossip = self.gossip.as_ref();
        gossip.map_or_else(String::new, |it| it.identity().addr.to_string())
    }

    /// Joins the pool, unless the node has already joined.
    pub async fn join(&mut self, ring: &wire::KeyRing) -> Result<()> {
        if self.gossip.is_some() {
            return Ok(());
        }
        let keys = keys(ring)?;
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        let address = socket.local_addr()?;
        let starting = GossipHandle::start(
            socket,
            address,
            self.id,
            MemberRole::Node,
            keys,
            GossipConfig::lan(),
        );
        let gossip = starting.await?;
        gossip.join(&self.pool.managers);
        tokio::spawn(count_downs(gossip.events(), self.pool.downs.clone()));
        let mut members = self.pool.members.lock();
        members.push(gossip.clone());
        self.gossip = Some(gossip);
        Ok(())
    }

    pub fn set_keys(&self, ring: &wire::KeyRing) -> Result<()> {
        if let Some(gossip) = &self.gossip {
            gossip.set_keys(keys(ring)?);
        }
        Ok(())
    }
}

fn keys(ring: &wire::KeyRing) -> Result<KeyRing> {
    let keys = ring.keys.iter().enumerate().map(|(index, bytes)| {
        let bytes: [u8; 32] = bytes.as_ref().try_into().context("a gossip key")?;
        Ok(match ring.encrypting & 1 << index {
            0 => PacketKey::new(bytes),
            _ => PacketKey::encrypting(bytes),
        })
    });
    Ok(KeyRing::new(keys.collect::<Result<Vec<_>>>()?)?)
}

async fn count_downs(mut events: Receiver<MemberEvent>, downs: Arc<AtomicU64>) {
    loop {
        match events.recv().await {
            Ok(event) if event.state == MemberState::Down => {
                downs.fetch_add(1, Ordering::Relaxed);
            }
            Ok(_) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}
