//! Simulates a network attacker against gossip. Real packets are captured on the bridge and resent to the same or another member:
//! unchanged, truncated, modified, or random after the first bytes.

mod capture;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio_util::sync::CancellationToken;

use super::checker::CheckResult;
use super::workload::{ClientContext, seeded_rng};
use crate::http::HttpRequest;
use crate::wait;
use capture::{CapturedPacket, PacketCapture};

const CHECK: &str = "packets";
const GOSSIP_PORT: u16 = 7000;
const SEND_INTERVAL: Duration = Duration::from_millis(15);
/// The random number stream for packet attacks.
const RNG_STREAM: usize = 40_001;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const COUNTER_TIMEOUT: Duration = Duration::from_secs(30);
/// How many packets of each kind the final check sends to each member.
const BURST_SIZE: u64 = 10;
/// How many packets of the final burst a member must count as dropped. Fewer than were sent, because UDP may lose some.
const MIN_DROPPED: u64 = 24;
const MIN_OVERSIZE_BYTES: usize = 1_401;

/// How a captured packet is altered and resent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PacketAttack {
    /// Resends the latest packet to its original recipient.
    Duplicate,
    /// Resends an old or recent packet to a random host.
    Replay,
    Truncate,
    /// Flips one bit of the packet.
    Forge,
    /// Keeps the first bytes of a real packet and randomises the rest.
    Invent,
    Oversize,
}

impl PacketAttack {
    const ALL: [Self; 6] = [
        Self::Duplicate,
        Self::Replay,
        Self::Truncate,
        Self::Forge,
        Self::Invent,
        Self::Oversize,
    ];

    /// The bytes to send in place of a real packet's.
    fn mutate(self, payload: &[u8], rng: &mut StdRng) -> Vec<u8> {
        let mut bytes = payload.to_vec();
        match self {
            Self::Duplicate | Self::Replay => {}
            Self::Truncate => bytes.truncate(rng.random_range(0..payload.len())),
            Self::Forge => {
                let bit = rng.random_range(0..bytes.len() * 8);
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
            Self::Invent => {
                let prefix_length = rng.random_range(0..bytes.len().min(24) + 1);
                rng.fill(&mut bytes[prefix_length..]);
                // Ensure that the result differs from the original packet.
                bytes[payload.len() - 1] = !payload[payload.len() - 1];
            }
            Self::Oversize => bytes.resize(rng.random_range(MIN_OVERSIZE_BYTES..8_000), 0),
        }
        bytes
    }
}

/// A manager or node whose counters of dropped packets are checked.
#[derive(Clone, Debug)]
pub struct GossipMember {
    name: String,
    gossip: Ipv4Addr,
    /// The address that serves the member's `/metrics`.
    http: SocketAddr,
}

impl GossipMember {
    /// Creates a member that serves `/metrics` at `http` and gossips on the same IP address.
    pub fn new(name: &str, http: SocketAddr) -> Self {
        let gossip = match http.ip() {
            IpAddr::V4(address) => address,
            IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
        };
        Self {
            name: name.to_owned(),
            gossip,
            http,
        }
    }
}

/// Sends forged and replayed gossip packets. Clones share the same state.
#[derive(Clone, Debug)]
pub struct PacketInjector {
    capture: Arc<PacketCapture>,
    socket: Arc<UdpSocket>,
    hosts: Arc<Vec<Ipv4Addr>>,
    sent: Arc<Mutex<BTreeMap<PacketAttack, u64>>>,
}

impl PacketInjector {
    /// Creates an injector that sends from `bridge_address` to `hosts`.
    ///
    /// # Errors
    /// This machine does not allow packet capture.
    pub fn new(bridge_address: Ipv4Addr, hosts: Vec<Ipv4Addr>) -> Result<Self> {
        let [a, b, c, _] = bridge_address.octets();
        Ok(Self {
            capture: Arc::new(PacketCapture::start([a, b, c])?),
            socket: Arc::new(UdpSocket::bind((bridge_address, 0)).context("open a UDP socket")?),
            hosts: Arc::new(hosts),
            sent: Arc::default(),
        })
    }

    /// Sends packets until `stop` is cancelled.
    pub async fn run(self, seed: u64, stop: CancellationToken) {
        let mut rng = seeded_rng(seed, RNG_STREAM);
        while tokio::time::timeout(SEND_INTERVAL, stop.cancelled())
            .await
            .is_err()
        {
            let attack = PacketAttack::ALL.choose(&mut rng).copied();
            let attack = attack.unwrap_or(PacketAttack::Duplicate);
            let Some(packet) = self.pick(attack, &mut rng) else {
                continue;
            };
            let random_host = self.hosts.choose(&mut rng).copied();
            let to = match attack {
                PacketAttack::Duplicate => *packet.to.ip(),
                _ => random_host.unwrap_or(*packet.to.ip()),
            };
            let bytes = attack.mutate(&packet.payload, &mut rng);
            self.send(attack, to, &bytes);
        }
    }

    fn pick(&self, attack: PacketAttack, rng: &mut StdRng) -> Option<CapturedPacket> {
        self.capture.with_store(|store| match attack {
            PacketAttack::Duplicate => store.recent.back().cloned(),
            _ if store.old.is_empty() || rng.random_bool(0.3) => {
                let at = rng.random_range(0..store.recent.len().max(1));
                store.recent.get(at).cloned()
            }
            _ => store.old.choose(rng).cloned(),
        })
    }

    fn send(&self, attack: PacketAttack, to: Ipv4Addr, bytes: &[u8]) {
        // Send errors are ignored, because the target may be partitioned or dead.
        if self
            .socket
            .send_to(bytes, SocketAddrV4::new(to, GOSSIP_PORT))
            .is_ok()
        {
            let mut sent = self.sent.lock();
            *sent.entry(attack).or_default() += 1;
        }
    }

    /// Sends a known number of invalid packets to every member, and checks that each counts them as dropped.
    pub async fn verify(&self, members: &[GossipMember], clients: &ClientContext) -> CheckResult {
        let mut violations = Vec::new();
        let mut dropped = 0;
        for member in members {
            match self.send_burst(member, clients).await {
                Ok(count) => dropped += count,
                Err(error) => violations.push((format!("{}: {error:#}", member.name), Vec::new())),
            }
        }
        let sent = self.sent.lock();
        let total: u64 = sent.values().sum();
        if total == 0 {
            violations.push(("nothing was sent".into(), Vec::new()));
        }
        let recorded = self.capture.with_store(|store| store.count);
        let summary = format!(
            "{recorded} recorded, {total} sent {sent:?}; {} members have dropped {dropped} since their starts",
            members.len()
        );
        CheckResult::from_violations(CHECK, summary, violations)
    }

    async fn send_burst(&self, member: &GossipMember, clients: &ClientContext) -> Result<u64> {
        let before = dropped_packets(member, clients).await?;
        let mut rng = seeded_rng(0, RNG_STREAM);
        let from_others: Vec<CapturedPacket> = self.capture.with_store(|store| {
            let others = store
                .recent
                .iter()
                .filter(|it| *it.from.ip() != member.gossip);
            others.cloned().collect()
        });
        for _ in 0..BURST_SIZE {
            let packet = from_others
                .choose(&mut rng)
                .context("nothing was recorded")?;
            for attack in [PacketAttack::Truncate, PacketAttack::Forge] {
                self.send(
                    attack,
                    member.gossip,
                    &attack.mutate(&packet.payload, &mut rng),
                );
            }
            // The member may accept the first copy, but must drop the second as a replay.
            for _ in 0..2 {
                self.send(PacketAttack::Duplicate, member.gossip, &packet.payload);
            }
        }
        wait::until(
            "what was sent is counted as dropped",
            COUNTER_TIMEOUT,
            async || {
                let now = dropped_packets(member, clients).await?;
                Ok(if now >= before + MIN_DROPPED {
                    wait::PollResult::Ready(now)
                } else {
                    wait::PollResult::Pending(format!("{} of at least {MIN_DROPPED}", now - before))
                })
            },
        )
        .await
    }
}

/// Returns how many packets a member has rejected since it started, according to its metrics.
async fn dropped_packets(member: &GossipMember, clients: &ClientContext) -> Result<u64> {
    const METRIC_NAMES: [&str; 4] = [
        "krakend_cluster_gossip_packets_refused_total",
        "krakend_cluster_gossip_packets_replayed_total",
        "krakend_cluster_gossip_packets_malformed_total",
        "krakend_node_gossip_packets_dropped_total",
    ];
    let request = clients.with_auth(HttpRequest::get("/metrics"));
    let response = request.send(member.http, REQUEST_TIMEOUT).await?.ok()?;
    let text = String::from_utf8_lossy(&response.body).into_owned();
    let lines = text
        .lines()
        .filter(|line| METRIC_NAMES.iter().any(|name| line.starts_with(name)));
    let values: Vec<u64> = lines
        .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
        .collect();
    anyhow::ensure!(
        !values.is_empty(),
        "{} has no counters of gossip packets",
        member.name
    );
    Ok(values.iter().sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mutated_packet_differs_from_the_original() {
        let payload: Vec<u8> = (0..60).collect();
        for seed in 0..500 {
            let mut rng = seeded_rng(seed, RNG_STREAM);
            for attack in [
                PacketAttack::Truncate,
                PacketAttack::Forge,
                PacketAttack::Invent,
                PacketAttack::Oversize,
            ] {
                let mutated = attack.mutate(&payload, &mut rng);
                assert_ne!(mutated, payload, "seed {seed} {attack:?}");
            }
            assert_eq!(PacketAttack::Replay.mutate(&payload, &mut rng), payload);
        }
    }
}
