//! The system to compare with: three etcd members with default settings, accessed over gRPC.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use parking_lot::Mutex;
use tonic::transport::{Channel, Endpoint};

use crate::process::{MemberProcesses, ProcessSpec, free_ports, loopback};
use crate::system_under_test::{BenchClient, GROUP_SIZE, SystemUnderTest};
use crate::value::ValueGenerator;

/// Generated from `schema/etcd.proto`.
#[allow(clippy::all)]
mod wire {
    tonic::include_proto!("etcdserverpb");
}

use wire::kv_client::KvClient;
use wire::maintenance_client::MaintenanceClient;
use wire::{PutRequest, RangeRequest, StatusRequest};

/// The most connections to one member. Additional clients share them.
const MAX_CONNECTIONS: usize = 100;

/// Three etcd members on one machine.
#[derive(Debug)]
pub struct EtcdCluster {
    members: MemberProcesses,
    endpoints: Vec<String>,
    /// The gRPC channels, by member and connection slot.
    channels: Mutex<HashMap<(usize, usize), Channel>>,
}

/// A client that writes and reads its own key.
#[derive(Debug)]
pub struct EtcdClient {
    kv: KvClient<Channel>,
    key: Bytes,
    values: ValueGenerator,
}

impl EtcdCluster {
    /// Prepares three members under `dir`, without starting them.
    ///
    /// # Errors
    /// The directory cannot be created, or no ports are free.
    pub fn new(dir: &Path, program: &Path) -> Result<Self> {
        std::fs::create_dir_all(dir).with_context(|| format!("make {}", dir.display()))?;
        let ports = free_ports(2 * GROUP_SIZE)?;
        let url = |port: &u16| format!("http://{}", loopback(*port));
        let clients: Vec<String> = ports[..GROUP_SIZE].iter().map(url).collect();
        let peers: Vec<String> = ports[GROUP_SIZE..].iter().map(url).collect();
        let name = |member: usize| format!("etcd-{}", member + 1);
        let cluster: Vec<String> = (0..GROUP_SIZE)
            .map(|member| format!("{}={}", name(member), peers[member]))
            .collect();
        let specs = (0..GROUP_SIZE).map(|member| {
            let settings = [
                ("name", name(member)),
                ("data-dir", dir.join(name(member)).display().to_string()),
                ("listen-client-urls", clients[member].clone()),
                ("advertise-client-urls", clients[member].clone()),
                ("listen-peer-urls", peers[member].clone()),
                ("initial-advertise-peer-urls", peers[member].clone()),
                ("initial-cluster", cluster.join(",")),
                ("initial-cluster-state", "new".into()),
                ("log-level", "warn".into()),
            ];
            ProcessSpec {
                name: name(member),
                program: program.to_owned(),
                arguments: settings
                    .map(|(key, value)| format!("--{key}={value}"))
                    .to_vec(),
                log: dir.join(format!("{}.log", name(member))),
            }
        });
        Ok(Self {
            members: MemberProcesses::new(specs.collect()),
            endpoints: clients,
            channels: Mutex::default(),
        })
    }

    /// Returns the channel for a client. It connects on the first request, and reconnects automatically.
    fn channel(&self, member: usize, number: usize) -> Result<Channel> {
        let key = (member, number % MAX_CONNECTIONS);
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(&key) {
            return Ok(channel.clone());
        }
        let endpoint = Endpoint::from_shared(self.endpoints[member].clone())?.tcp_nodelay(true);
        let channel = endpoint.connect_lazy();
        channels.insert(key, channel.clone());
        Ok(channel)
    }
}

impl SystemUnderTest for EtcdCluster {
    type Client = EtcdClient;

    const NAME: &'static str = "etcd";

    fn members(&self) -> &MemberProcesses {
        &self.members
    }

    fn members_mut(&mut self) -> &mut MemberProcesses {
        &mut self.members
    }

    async fn leader(&self) -> Result<usize> {
        for member in 0..GROUP_SIZE {
            let mut client = MaintenanceClient::new(self.channel(member, 0)?);
            let request = with_timeout(StatusRequest {}, Duration::from_secs(2));
            // A member that does not respond is not considered the leader.
            let Ok(status) = client.status(request).await else {
                continue;
            };
            let status = status.into_inner();
            let id = status.header.map_or(0, |header| header.member_id);
            if id != 0 && id == status.leader {
                return Ok(member);
            }
        }
        bail!("no etcd member says that it leads")
    }

    async fn connect(&self, member: usize, number: usize) -> Result<EtcdClient> {
        Ok(EtcdClient {
            kv: KvClient::new(self.channel(member, number)?),
            key: Bytes::from(format!("bench-{number}")),
            values: ValueGenerator::new(),
        })
    }
}

impl BenchClient for EtcdClient {
    async fn write(&mut self, timeout: Duration) -> Result<()> {
        let put = PutRequest {
            key: self.key.clone(),
            value: self.values.next_value(),
        };
        let result = tokio::time::timeout(timeout, self.kv.put(with_timeout(put, timeout))).await;
        result.context("put: no answer in time")?.context("put")?;
        Ok(())
    }

    async fn read(&mut self, timeout: Duration) -> Result<()> {
        let range = RangeRequest {
            key: self.key.clone(),
        };
        let result =
            tokio::time::timeout(timeout, self.kv.range(with_timeout(range, timeout))).await;
        let response = result
            .context("range: no answer in time")?
            .context("range")?;
        let found = response.into_inner().kvs.into_iter().next();
        let found = found.context("range: the key is not there")?;
        if !self.values.is_last_in(&found.value) {
            bail!("range: the answer does not hold what was written last");
        }
        Ok(())
    }
}

/// Builds a request with a gRPC deadline, so that the server also gives up after `timeout`.
fn with_timeout<T>(message: T, timeout: Duration) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(timeout);
    request
}
