//! The servers under test, each configured to do the same work.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{ACCESS_LOG_ROW, GatewayArguments, TLS_ROW};
use crate::process::{MemberProcesses, ProcessSpec, free_ports, loopback};

/// The backend's response body: a page of records, as from a typical API.
fn backend_body() -> String {
    let records: Vec<_> = (0..10)
        .map(|id| json!({"id": id, "name": format!("Record {id}"), "tags": ["one", "two"], "price": 10.5, "stock": {"here": 3, "there": 12}}))
        .collect();
    json!({"page": 1, "records": records, "total": 10}).to_string()
}

/// The HS256 key that both gateways use to validate the benchmark's token, which in practice never expires.
const SIGNING_KEY: &str = "bm90LWEtc2VjcmV0LW9ubHktYS1iZW5jaG1hcmstMDE";

pub struct NginxBackend {
    pub address: SocketAddr,
    token: String,
    _nginx: MemberProcesses,
}

impl NginxBackend {
    pub async fn start(arguments: &GatewayArguments) -> Result<Self> {
        let address = loopback(*free_ports(1)?.first().context("a port")?);
        let dir = arguments.dir.join("nginx");
        std::fs::create_dir_all(dir.join("temp"))?;
        let dir = dir.canonicalize()?;
        let temp_paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|it| format!("{it}_temp_path {}/temp/{it};", dir.display()))
            .join("\n");
        let text = format!(
            "daemon off;\nmaster_process off;\npid {0}/pid;\nerror_log {0}/error.log;\nevents {{ worker_connections 4096; }}\nhttp {{\n{temp_paths}\naccess_log off;\nkeepalive_requests 100000000;\nserver {{ listen {address}; location / {{ default_type application/json; return 200 '{1}'; }} }} }}\n",
            dir.display(),
            backend_body()
        );
        let file = dir.join("nginx.conf");
        std::fs::write(&file, text)?;
        let flags = [
            "-p",
            &dir.display().to_string(),
            "-c",
            &file.display().to_string(),
        ]
        .map(str::to_owned)
        .to_vec();
        let nginx = process_spec("nginx", &arguments.nginx, flags, dir.join("log"));
        let mut nginx = MemberProcesses::new(vec![nginx]);
        nginx.start_all()?;
        let backend = NginxBackend {
            address,
            token: super::bare_proxy::sign_token(SIGNING_KEY)?,
            _nginx: nginx,
        };
        super::load::wait_until_serving(&format!("http://{address}/"), &backend.token).await?;
        Ok(backend)
    }

    pub fn token(&self) -> &str {
        &self.token
    }
}

/// A gateway or proxy that is measured.
pub struct ServerUnderTest {
    pub name: &'static str,
    /// The benchmark cases that the server supports. Empty means all.
    rows: &'static [&'static str],
    program: fn(&GatewayArguments) -> Option<&Path>,
    /// Writes the server's configuration, and returns the command-line arguments that load it.
    configure: fn(&ServerSetup<'_>) -> Result<Vec<String>>,
}

pub struct ServerSetup<'s> {
    arguments: &'s GatewayArguments,
    row: &'s str,
    backend: SocketAddr,
    listen: SocketAddr,
}

const PLAIN_PROXY_ROWS: &[&str] = &["no-op", TLS_ROW, "json"];

/// All servers, in the order in which they are measured.
pub static SERVERS: [ServerUnderTest; 7] = [
    ServerUnderTest {
        name: "ours",
        rows: &[],
        program: |it| Some(&it.node),
        configure: |setup| setup.write_krakend_config(&["run", "--gateway", "embedded"]),
    },
    ServerUnderTest {
        name: "other",
        rows: &[],
        program: |it| it.other_node.as_deref(),
        configure: |setup| setup.write_krakend_config(&["run", "--gateway", "embedded"]),
    },
    ServerUnderTest {
        name: "krakend",
        rows: &[],
        program: |it| it.krakend.as_deref(),
        configure: |setup| setup.write_krakend_config(&["run"]),
    },
    ServerUnderTest {
        name: "metered",
        rows: PLAIN_PROXY_ROWS,
        program: |it| it.krakend.as_deref(),
        configure: |setup| setup.write_krakend_config_with(&["run"], backend_metrics()?),
    },
    ServerUnderTest {
        name: "door",
        rows: PLAIN_PROXY_ROWS,
        program: |it| it.krakend.as_ref().map(|_| it.node.as_path()),
        configure: |setup| {
            let krakend = setup.arguments.krakend.as_ref().context("a KrakenD")?;
            let krakend = krakend.display().to_string();
            setup.write_krakend_config(&["run", "--gateway", "krakend", "--krakend-bin", &krakend])
        },
    },
    ServerUnderTest {
        name: "haproxy",
        rows: PLAIN_PROXY_ROWS,
        program: |it| it.haproxy.as_deref(),
        configure: |setup| setup.write_haproxy_config(),
    },
    ServerUnderTest {
        name: "bare",
        rows: &["no-op", "json", "merge"],
        program: |_| None,
        configure: |setup| {
            let (listen, backend) = (setup.listen.to_string(), setup.backend.to_string());
            Ok(["bare-proxy", "--listen", &listen, "--backend", &backend]
                .map(str::to_owned)
                .to_vec())
        },
    },
];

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

impl ServerUnderTest {
    pub fn is_available(&self, arguments: &GatewayArguments) -> bool {
        self.name == "bare" || (self.program)(arguments).is_some()
    }

    pub fn supports_row(&self, row: &str) -> bool {
        self.rows.is_empty() || self.rows.contains(&row)
    }

    pub fn prepare(
        &self,
        arguments: &GatewayArguments,
        backend: &NginxBackend,
        row: &str,
    ) -> Result<(ProcessSpec, SocketAddr)> {
        let listen = loopback(*free_ports(1)?.first().context("a port")?);
        let setup = ServerSetup {
            arguments,
            row,
            backend: backend.address,
            listen,
        };
        let program = match (self.program)(arguments) {
            Some(program) => program.to_owned(),
            None => std::env::current_exe().context("find this program's own path")?,
        };
        let log = arguments.dir.join(format!("{}.log", self.name));
        let spec = process_spec(self.name, &program, (self.configure)(&setup)?, log);
        Ok((spec, listen))
    }
}

impl ServerSetup<'_> {
    /// Writes the configuration that KrakenD and the embedded gateway share, and returns the command-line arguments.
    fn write_krakend_config(&self, arguments: &[&str]) -> Result<Vec<String>> {
        self.write_krakend_config_with(arguments, json!({}))
    }

    /// Like `write_krakend_config`, with additional service-level `extra_config` namespaces.
    fn write_krakend_config_with(
        &self,
        arguments: &[&str],
        mut service: Value,
    ) -> Result<Vec<String>> {
        let keys = self.arguments.dir.join("keys.json");
        let key =
            json!({"keys": [{"kty": "oct", "kid": "bench", "alg": "HS256", "k": SIGNING_KEY}]});
        std::fs::write(&keys, key.to_string())?;
        let backend = |path: &str, group: &str| json!({"url_pattern": path, "group": group});
        let endpoint = |path: &str, extra: Value| json!({"endpoint": path, "backend": [backend("/", "")], "extra_config": extra});
        service["telemetry/logging"] = json!({"level": "CRITICAL", "stdout": true});
        if self.row == ACCESS_LOG_ROW {
            service["telemetry/logging"]["access_log_format"] = "json".into();
        } else {
            service["router"] = json!({"disable_access_log": true});
        }
        if self.row == "cors" {
            service["security/cors"] =
                json!({"allow_origins": ["http://example.com"], "allow_methods": ["GET"]});
        }
        let mut document = json!({
            "version": 3,
            "host": [format!("http://{}", self.backend)],
            "extra_config": service,
            "endpoints": [
                {"endpoint": "/no-op", "output_encoding": "no-op", "backend": [{"url_pattern": "/", "encoding": "no-op"}]},
                endpoint("/json", json!({})),
                {"endpoint": "/merge", "backend": [backend("/a", "a"), backend("/b", "b"), backend("/c", "c")]},
                endpoint("/cors", json!({})),
                endpoint("/limited", json!({"qos/ratelimit/router": {"max_rate": 1e9, "client_max_rate": 1e9, "strategy": "ip"}})),
                endpoint("/token", json!({"auth/validator": {"alg": "HS256", "jwk_local_path": keys, "disable_jwk_security": true}})),
            ],
        });
        if let Some(pem) = self.certificate()? {
            document["tls"] = json!({"keys": [{"public_key": pem, "private_key": pem}]});
        }
        let file = self.arguments.dir.join("krakend.json");
        std::fs::write(&file, document.to_string())?;
        let mut all: Vec<String> = arguments.iter().map(|it| (*it).to_owned()).collect();
        all.extend(["-c".to_owned(), file.display().to_string()]);
        all.extend(["-p".to_owned(), self.listen.port().to_string()]);
        Ok(all)
    }

    /// Writes a PEM file with a certificate and its key. Returns `None` except in the TLS case.
    fn certificate(&self) -> Result<Option<PathBuf>> {
        if self.row != TLS_ROW {
            return Ok(None);
        }
        let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        let file = self.arguments.dir.join("tls.pem");
        std::fs::write(
            &file,
            generated.cert.pem() + &generated.signing_key.serialize_pem(),
        )?;
        Ok(Some(file))
    }

    fn write_haproxy_config(&self) -> Result<Vec<String>> {
        let tls = self
            .certificate()?
            .map(|it| format!(" ssl crt {}", it.display()));
        let tls = tls.unwrap_or_default();
        let text = format!(
            "global\n  nbthread 2\n  maxconn 4096\ndefaults\n  mode http\n  timeout connect 5s\n  timeout client 30s\n  timeout server 30s\n  http-reuse always\nfrontend in\n  bind {}{tls}\n  default_backend out\nbackend out\n  server one {}\n",
            self.listen, self.backend
        );
        let file = self.arguments.dir.join("haproxy.cfg");
        std::fs::write(&file, text)?;
        Ok(vec!["-db".into(), "-f".into(), file.display().to_string()])
    }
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
