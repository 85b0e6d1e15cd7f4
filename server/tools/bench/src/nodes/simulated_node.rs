//! A simulated node, with its identity, sessions and generated statistics.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use krakend_domain::{EndpointSample, LatencySketch, MINUTE_MS, NodeCapability, StatisticsSample};
use krakend_proto::join::{DirectDialer, JoinToken, ManagerConnection, connect, enrolment_tls};
use krakend_proto::node::manager_message::Message as InboundMessage;
use krakend_proto::node::node_message::Message as OutboundMessage;
use krakend_proto::node::{self as wire, NodeMessage};
use krakend_proto::tls::{TlsMaterial, TrustedTime, client_config};
use krakend_proto::{encode_sample, time_until_upload};
use rand::{Rng, RngExt};
use rcgen::{CertificateParams, KeyPair};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use uuid::Uuid;

use super::fleet_observer::FleetObserver;
use super::gossip_pool::GossipMembership;
use crate::commands::now_ms;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLE_PERIOD_MS: u64 = 10_000;

/// Generates the content of a sample of the given length. The caller sets its sequence number and times.
pub type SampleSource = Arc<dyn Fn(Duration) -> StatisticsSample + Send + Sync>;

/// The buffered samples that a node uploads before any new ones. Each covers a minute.
#[derive(Clone, Copy, Debug)]
pub struct SampleBacklog {
    pub samples: u64,
    /// The minutes from the start of one sample to the start of the next.
    pub spacing_minutes: u64,
    pub batch_size: u64,
}

impl SampleBacklog {
    /// A backlog of [`small_sample`]s. `krakend-node` sends batches of up to 32 KiB, and such a sample is about 4 KB.
    pub fn of_minutes(minutes: u64) -> Self {
        Self {
            samples: minutes,
            spacing_minutes: 1,
            batch_size: 8,
        }
    }
}

/// The identity and credentials that a node has after enrolment.
pub struct NodeIdentity {
    pub tls_config: Arc<rustls::ClientConfig>,
    store_id: [u8; 16],
    pub id: Uuid,
    gossip_keys: Option<wire::KeyRing>,
}

/// A node that has enrolled.
#[derive(Clone)]
pub struct SimulatedNode {
    pub number: usize,
    pub identity: Arc<NodeIdentity>,
    pub managers: Arc<[SocketAddr]>,
    /// The index of the manager that the node connects to first.
    pub leader: usize,
    pub samples: SampleSource,
    pub backlog: SampleBacklog,
    /// The buffered samples that all nodes together have yet to upload.
    pub total_backlog: Arc<AtomicU64>,
    pub observer: Arc<FleetObserver>,
    /// Whether it samples at the full ten seconds, as all real nodes do at once, instead of at a time of its own.
    pub is_aligned: bool,
    /// Of the order that it serves.
    pub generation: u64,
}

/// Generates a node's statistics samples within one session.
struct SampleGenerator {
    source: SampleSource,
    stream: [u8; 16],
    seq: u64,
}

pub async fn enrol(token: &JoinToken, address: &str) -> Result<NodeIdentity> {
    let mut connection = connect(&DirectDialer, address, enrolment_tls(token.ca_sha256)?).await?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let request = CertificateParams::default().serialize_request(&key)?;
    let request = wire::EnrollRequest {
        join_secret_proof: Default::default(),
        token_id: token.id.as_bytes().to_vec().into(),
        token_secret: token.secret.to_vec().into(),
        csr_pem: request.pem()?,
        wanted_node_id: Bytes::new(),
        nonce: Default::default(),
    };
    let response = connection.client.enroll(request).await?.into_inner();
    let material = TlsMaterial {
        roots_pem: response.ca_pem,
        chain_pem: response.certificate_pem,
        key_pem: key.serialize_pem().into(),
    };
    let mut store_id = [0; 16];
    rand::rng().fill_bytes(&mut store_id);
    Ok(NodeIdentity {
        id: Uuid::from_slice(&response.node_id)?,
        gossip_keys: response.gossip_keys,
        tls_config: client_config(&material, TrustedTime::unknown())?,
        store_id,
    })
}

pub fn hello(number: usize, identity: &NodeIdentity, gossip_address: &str) -> OutboundMessage {
    OutboundMessage::Hello(wire::Hello {
        store_id: identity.store_id.to_vec().into(),
        name: format!("sim-{number:04}"),
        gateway_address: "127.0.0.1:8080".into(),
        gossip_address: gossip_address.into(),
        gateway_kind: "embedded".into(),
        gateway_version: "0".into(),
        version: env!("CARGO_PKG_VERSION").into(),
        applied: None,
        access: Some(wire::AccessCursor::default()),
        ready: true,
        capabilities: NodeCapability::announced().collect(),
        ..wire::Hello::default()
    })
}

impl SimulatedNode {
    /// Finds the leader, holds a session with it, and reconnects whenever the session ends.
    pub async fn run(mut self, mut membership: Option<GossipMembership>) {
        let mut manager = self.leader;
        loop {
            let address = self.managers[manager % self.managers.len()].to_string();
            let mut redirect = None;
            if let Ok(connection) =
                connect(&DirectDialer, &address, self.identity.tls_config.clone()).await
            {
                redirect = self
                    .session(connection, membership.as_mut())
                    .await
                    .ok()
                    .flatten();
                self.observer.update(self.number, |node| node.term = 0);
            }
            if let Some(leader) = self
                .managers
                .iter()
                .position(|manager| Some(*manager) == redirect)
            {
                manager = leader;
                continue;
            }
            manager += 1;
            let pause_ms = 200 + (self.number as u64 * 7) % 300;
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// Returns the leader's address if the session ends with a redirect.
    async fn session(
        &mut self,
        mut connection: ManagerConnection,
        mut membership: Option<&mut GossipMembership>,
    ) -> Result<Option<SocketAddr>> {
        // The channel is large, because heartbeats queue behind the statistics backlog.
        let (sender, outgoing) = mpsc::channel(1_000);
        let send = |message| {
            let message = NodeMessage {
                message: Some(message),
            };
            sender
                .try_send(message)
                .context("the manager takes nothing")
        };
        let mut gossip_address = String::from("127.0.0.1:0");
        if let (Some(membership), Some(ring)) = (&mut membership, &self.identity.gossip_keys) {
            membership.join(ring).await?;
            gossip_address = membership.address();
        }
        send(hello(self.number, &self.identity, &gossip_address))?;
        let incoming = connection.client.session(ReceiverStream::new(outgoing));
        let mut incoming = incoming.await?.into_inner();
        let mut heartbeat = tokio::time::interval(HEARTBEAT_INTERVAL);
        let offset_ms = if self.is_aligned {
            0
        } else {
            self.number as u64 % 10 * 1_000
        };
        let first_sample =
            Duration::from_millis(SAMPLE_PERIOD_MS - (now_ms() + offset_ms) % SAMPLE_PERIOD_MS + 1);
        let mut sampling = tokio::time::interval_at(
            Instant::now() + first_sample,
            Duration::from_millis(SAMPLE_PERIOD_MS),
        );
        // A sample is generated only when it is sent, because all simulated nodes share the managers' cores.
        let mut unsent_ends_ms = Vec::new();
        let mut in_flight = 0;
        let mut generator = SampleGenerator::new(self.samples.clone());
        let mut is_welcomed = false;
        let mut accepts_parts = false;
        let mut upload_delay_ms = 0;
        loop {
            let upload_wait = time_until_upload(now_ms(), upload_delay_ms);
            tokio::select! {
                () = tokio::time::sleep(upload_wait), if !upload_wait.is_zero() => {}
                message = incoming.message() => {
                    match message?.and_then(|message| message.message) {
                        Some(InboundMessage::Welcome(welcome)) => {
                            self.observer.update(self.number, |node| node.term = welcome.term);
                            is_welcomed = true;
                            accepts_parts = welcome.accepts_statistics_parts;
                            if self.backlog.samples > 0 {
                                send(generator.backlog_batch(self.backlog))?;
                            }
                        }
                        Some(InboundMessage::StatisticsAcknowledged(_)) if self.backlog.samples > 0 => {
                            let acknowledged = self.backlog.samples.min(self.backlog.batch_size);
                            self.backlog.samples -= acknowledged;
                            self.total_backlog.fetch_sub(acknowledged, Ordering::Relaxed);
                            if self.backlog.samples > 0 {
                                send(generator.backlog_batch(self.backlog))?;
                            }
                        }
                        Some(InboundMessage::StatisticsAcknowledged(_)) => {
                            self.observer.acknowledged_samples.fetch_add(std::mem::take(&mut in_flight), Ordering::Relaxed);
                        }
                        Some(InboundMessage::Desired(order)) if order.number > 0 && order.generation != self.generation => {
                            let (number, generation) = (order.number, order.generation);
                            send(download_and_acknowledge(&mut connection, order).await?)?;
                            self.generation = generation;
                            self.observer.update(self.number, |node| node.version = number);
                        }
                        Some(InboundMessage::AccessChanges(wire::AccessChanges { cursor: Some(cursor), .. })) => {
                            self.observer.update(self.number, |node| node.access_revision = cursor.revision);
                            send(OutboundMessage::AccessConfirmed(cursor))?;
                        }
                        Some(InboundMessage::Heartbeat(heartbeat)) => upload_delay_ms = heartbeat.upload_delay_ms,
                        Some(InboundMessage::GossipKeys(ring)) => {
                            if let Some(membership) = &mut membership {
                                membership.set_keys(&ring)?;
                            }
                        }
                        Some(InboundMessage::Redirect(redirect)) => return Ok(redirect.leader.parse().ok()),
                        Some(InboundMessage::Refused(_) | InboundMessage::Farewell(_)) | None => return Ok(None),
                        Some(_) => {}
                    }
                }
                _ = heartbeat.tick() => {
                    if !is_welcomed {
                        continue;
                    }
                    send(OutboundMessage::Heartbeat(wire::Heartbeat { ready: true, ..Default::default() }))?;
                }
                _ = sampling.tick(), if self.backlog.samples == 0 => unsent_ends_ms.push(now_ms() / SAMPLE_PERIOD_MS * SAMPLE_PERIOD_MS),
            }
            let may_upload = time_until_upload(now_ms(), upload_delay_ms).is_zero();
            if is_welcomed && may_upload && in_flight == 0 && !unsent_ends_ms.is_empty() {
                in_flight = unsent_ends_ms.len() as u64;
                let samples = unsent_ends_ms
                    .drain(..)
                    .map(|end_ms| generator.sample(end_ms - SAMPLE_PERIOD_MS, SAMPLE_PERIOD_MS))
                    .collect();
                let batch = generator.batch(samples);
                if accepts_parts {
                    batch.into_messages().into_iter().try_for_each(send)?;
                } else {
                    send(OutboundMessage::Statistics(batch))?;
                }
            }
        }
    }
}

/// Downloads the version and returns its acknowledgement, as if the gateway had applied it instantly.
async fn download_and_acknowledge(
    connection: &mut ManagerConnection,
    order: wire::Desired,
) -> Result<OutboundMessage> {
    let digest = order.digest.clone();
    let chunks = connection.client.download(wire::DownloadRequest {
        digest,
        accepts_zstd: true,
    });
    let mut chunks = chunks.await?.into_inner();
    let mut body = Vec::new();
    while let Some(chunk) = chunks.message().await? {
        body.extend_from_slice(&chunk.data);
    }
    let body = zstd::bulk::decompress(&body, order.size_bytes as usize)?;
    ensure!(
        body.len() as u64 == order.size_bytes,
        "the document is not whole"
    );
    Ok(OutboundMessage::Acknowledgement(wire::Acknowledgement {
        epoch: order.epoch,
        generation: order.generation,
        number: order.number,
        digest: order.digest,
        rendered_digest: order.body_sha256,
        refusal: String::new(),
    }))
}

impl SampleGenerator {
    fn new(source: SampleSource) -> Self {
        let mut stream = [0; 16];
        rand::rng().fill_bytes(&mut stream);
        Self {
            source,
            stream,
            seq: 0,
        }
    }

    /// Returns the oldest batch of a backlog that ends now.
    fn backlog_batch(&mut self, backlog: SampleBacklog) -> OutboundMessage {
        let spacing_ms = backlog.spacing_minutes * MINUTE_MS;
        let begin_ms = now_ms() / MINUTE_MS * MINUTE_MS - backlog.samples * spacing_ms;
        let samples = (0..backlog.samples.min(backlog.batch_size))
            .map(|position| self.sample(begin_ms + position * spacing_ms, MINUTE_MS));
        let samples = samples.collect();
        OutboundMessage::Statistics(self.batch(samples))
    }

    fn batch(&self, samples: Vec<Bytes>) -> wire::StatisticsBatch {
        wire::StatisticsBatch {
            inputs: Bytes::new(),
            stream: self.stream.to_vec().into(),
            samples,
        }
    }

    fn sample(&mut self, start_ms: u64, length_ms: u64) -> Bytes {
        self.seq += 1;
        let sample = StatisticsSample {
            seq: self.seq,
            start_ms,
            end_ms: start_ms + length_ms,
            ..(self.source)(Duration::from_millis(length_ms))
        };
        encode_sample(&sample).into()
    }
}

/// Generates a sample for a gateway with five endpoints.
pub fn small_sample(length: Duration) -> StatisticsSample {
    let endpoints = (0..5).map(|endpoint| {
        let mut latency = LatencySketch::default();
        // Latencies are between 1 and 50 ms, and mostly short.
        (1..50).for_each(|_| latency.add(50_f64.powf(rand::rng().random())));
        EndpointSample {
            endpoint: format!("/endpoint/{endpoint}"),
            method: "GET".into(),
            status: vec![(200, 49)],
            latency,
        }
    });
    StatisticsSample {
        seq: 0,
        start_ms: 0,
        end_ms: 0,
        endpoints: endpoints.collect(),
        backends: Vec::new(),
        connections: 10,
        memory_bytes: rand::rng().random_range(50 << 20..60 << 20),
        cpu_ms: length.as_millis() as u64 / 20,
        restarts: 0,
    }
}
