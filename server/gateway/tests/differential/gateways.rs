//! The two gateways under comparison: a real KrakenD, and the engine in this process.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use krakend_gateway::{CheckStrictness, ConfigReport, Engine, GatewayStatistics, Server, parse};
pub use krakend_test_tools::{find_krakend, find_krakend_3};

/// The placeholder for the backend's address in configuration documents.
pub const BACKEND: &str = "http://backend.test";

fn with_backend_address(document: &str, backend: SocketAddr) -> String {
    document.replace(BACKEND, &format!("http://{backend}"))
}

/// The engine, serving a configuration in this process.
pub struct EmbeddedGateway {
    server: Server,
    _engine: Engine,
}

impl EmbeddedGateway {
    pub fn start(document: &str, backend: SocketAddr) -> Result<EmbeddedGateway, String> {
        let document = with_backend_address(document, backend);
        let parsed = parse(document.as_bytes(), CheckStrictness::Strict);
        let (config, _) = parsed.map_err(|report: ConfigReport| report.to_string())?;
        let engine = Engine::new(GatewayStatistics::new());
        engine
            .apply(Arc::new(config))
            .map_err(|error| error.to_string())?;
        let server = Server::bind("127.0.0.1:0".parse().unwrap(), engine.clone()).unwrap();
        Ok(EmbeddedGateway {
            server,
            _engine: engine,
        })
    }

    pub fn address(&self) -> SocketAddr {
        self.server.local_addr()
    }
}

/// A running KrakenD. Dropping it kills the process and removes its directory.
pub struct KrakendProcess {
    pub address: SocketAddr,
    process: Child,
    _directory: tempfile::TempDir,
}

impl KrakendProcess {
    /// Starts KrakenD with the document. If it does not begin to listen, the error holds the last lines of its log.
    pub async fn start(
        binary: &Path,
        document: &str,
        backend: SocketAddr,
    ) -> Result<KrakendProcess, String> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("krakend.json");
        std::fs::write(&file, with_backend_address(document, backend)).unwrap();
        let log = directory.path().join("log");
        let output = || Stdio::from(std::fs::File::options().append(true).open(&log).unwrap());
        std::fs::write(&log, "").unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], crate::port::free()));
        let mut process = Command::new(binary)
            .args(["run", "-p", &address.port().to_string(), "-c"])
            .arg(&file)
            .current_dir(directory.path())
            .env("USAGE_DISABLE", "1")
            .env("GIN_MODE", "release")
            .stdout(output())
            .stderr(output())
            .spawn()
            .unwrap();
        let deadline = Instant::now() + Duration::from_secs(20);
        while std::net::TcpStream::connect(address).is_err() {
            let has_exited = process.try_wait().unwrap().is_some();
            if has_exited || Instant::now() > deadline {
                let _ = process.kill();
                let _ = process.wait();
                let log_text = std::fs::read_to_string(&log).unwrap_or_default();
                let last_lines = log_text.lines().rev().take(3).collect::<Vec<_>>();
                return Err(last_lines.join(" / "));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(KrakendProcess {
            address,
            process,
            _directory: directory,
        })
    }
}

impl Drop for KrakendProcess {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
