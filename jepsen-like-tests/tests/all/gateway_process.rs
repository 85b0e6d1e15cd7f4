//! Settings of the embedded gateway that hold for its whole process, and so need a process of their own.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http_body_util::Empty;
use hyper::Request;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports::{loopback, reserve_many};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(60);

struct GatewayProcess {
    port: u16,
    process: ChildProcess,
    _dir: tempfile::TempDir,
}

impl GatewayProcess {
    async fn start(mut document: Value, environment: &[(&str, &str)]) -> Result<Self> {
        let (dir, port) = (tempfile::tempdir()?, reserve_many(1)?[0]);
        let file = dir.path().join("krakend.json");
        (document["version"], document["port"]) = (json!(3), json!(port));
        document["listen_ip"] = json!("127.0.0.1");
        std::fs::write(&file, document.to_string())?;
        let process = ChildProcess::start_with_env(
            "gateway",
            &sibling_bin_dir()?.join("krakend-node"),
            &["run", "-c", &file.display().to_string()],
            environment,
            &dir.path().join("log"),
        )?;
        until("the gateway serves", TIMEOUT, || async {
            let response = HttpRequest::get("/__health")
                .send(loopback(port), TIMEOUT)
                .await?;
            Ok(match response.status.as_u16() {
                200 => PollResult::Ready(()),
                other => PollResult::Pending(other.to_string()),
            })
        })
        .await?;
        Ok(Self {
            port,
            process,
            _dir: dir,
        })
    }
}

#[tokio::test]
async fn the_environment_turns_on_the_compression_of_telemetry() -> Result<()> {
    let collector = TcpListener::bind(loopback(0)).await?;
    let port = collector.local_addr()?.port();
    let exporter = json!({"name": "c", "host": "127.0.0.1", "port": port, "use_http": true});
    let telemetry = json!({"metric_reporting_period": 1, "exporters": {"otlp": [exporter]}});
    let document = json!({"extra_config": {"telemetry/opentelemetry": telemetry}});
    let gateway =
        GatewayProcess::start(document, &[("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip")]).await?;
    HttpRequest::get("/a")
        .send(loopback(gateway.port), TIMEOUT)
        .await?;

    let mut export = BufReader::new(timeout(TIMEOUT, collector.accept()).await??.0);
    let mut head = String::new();
    while export.read_line(&mut head).await? > 2 {}
    let head = head.to_ascii_lowercase();
    ensure!(head.contains("content-encoding: gzip\r\n"), "{head}");
    ensure!(export.read_u16().await? == 0x1f8b, "the body is not gzip");
    Ok(())
}

#[tokio::test]
async fn large_http2_heads_beyond_the_buffer_budget_get_503_and_the_connection_goes_on()
-> Result<()> {
    let silent_backend = TcpListener::bind(loopback(0)).await?;
    let host = format!("http://{}", silent_backend.local_addr()?);
    let endpoint = json!({"endpoint": "/a", "backend": [{"host": [host], "url_pattern": "/"}]});
    let document = json!({"use_h2c": true, "timeout": "1h", "endpoints": [endpoint]});
    let budget = [("KRAKEND_NODE_MAX_BUFFER_BYTES", "2000000")];
    let gateway = GatewayProcess::start(document, &budget).await?;
    let stream = TokioIo::new(TcpStream::connect(loopback(gateway.port)).await?);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
    tokio::spawn(connection);

    let mut responses = JoinSet::new();
    for _ in 0..50 {
        let request = Request::get("http://x/a").header("x-large", "a".repeat(60_000));
        responses.spawn(sender.send_request(request.body(Empty::<Bytes>::new())?));
    }
    let first = timeout(TIMEOUT, responses.join_next()).await?;
    ensure!(first.context("a request")???.status() == 503);
    let health = Request::get("http://x/__health").body(Empty::new())?;
    ensure!(sender.send_request(health).await?.status() == 200);
    Ok(())
}

#[tokio::test]
async fn idle_backend_connections_make_room_when_open_files_run_out() -> Result<()> {
    const CONNECTIONS: usize = 40;
    let backend = TcpListener::bind(loopback(0)).await?;
    let host = format!("http://{}", backend.local_addr()?);
    let backends = vec![json!({"host": [host], "url_pattern": "/"}); CONNECTIONS];
    let endpoint = json!({"endpoint": "/a", "backend": backends});
    let document =
        json!({"timeout": "1h", "max_idle_connections_per_host": 100_000, "endpoints": [endpoint]});
    let gateway = GatewayProcess::start(document, &[]).await?;
    let mut client = TcpStream::connect(loopback(gateway.port)).await?;
    client
        .write_all(b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n")
        .await?;
    let mut upstreams = Vec::new();
    for _ in 0..CONNECTIONS {
        let (mut upstream, _) = timeout(TIMEOUT, backend.accept()).await??;
        upstream.read_u8().await?;
        upstreams.push(upstream);
    }
    for upstream in &mut upstreams {
        upstream
            .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
            .await?;
    }
    timeout(TIMEOUT, client.read_u8()).await??;

    let pid = gateway.process.pid();
    let open_files = std::fs::read_dir(format!("/proc/{pid}/fd"))?.count();
    let limit = Some((open_files - CONNECTIONS / 2) as u64);
    prlimit(
        Pid::from_raw(pid),
        Resource::Nofile,
        Rlimit {
            current: limit,
            maximum: limit,
        },
    )?;
    let health = HttpRequest::get("/__health");
    ensure!(health.send(loopback(gateway.port), TIMEOUT).await?.status == 200);
    Ok(())
}

#[tokio::test]
async fn a_lack_of_open_files_ejects_no_host() -> Result<()> {
    let backends = [
        TcpListener::bind(loopback(0)).await?,
        TcpListener::bind(loopback(0)).await?,
    ];
    let hosts =
        [backends[0].local_addr()?, backends[1].local_addr()?].map(|it| format!("http://{it}"));
    let backend =
        json!({"host": hosts, "url_pattern": "/", "extra_config": {"krakend-node/failover": {}}});
    let gateway = GatewayProcess::start(
        json!({"endpoints": [{"endpoint": "/a", "backend": [backend]}]}),
        &[],
    )
    .await?;
    let stream = TokioIo::new(TcpStream::connect(loopback(gateway.port)).await?);
    let (mut sender, connection) = http1::handshake(stream).await?;
    tokio::spawn(connection);
    let mut get = async |path: &str| {
        sender.ready().await?;
        let request = Request::get(path)
            .header("host", "x")
            .body(Empty::<Bytes>::new())?;
        anyhow::Ok(sender.send_request(request).await?.status())
    };
    ensure!(get("/__health").await? == 200);
    let none = Rlimit {
        current: Some(3),
        maximum: Some(3),
    };
    prlimit(Pid::from_raw(gateway.process.pid()), Resource::Nofile, none)?;
    for _ in 0..20 {
        ensure!(get("/a").await? == 500);
    }
    // The log is ordered, so an ejection would precede this line.
    get("/last").await?;
    let log = until("the last request is logged", TIMEOUT, || async {
        let log = std::fs::read_to_string(gateway.process.log())?;
        Ok(if log.contains("/last") {
            PollResult::Ready(log)
        } else {
            PollResult::Pending(log)
        })
    });
    let log = log.await?;
    ensure!(
        log.contains("Too many open files") && !log.contains("ejected"),
        "{log}"
    );
    Ok(())
}
