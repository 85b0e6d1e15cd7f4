//! From a configuration to a KrakenD that answers.

use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use krakend_bundle::TestSpec;
use krakend_gateway::RouteTable;
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;

use super::binary::Binary;
use super::collect::Counters;
use super::counters::Source;
use super::document::Document;
use super::gateway::GatewayProcess;
use super::live::{Live, LiveParts};
use super::log::LastLines;
use super::plugins;
use crate::runtime::process::listens;
use crate::runtime::{ApplyError, specs};

/// Between asking for a spare port and KrakenD's taking it, another program may.
const PORT_ATTEMPTS: usize = 5;
const PORT_TAKEN: &str = "bind: address already in use";
const PROBE_PAUSE: Duration = Duration::from_millis(20);

/// Starts KrakenD processes.
pub(crate) struct Launcher {
    pub(crate) program: PathBuf,
    /// As the program last reported it.
    installed_version: Mutex<String>,
    pub(crate) work_dir: PathBuf,
    pub(crate) health_timeout: Duration,
    pub(crate) abandon: CancellationToken,
    started: AtomicU64,
}

/// Why one attempt failed.
enum Failed {
    /// Another program has the port: try the next.
    PortTaken(ApplyError),
    Final(ApplyError),
}

impl Launcher {
    pub(crate) fn new(
        binary: Binary,
        work_dir: PathBuf,
        health_timeout: Duration,
        abandon: CancellationToken,
    ) -> Self {
        Self {
            program: binary.path,
            installed_version: Mutex::new(binary.version),
            work_dir,
            health_timeout,
            abandon,
            started: AtomicU64::new(0),
        }
    }

    /// The program as it is installed at this moment. An upgrade replaces it under a running node.
    pub(crate) async fn installed(&self) -> Result<Binary, ApplyError> {
        let binary = Binary::open(&self.program)
            .await
            .map_err(std::io::Error::other);
        let binary = binary.map_err(ApplyError::io("reading KrakenD's version"))?;
        let mut known = self
            .installed_version
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if *known != binary.version {
            tracing::info!(target: "gateway", "{} has changed from KrakenD {known} to {}", self.program.display(), binary.version);
            known.clone_from(&binary.version);
        }
        Ok(binary)
    }

    pub(crate) fn installed_version(&self) -> String {
        self.installed_version
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// A KrakenD that serves `source`, healthy.
    pub(crate) async fn launch(
        &self,
        source: &[u8],
        document: &Document,
    ) -> Result<Arc<Live>, ApplyError> {
        self.run(Some(source), document, LastLines::default).await
    }

    /// Starts a KrakenD that serves nobody, to see that it does start and to hear about its plugins.
    pub(crate) async fn try_out(&self, document: &Document) -> Result<(), ApplyError> {
        let document = document.for_trial();
        let live = self.run(None, &document, LastLines::of_trial).await?;
        live.process.kill().await;
        live.process.silence().await;
        Ok(plugins::judge(
            &document,
            &live.process.last_lines.to_vec(),
        )?)
    }

    /// Starts a KrakenD that answers these requests alone.
    pub(crate) async fn try_specs(
        &self,
        document: &Document,
        specs: &[(String, TestSpec)],
    ) -> Result<(), ApplyError> {
        let live = self
            .run(None, &document.for_trial(), LastLines::of_trial)
            .await?;
        let held = specs::hold(specs, ([127, 0, 0, 1], live.port).into()).await;
        live.process.kill().await;
        Ok(held?)
    }

    async fn run(
        &self,
        source: Option<&[u8]>,
        document: &Document,
        lines: fn() -> LastLines,
    ) -> Result<Arc<Live>, ApplyError> {
        let binary = self.installed().await?;
        let (document, translation) = document.translated_for(&binary.version)?;
        for warning in translation.warnings.iter().filter(|_| source.is_some()) {
            tracing::warn!(target: "gateway", "{warning}");
        }
        let mut attempt = 1;
        loop {
            match self.attempt(&binary, source, &document, lines()).await {
                Ok(live) => return Ok(live),
                Err(Failed::PortTaken(_)) if attempt < PORT_ATTEMPTS => attempt += 1,
                Err(Failed::PortTaken(error) | Failed::Final(error)) => return Err(error),
            }
        }
    }

    async fn attempt(
        &self,
        binary: &Binary,
        source: Option<&[u8]>,
        document: &Document,
        lines: LastLines,
    ) -> Result<Arc<Live>, Failed> {
        let io = |what: &str| {
            let what = what.to_owned();
            |e| Failed::Final(ApplyError::io(what)(e))
        };
        let spare = spare_ports(1 + document.ports());
        let mut ports = spare.map_err(io("finding spare ports for the gateway"))?;
        let port = ports.remove(0);
        let counters = Source::of(&binary.version, document.backends().count());
        let rendered = document.render(counters, &ports);
        let number = self.started.fetch_add(1, Ordering::Relaxed) + 1;
        let file = self.work_dir.join(format!("gateway-{number}.json"));
        let process = GatewayProcess::spawn(
            binary,
            &file,
            &rendered.bytes,
            port,
            lines,
            self.abandon.child_token(),
        )
        .map_err(io("starting the gateway"))?;
        let live = Live::new(LiveParts {
            process,
            file: file.clone(),
            port,
            ports,
            digest: Sha256::digest(&rendered.bytes).into(),
            version: binary.version.clone(),
            rendered: rendered.bytes,
            routes: source.and_then(routes_of),
            rules: document.client_ip_rules(),
            is_secure: document.is_secure(),
            health_path: document.health_path(),
            expects_health_200: document.expects_health_200(),
            listeners: rendered.listeners,
            counters: (rendered.counters).map(|it| Counters::new(it, document.backend_names())),
        });
        match self.wait_until_healthy(&live).await {
            Ok(()) => Ok(Arc::new(live)),
            Err(failed) => {
                live.process.kill().await;
                Err(failed)
            }
        }
    }

    async fn wait_until_healthy(&self, live: &Live) -> Result<(), Failed> {
        let started = Instant::now();
        while started.elapsed() < self.health_timeout {
            if live.process.has_exited() {
                return Err(ended(live).await);
            }
            if live.is_healthy().await && is_ours(live) {
                return match lost_port(live) {
                    Some(failed) => Err(failed),
                    None => Ok(()),
                };
            }
            tokio::time::sleep(PROBE_PAUSE).await;
        }
        let reason = format!(
            "did not answer its health check within {} ms",
            self.health_timeout.as_millis()
        );
        Err(Failed::Final(not_healthy(live, reason)))
    }
}

/// Whether the answers come from our process. Another program may have taken the port first; ours ends then.
fn is_ours(live: &Live) -> bool {
    !live.process.has_exited() && listens(live.process.pid, live.port) != Some(false)
}

/// KrakenD goes on without a listener whose port was taken.
fn lost_port(live: &Live) -> Option<Failed> {
    let taken = |port: &u16| {
        let line = format!(":{port}: {PORT_TAKEN}");
        live.process.last_lines.any_contains(&line)
    };
    let lost = live.ports.iter().any(taken);
    lost.then(|| Failed::PortTaken(not_healthy(live, "lost a port to another program".into())))
}

async fn ended(live: &Live) -> Failed {
    let status = live.process.silence().await;
    let how = status.map_or_else(|| "in an unknown way".to_owned(), |s| s.to_string());
    let error = not_healthy(live, format!("ended before it was healthy ({how})"));
    if live.process.last_lines.any_contains(PORT_TAKEN) {
        Failed::PortTaken(error)
    } else {
        Failed::Final(error)
    }
}

fn not_healthy(live: &Live, reason: String) -> ApplyError {
    ApplyError::NotHealthy {
        reason,
        last_lines: live.process.last_lines.without_trace(),
    }
}

/// The endpoints to count requests by. KrakenD may accept what our own parser
/// does not: such a configuration serves, and is counted without endpoints.
fn routes_of(source: &[u8]) -> Option<RouteTable> {
    let routes = krakend_gateway::parse_routes(source);
    if routes.is_none() {
        tracing::warn!(target: "gateway", "requests cannot be told apart by endpoint; `krakend-node check` says why");
    }
    routes
}

/// So many loopback ports that were free a moment ago.
fn spare_ports(count: usize) -> std::io::Result<Vec<u16>> {
    let held: std::io::Result<Vec<_>> = (0..count)
        .map(|_| TcpListener::bind(("127.0.0.1", 0)))
        .collect();
    let ports = held?.into_iter().map(|it| Ok(it.local_addr()?.port()));
    ports.collect()
}
