//! Our side of the comparison: three managers, started as a user would start them, and accessed through the HTTP API.

use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use hyper::{Method, StatusCode};
use rand::Rng;
use serde::Deserialize;

use crate::http::ApiConnection;
use crate::process::{MemberProcesses, ProcessSpec, free_ports, loopback};
use crate::system_under_test::{BenchClient, GROUP_SIZE, REQUEST_TIMEOUT, SystemUnderTest};
use crate::value::ValueGenerator;

/// Each client needs its own fleet, so this equals a group's fleet limit, including the default fleet.
pub const MAX_CLIENTS: usize = 1_000;

/// A group of managers on one machine.
#[derive(Debug)]
pub struct ManagerGroup {
    dir: PathBuf,
    members: MemberProcesses,
    api: Vec<SocketAddr>,
    node_addresses: Vec<SocketAddr>,
    secret: PathBuf,
    admin_token: PathBuf,
}

/// A client that publishes to its own fleet.
#[derive(Debug)]
pub struct PublishingClient {
    connection: ApiConnection,
    fleet: String,
    /// The number and digest of the fleet's newest version, as far as this client knows.
    newest: Option<VersionSummary>,
    values: ValueGenerator,
}

#[derive(Clone, Debug, Deserialize)]
struct VersionSummary {
    number: u64,
    digest: String,
}

/// The part of a 409 response that names the current version.
#[derive(Debug, Deserialize)]
struct ConflictResponse {
    current: Option<VersionSummary>,
}

#[derive(Debug, Deserialize)]
struct ManagerStatus {
    answered_by: String,
    leader_id: Option<String>,
}

impl ManagerGroup {
    /// Prepares three managers under `dir`, without starting them.
    ///
    /// # Errors
    /// A directory or file cannot be written, or no ports are free.
    pub fn new(dir: &Path, program: &Path) -> Result<Self> {
        Self::with_size(dir, program, GROUP_SIZE)
    }

    /// Like [`Self::new`], for a group of `size` managers.
    ///
    /// # Errors
    /// A directory or file cannot be written, or no ports are free.
    pub fn with_size(dir: &Path, program: &Path, size: usize) -> Result<Self> {
        std::fs::create_dir_all(dir).with_context(|| format!("make {}", dir.display()))?;
        let secret = dir.join("group-secret");
        write_secret(&secret)?;
        let ports = free_ports(3 * size)?;
        let (api, rest) = ports.split_at(size);
        let (nodes, managers) = rest.split_at(size);
        let peers: String = managers
            .iter()
            .map(|port| format!("  - {}\n", loopback(*port)))
            .collect();
        let specs = (0..size).map(|member| {
            let name = format!("manager-{}", member + 1);
            let data = dir.join(&name);
            let settings = dir.join(format!("{name}.yml"));
            let text = format!(
                "name: {name}\ndata_dir: {}\nlisten_http: {}\nlisten_nodes: {}\nlisten_managers: {}\nadvertise: 127.0.0.1\npeers:\n{peers}bootstrap_expect: {size}\nsecret_file: {}\n",
                data.display(),
                loopback(api[member]),
                loopback(nodes[member]),
                loopback(managers[member]),
                secret.display(),
            );
            std::fs::write(&settings, text)
                .with_context(|| format!("write {}", settings.display()))?;
            Ok(ProcessSpec {
                log: dir.join(format!("{name}.log")),
                name,
                program: program.to_owned(),
                arguments: vec!["--settings".into(), settings.display().to_string()],
            })
        });
        Ok(Self {
            dir: dir.to_owned(),
            members: MemberProcesses::new(specs.collect::<Result<_>>()?),
            api: api.iter().map(|port| loopback(*port)).collect(),
            node_addresses: nodes.iter().map(|port| loopback(*port)).collect(),
            secret,
            admin_token: dir.join("manager-1/admin-token"),
        })
    }

    /// Creates one fleet per client.
    ///
    /// # Errors
    /// A request is rejected.
    pub async fn create_fleets(&self, clients: usize) -> Result<()> {
        let leader = self.leader().await?;
        futures::stream::iter(1..clients.min(MAX_CLIENTS))
            .map(|client| async move {
                let path = format!("/v1/fleets/{}", fleet_name(client));
                let mut connection = self.connection(leader)?;
                let response = connection
                    .send(Method::PUT, &path, None, Bytes::new(), REQUEST_TIMEOUT)
                    .await?;
                response.ok().map(drop)
            })
            .buffer_unordered(32)
            .try_collect()
            .await
    }

    /// The addresses at which nodes connect to the managers.
    pub fn node_addresses(&self) -> &[SocketAddr] {
        &self.node_addresses
    }

    pub fn data_dir(&self, member: usize) -> PathBuf {
        self.dir.join(format!("manager-{}", member + 1))
    }

    pub fn settings_file(&self, member: usize) -> PathBuf {
        self.data_dir(member).with_extension("yml")
    }

    /// Authenticates with `token` instead of the group's first token.
    ///
    /// # Errors
    /// The token's file cannot be written.
    pub fn use_token(&mut self, token: &str) -> Result<()> {
        self.admin_token = self.dir.join("token");
        write_private(&self.admin_token, token)
    }

    /// Returns the command-line flags that address the first manager.
    pub fn client_flags(&self) -> [String; 2] {
        [
            format!("--server=http://{}", self.api[0]),
            format!("--token-file={}", self.admin_token.display()),
        ]
    }

    /// The file with the group's secret.
    pub fn secret(&self) -> &Path {
        &self.secret
    }

    /// Sends one request to the leader, and returns the response body.
    ///
    /// # Errors
    /// The request is rejected, or there is no leader.
    pub async fn send_to_leader(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes> {
        let mut connection = self.connection(self.leader().await?)?;
        let response = connection.send(method, path, None, body, REQUEST_TIMEOUT);
        Ok(response.await?.ok()?.body)
    }

    /// Returns how many nodes the leader reports as active.
    ///
    /// # Errors
    /// The leader does not respond.
    pub async fn nodes_active(&self) -> Result<usize> {
        Ok(self.nodes_by_state().await?.nodes_active)
    }

    /// Publishes the default fleet's next version.
    ///
    /// # Errors
    /// The version is rejected.
    pub async fn publish(&self, parent: &str, document: Bytes) -> Result<()> {
        let mut connection = self.connection(self.leader().await?)?;
        let (path, etag) = ("/v1/fleets/default/versions", format!("\"{parent}\""));
        let sent = connection.send(
            Method::POST,
            path,
            Some(("if-match", &etag)),
            document,
            REQUEST_TIMEOUT,
        );
        sent.await?.ok().map(drop)
    }

    /// Returns how many nodes the leader reports as down.
    ///
    /// # Errors
    /// The leader does not respond.
    pub async fn nodes_down(&self) -> Result<usize> {
        Ok(self.nodes_by_state().await?.nodes_down)
    }

    async fn nodes_by_state(&self) -> Result<NodesByState> {
        let path = "/v1/status?consistency=stale";
        let response = self.send_to_leader(Method::GET, path, Bytes::new()).await?;
        serde_json::from_slice(&response).context("the status")
    }

    /// Whether this manager is a member of the group and has caught up with the leader.
    pub async fn is_ready(&self, member: usize) -> bool {
        let Ok(mut connection) = self.connection(member) else {
            return false;
        };
        let request = connection.send(Method::GET, "/readyz", None, Bytes::new(), REQUEST_TIMEOUT);
        request.await.is_ok_and(|response| response.ok().is_ok())
    }

    pub(crate) fn connection(&self, member: usize) -> Result<ApiConnection> {
        let token = std::fs::read_to_string(&self.admin_token)
            .with_context(|| format!("read {}", self.admin_token.display()))?;
        ApiConnection::new(self.api[member], token.trim())
    }

    async fn status(&self, member: usize) -> Result<ManagerStatus> {
        const PATH: &str = "/v1/status?consistency=stale";
        let timeout = Duration::from_secs(2);
        let response = self
            .connection(member)?
            .send(Method::GET, PATH, None, Bytes::new(), timeout)
            .await?;
        serde_json::from_slice(&response.ok()?.body).context("the status")
    }
}

#[derive(Deserialize)]
struct NodesByState {
    nodes_active: usize,
    nodes_down: usize,
}

impl SystemUnderTest for ManagerGroup {
    type Client = PublishingClient;

    const NAME: &'static str = "ours";

    fn members(&self) -> &MemberProcesses {
        &self.members
    }

    fn members_mut(&mut self) -> &mut MemberProcesses {
        &mut self.members
    }

    async fn leader(&self) -> Result<usize> {
        for member in 0..self.api.len() {
            // A member that does not respond is not considered the leader.
            let Ok(status) = self.status(member).await else {
                continue;
            };
            if status.leader_id.as_ref() == Some(&status.answered_by) {
                return Ok(member);
            }
        }
        bail!("no manager says that it leads")
    }

    async fn connect(&self, member: usize, number: usize) -> Result<PublishingClient> {
        let mut publisher = PublishingClient {
            connection: self.connection(member)?,
            fleet: fleet_name(number),
            newest: None,
            values: ValueGenerator::new(),
        };
        publisher.fetch_newest().await?;
        Ok(publisher)
    }
}

/// Each client has its own fleet, so that publications never conflict.
pub(crate) fn fleet_name(client: usize) -> String {
    match client {
        0 => "default".into(),
        client => format!("bench-{client}"),
    }
}

impl PublishingClient {
    /// Creates a client for the bare HTTP baseline server.
    ///
    /// # Errors
    /// Never fails, because the token is a valid constant.
    pub fn bare(address: SocketAddr, number: usize) -> Result<Self> {
        Ok(Self {
            connection: ApiConnection::new(address, "none")?,
            fleet: fleet_name(number),
            newest: None,
            values: ValueGenerator::new(),
        })
    }

    /// Fetches the fleet's newest version, which an earlier client may have published.
    async fn fetch_newest(&mut self) -> Result<()> {
        #[derive(Deserialize)]
        struct VersionList {
            versions: Vec<VersionSummary>,
        }
        let path = format!("/v1/fleets/{}/versions?limit=1", self.fleet);
        let response = self
            .connection
            .send(Method::GET, &path, None, Bytes::new(), REQUEST_TIMEOUT)
            .await?;
        let list: VersionList =
            serde_json::from_slice(&response.ok()?.body).context("the versions")?;
        self.newest = list.versions.into_iter().next();
        Ok(())
    }
}

impl BenchClient for PublishingClient {
    async fn write(&mut self, timeout: Duration) -> Result<()> {
        let path = format!("/v1/fleets/{}/versions", self.fleet);
        let etag = self.newest.as_ref().map(|it| format!("\"{}\"", it.digest));
        let precondition = match &etag {
            Some(etag) => ("if-match", etag.as_str()),
            None => ("if-none-match", "*"),
        };
        let body = self.values.next_value();
        let response = self
            .connection
            .send(Method::POST, &path, Some(precondition), body, timeout)
            .await?;
        if response.status == StatusCode::CONFLICT {
            // An earlier write took effect although its response was lost. Use it as the next parent.
            let conflict: ConflictResponse =
                serde_json::from_slice(&response.body).context("the conflict")?;
            self.newest = conflict.current.or(self.newest.take());
        }
        let response = response.ok()?;
        self.newest = Some(serde_json::from_slice(&response.body).context("the publication")?);
        Ok(())
    }

    async fn read(&mut self, timeout: Duration) -> Result<()> {
        let number = self.newest.as_ref().map_or(0, |newest| newest.number);
        let path = format!("/v1/fleets/{}/versions/{number}", self.fleet);
        let response = self
            .connection
            .send(Method::GET, &path, None, Bytes::new(), timeout)
            .await?;
        if !self.values.is_last_in(&response.ok()?.body) {
            bail!("{path}: the answer does not hold what was written last");
        }
        Ok(())
    }
}

fn write_secret(file: &Path) -> Result<()> {
    let mut bytes = [0_u8; 32];
    rand::rng().fill_bytes(&mut bytes);
    let hex = hex::encode(bytes);
    write_private(file, &hex)
}

/// Creates a file that only its owner can read.
pub(crate) fn write_private(file: &Path, line: &str) -> Result<()> {
    let open = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file);
    let written = open.and_then(|mut open| writeln!(open, "{line}"));
    written.with_context(|| format!("write {}", file.display()))
}
