//! Health checks while the cores are saturated. The cores are process-wide, so this test has a process of its own.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Barrier;
use std::time::Duration;

use krakend_gateway::{
    CheckStrictness, Engine, GatewayStatistics, Server, parse, run_on_every_core, set_thread_count,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A probe that connects before the core counts as saturated waits for it, so the test tries another.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_PROBES: usize = 100;

static CORE_BARRIER: Barrier = Barrier::new(2);

async fn probe(address: SocketAddr) -> [u8; 12] {
    let mut client = TcpStream::connect(address).await.unwrap();
    let request = b"GET /__health HTTP/1.1\r\nHost: x\r\n\r\n";
    client.write_all(request).await.unwrap();
    let mut status_line = [0; 12];
    client.read_exact(&mut status_line).await.unwrap();
    status_line
}

#[tokio::test]
async fn a_probe_is_served_while_the_only_core_is_busy() {
    set_thread_count(NonZeroUsize::MIN);
    let engine = Engine::new(GatewayStatistics::new());
    let (config, _) = parse(br#"{"version": 3}"#, CheckStrictness::Strict).unwrap();
    engine.apply(config.into()).unwrap();
    let server = Server::bind(([127, 0, 0, 1], 0).into(), engine).unwrap();
    probe(server.local_addr()).await;

    run_on_every_core(|| {
        CORE_BARRIER.wait();
        CORE_BARRIER.wait();
    });
    CORE_BARRIER.wait();
    let mut status_line = None;
    for _ in 0..MAX_PROBES {
        status_line = timeout(PROBE_TIMEOUT, probe(server.local_addr()))
            .await
            .ok();
        if status_line.is_some() {
            break;
        }
    }
    CORE_BARRIER.wait();
    assert_eq!(status_line.as_ref(), Some(b"HTTP/1.1 200"));
}
