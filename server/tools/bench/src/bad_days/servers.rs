//! Starts a gateway or HAProxy in front of a bad backend and a healthy one.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Serialize;
use serde_json::json;

use super::BadDaysArguments;
use super::replica::{BUSY_PATH, HEALTH_PATH};
use crate::gateway::{free_address, process_spec, wait_for_response};
use crate::process::MemberProcesses;

pub const BAD_PATH: &str = "/bad";
pub const GOOD_PATH: &str = "/good";
/// Every server gets this many open files, so that a few hundred requests exhaust them.
const OPEN_FILES: usize = 1_024;
const HAPROXY_CONNECTIONS: usize = 450;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Server {
    Ours,
    Other,
    Krakend,
    /// KrakenD behind a node.
    Door,
    Haproxy,
}

pub struct Backends {
    pub bad: Vec<SocketAddr>,
    pub good: SocketAddr,
    pub timeout: Duration,
    /// The limit on the calls to each replica, for the servers that have one.
    pub max_calls: Option<usize>,
    pub has_breaker: bool,
    /// The limit on buffers, for the servers that have one.
    pub max_buffer_bytes: Option<usize>,
}

pub struct RunningServer {
    pub address: SocketAddr,
    pub processes: MemberProcesses,
}

impl Server {
    pub const ALL: [Self; 5] = [
        Self::Ours,
        Self::Other,
        Self::Krakend,
        Self::Door,
        Self::Haproxy,
    ];

    pub fn program(self, arguments: &BadDaysArguments) -> Option<&Path> {
        match self {
            Self::Ours => Some(&arguments.node),
            Self::Other => arguments.other_node.as_deref(),
            Self::Krakend => arguments.krakend.as_deref(),
            Self::Door => arguments.krakend.as_ref().and(Some(&arguments.node)),
            Self::Haproxy => arguments.haproxy.as_deref(),
        }
    }

    pub async fn start(
        self,
        arguments: &BadDaysArguments,
        backends: &Backends,
    ) -> Result<RunningServer> {
        let address = free_address()?;
        let file = arguments.dir.join(format!("{}.json", address.port()));
        let name = file.display().to_string();
        let mut flags = if self == Self::Haproxy {
            std::fs::write(&file, haproxy_config(address, backends))?;
            vec!["-db".into(), "-f".into(), name]
        } else {
            std::fs::write(&file, self.document(address, backends))?;
            vec!["run".into(), "-c".into(), name]
        };
        if let (Self::Door, Some(krakend)) = (self, &arguments.krakend) {
            flags.extend([
                "--gateway=krakend".into(),
                format!("--krakend-bin={}", krakend.display()),
            ]);
        }
        if let (Self::Ours | Self::Other, Some(bytes)) = (self, backends.max_buffer_bytes) {
            flags.push(format!("--max-buffer-bytes={bytes}"));
        }
        let program = self.program(arguments).context("the server's program")?;
        let mut spec = process_spec(
            &format!("{self:?}"),
            program,
            flags,
            file.with_extension("log"),
        );
        let limited = [
            format!("--nofile={OPEN_FILES}"),
            spec.program.display().to_string(),
        ];
        spec.arguments.splice(0..0, limited);
        spec.program = "prlimit".into();
        let mut processes = MemberProcesses::new(vec![spec]);
        processes.start_all()?;
        wait_for_response(address, &super::load::request("GET", GOOD_PATH), 200, "ok").await?;
        Ok(RunningServer { address, processes })
    }

    /// A document without any option for bad days, apart from the limit.
    fn document(self, address: SocketAddr, backends: &Backends) -> String {
        let url = |host: &SocketAddr| format!("http://{host}");
        let mut bad =
            json!({"url_pattern": "/", "host": Vec::from_iter(backends.bad.iter().map(url))});
        if let (Self::Ours, Some(max_calls)) = (self, backends.max_calls) {
            bad["extra_config"] = json!({"krakend-node/concurrency": {"max_calls": max_calls}});
        }
        if backends.has_breaker {
            let breaker = json!({"max_errors": 1, "interval": 60, "timeout": 1});
            bad["extra_config"] = json!({"qos/circuit-breaker": breaker});
        }
        let busy = json!({"url_pattern": BUSY_PATH, "host": bad["host"]});
        let document = json!({
            "version": 4,
            "listen_ip": address.ip(),
            "port": address.port(),
            "timeout": format!("{}s", backends.timeout.as_secs()),
            "extra_config": {"router": {"disable_access_log": true}},
            "endpoints": [
                {"endpoint": BAD_PATH, "backend": [bad]},
                {"endpoint": BAD_PATH, "method": "POST", "backend": [bad]},
                {"endpoint": BUSY_PATH, "backend": [busy]},
                {"endpoint": GOOD_PATH, "backend": [{"url_pattern": "/", "host": [url(&backends.good)]}]},
            ],
        });
        document.to_string()
    }
}

/// HAProxy as an expert would set it up: least connections, checks, retries, and a cap on one backend's connections.
fn haproxy_config(address: SocketAddr, backends: &Backends) -> String {
    let limit = backends
        .max_calls
        .map(|calls| format!(" maxconn {calls}"))
        .unwrap_or_default();
    // A lone server that is marked down would spare HAProxy the situation that is measured.
    let checks = match backends.bad.len() {
        1 => "",
        _ => {
            " check inter 1s fall 2 rise 2 observe layer7 error-limit 3 on-error mark-down slowstart 2s"
        }
    };
    let replicas = backends.bad.iter().enumerate();
    let replicas = String::from_iter(
        replicas.map(|(index, host)| format!("  server s{index} {host}{checks}{limit}\n")),
    );
    let timeout = backends.timeout.as_secs();
    let share = HAPROXY_CONNECTIONS * 3 / 4;
    let good = backends.good;
    format!(
        "global
  maxconn {HAPROXY_CONNECTIONS}
defaults
  mode http
  timeout client 90s
  timeout connect 500ms
  timeout queue 500ms
  timeout server {timeout}s
  retries 2
  option redispatch 1
  http-reuse safe
frontend in
  bind {address}
  use_backend good if {{ path {GOOD_PATH} }}
  default_backend bad
backend good
  server one {good}
backend bad
  balance leastconn
  option httpchk GET {HEALTH_PATH}
  http-request deny deny_status 503 if {{ be_conn gt {share} }}
{replicas}"
    )
}
