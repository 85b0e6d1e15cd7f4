//! The servers under test, each configured to do the same work.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::GatewayArguments;
use super::fixtures::Fixtures;
use super::rows::{Row, Transport};
use crate::process::{ProcessSpec, free_ports, loopback};

/// A gateway or proxy that is measured.
pub struct ServerUnderTest {
    pub name: &'static str,
    /// Whether the server is a gateway, and so can do the work of every row.
    is_gateway: bool,
    pub is_available: fn(&GatewayArguments) -> bool,
    /// Writes the server's configuration, and returns its processes. The first is the one whose use of CPU and memory counts.
    pub processes: fn(&ServerSetup<'_>) -> Result<Vec<ProcessSpec>>,
}

#[derive(Clone, Copy)]
pub struct ServerSetup<'s> {
    pub arguments: &'s GatewayArguments,
    pub fixtures: &'s Fixtures,
    pub row: &'s Row,
    pub listen: SocketAddr,
    pub transport: Transport,
}

const EMBEDDED: &[&str] = &["--gateway", "embedded"];

/// All servers, in the order in which they are measured.
pub static SERVERS: [ServerUnderTest; 8] = [
    ServerUnderTest {
        name: "ours",
        is_gateway: true,
        is_available: |_| true,
        processes: |setup| {
            Ok(vec![setup.gateway(
                &setup.arguments.node,
                EMBEDDED,
                json!({}),
            )?])
        },
    },
    ServerUnderTest {
        name: "other",
        is_gateway: true,
        is_available: |arguments| arguments.other_node.is_some(),
        processes: |setup| {
            let node = setup
                .arguments
                .other_node
                .as_ref()
                .context("another node")?;
            Ok(vec![setup.gateway(node, EMBEDDED, json!({}))?])
        },
    },
    ServerUnderTest {
        name: "krakend",
        is_gateway: true,
        is_available: |arguments| arguments.krakend.is_some(),
        processes: |setup| Ok(vec![setup.gateway(setup.krakend()?, &[], json!({}))?]),
    },
    ServerUnderTest {
        name: "metered",
        is_gateway: false,
        is_available: |arguments| arguments.krakend.is_some(),
        processes: |setup| {
            Ok(vec![setup.gateway(
                setup.krakend()?,
                &[],
                backend_metrics()?,
            )?])
        },
    },
    ServerUnderTest {
        name: "door",
        is_gateway: false,
        is_available: |arguments| arguments.krakend.is_some(),
        processes: |setup| {
            let krakend = setup.krakend()?.display().to_string();
            let flags = ["--gateway", "krakend", "--krakend-bin", &krakend];
            Ok(vec![setup.gateway(
                &setup.arguments.node,
                &flags,
                json!({}),
            )?])
        },
    },
    ServerUnderTest {
        name: "ha-door",
        is_gateway: false,
        is_available: |arguments| arguments.krakend.is_some() && arguments.haproxy.is_some(),
        processes: |setup| {
            let behind = ServerSetup {
                listen: free_address()?,
                transport: Transport::Plain,
                ..*setup
            };
            let krakend = behind.gateway(setup.krakend()?, &[], json!({}))?;
            Ok(vec![setup.haproxy(behind.listen, "")?, krakend])
        },
    },
    ServerUnderTest {
        name: "haproxy",
        is_gateway: false,
        is_available: |arguments| arguments.haproxy.is_some(),
        processes: |setup| {
            let mut rules = format!("  http-request set-path {}\n", setup.row.backend_path());
            if setup.row.has_rs256_tokens() {
                let key = setup.fixtures.rsa.public_key_file.display();
                rules += &format!(
                    "  http-request deny deny_status 401 unless {{ http_auth_bearer,jwt_verify(RS256,\"{key}\") -m int 1 }}\n"
                );
            }
            Ok(vec![setup.haproxy(setup.row.backend, &rules)?])
        },
    },
    ServerUnderTest {
        name: "bare",
        is_gateway: false,
        is_available: |_| true,
        processes: |setup| {
            let listen = setup.listen.to_string();
            let backend = setup.row.backend.to_string();
            let flags = ["bare-proxy", "--listen", &listen, "--backend", &backend];
            Ok(vec![setup.process(&std::env::current_exe()?, &flags)])
        },
    },
];

impl ServerUnderTest {
    pub fn supports(&self, row: &Row) -> bool {
        self.is_gateway || row.peers.contains(&self.name)
    }
}

pub fn free_address() -> Result<SocketAddr> {
    Ok(loopback(*free_ports(1)?.first().context("a port")?))
}

impl ServerSetup<'_> {
    fn krakend(&self) -> Result<&Path> {
        self.arguments.krakend.as_deref().context("a KrakenD")
    }

    fn process(&self, program: &Path, flags: &[&str]) -> ProcessSpec {
        let name = program.file_name().unwrap_or_default().to_string_lossy();
        let log = self.fixtures.dir.join(format!("{name}.log"));
        // The access log of earlier rounds would fill the disk.
        let _ = std::fs::remove_file(&log);
        process_spec(
            &name,
            program,
            flags.iter().map(|flag| (*flag).to_owned()).collect(),
            log,
        )
    }

    /// KrakenD or a node, with the row's configuration and further namespaces of the service.
    fn gateway(&self, program: &Path, flags: &[&str], mut service: Value) -> Result<ProcessSpec> {
        service["telemetry/logging"] = json!({"level": "CRITICAL", "stdout": true});
        service["router"] = json!({"disable_access_log": true});
        for (name, options) in self.row.service.as_object().into_iter().flatten() {
            service[name] = options.clone();
        }
        let mut document = json!({
            "version": 4,
            "listen_ip": self.listen.ip(),
            "port": self.listen.port(),
            "timeout": "20s",
            "host": [format!("http://{}", self.row.backend)],
            "extra_config": service,
            "endpoints": self.row.endpoints,
        });
        if let Some(pem) = self.certificate()? {
            document["tls"] = json!({"keys": [{"public_key": pem, "private_key": pem}]});
        }
        let file = self.fixtures.dir.join("krakend.json");
        std::fs::write(&file, document.to_string())?;
        Ok(self.process(
            program,
            &[&["run", "-c", &file.display().to_string()], flags].concat(),
        ))
    }

    /// A PEM file with a certificate and its key. `None` without TLS.
    fn certificate(&self) -> Result<Option<PathBuf>> {
        match self.transport {
            Transport::Plain => Ok(None),
            Transport::NewTls => Ok(Some(self.fixtures.rsa.tls_file.clone())),
            Transport::Tls => {
                let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
                let file = self.fixtures.dir.join("tls.pem");
                std::fs::write(
                    &file,
                    generated.cert.pem() + &generated.signing_key.serialize_pem(),
                )?;
                Ok(Some(file))
            }
        }
    }

    fn haproxy(&self, backend: SocketAddr, rules: &str) -> Result<ProcessSpec> {
        let tls = self
            .certificate()?
            .map(|file| format!(" ssl crt {}", file.display()));
        let tls = tls.unwrap_or_default();
        let listen = self.listen;
        let text = format!(
            "global
  maxconn 6000
defaults
  mode http
  timeout connect 9s
  timeout client 30s
  timeout server 30s
  http-reuse always
listen proxy
  bind {listen}{tls}
  option forwardfor
{rules}  server one {backend}
"
        );
        let file = self.fixtures.dir.join("haproxy.cfg");
        std::fs::write(&file, text)?;
        let program = self.arguments.haproxy.as_ref().context("an HAProxy")?;
        Ok(self.process(program, &["-db", "-f", &file.display().to_string()]))
    }
}

/// The metrics that a node enables in its KrakenD. Measuring them alone separates their cost from the front proxy's.
fn backend_metrics() -> Result<Value> {
    let port = *free_ports(1)?.first().context("a port")?;
    let off = json!({"disable_metrics": true, "disable_traces": true, "disable_propagation": true});
    let backend = json!({"metrics": {"disable_stage": false}, "traces": {"disable_stage": true}});
    Ok(json!({"telemetry/opentelemetry": {
        "trace_sample_rate": 0,
        "layers": {"global": off, "proxy": off, "backend": backend},
        "exporters": {"prometheus": [{"name": "bench", "listen_ip": "127.0.0.1", "port": port}]},
    }}))
}

/// Returns the `LD_LIBRARY_PATH` assignment with which a binary from an unpacked package finds its libraries.
pub fn library_path(program: &Path) -> String {
    let usr = program.parent().and_then(Path::parent);
    let library_path = usr.unwrap_or(program).join("lib/x86_64-linux-gnu");
    format!("LD_LIBRARY_PATH={}", library_path.display())
}

pub fn process_spec(
    name: &str,
    program: &Path,
    arguments: Vec<String>,
    log: PathBuf,
) -> ProcessSpec {
    let env_arguments = [library_path(program), program.display().to_string()];
    ProcessSpec {
        name: name.to_owned(),
        // `env` replaces itself with the server, so the CPU and memory measurements are the server's.
        program: "/usr/bin/env".into(),
        arguments: env_arguments.into_iter().chain(arguments).collect(),
        log,
    }
}
