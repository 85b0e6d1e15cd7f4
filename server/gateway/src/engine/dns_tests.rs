//! Tests backends whose name has several addresses, on loopback and with a stubbed resolver.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::Engine;
use crate::check::{CheckStrictness, parse};
use crate::monitoring::statistics::GatewayStatistics;
use crate::upstream::dns::{self, DnsLookupError};

const TEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The pod on this address responds with 503.
const FAILING_POD: u8 = 9;
const HANGING_POD: u8 = 8;
const SECOND_FAILING_POD: u8 = 7;

/// A pod is the last byte of its address, and has that as its response.
struct HeadlessService {
    name: &'static str,
    port: u16,
    /// `None` while DNS is down.
    records: Arc<Mutex<Option<Vec<u8>>>>,
    open_connections: Arc<Mutex<BTreeMap<u8, usize>>>,
    engine: Engine,
}

/// The second failing pod has an IPv6 address, which leads to an IPv4 socket.
fn address(pod: u8) -> IpAddr {
    let address = Ipv4Addr::new(127, 0, 66, pod);
    if pod == SECOND_FAILING_POD {
        return address.to_ipv6_mapped().into();
    }
    address.into()
}

async fn serve_connection(mut stream: TcpStream, pod: u8, host: &str) -> io::Result<()> {
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await?);
        }
        assert!(String::from_utf8_lossy(&head).contains(&format!("Host: {host}\r\n")));
        if pod == HANGING_POD {
            std::future::pending::<()>().await;
        }
        let status = if matches!(pod, FAILING_POD | SECOND_FAILING_POD) {
            503
        } else {
            200
        };
        let response = format!("HTTP/1.1 {status} \r\nContent-Length: 1\r\n\r\n{pod}");
        stream.write_all(response.as_bytes()).await?;
    }
}

impl HeadlessService {
    /// Starts the pods, all on one port, and lists them in DNS.
    async fn start(name: &'static str, pods: &[u8], extra: &Value) -> Self {
        let records = Arc::new(Mutex::new(Some(pods.to_vec())));
        let listed = records.clone();
        dns::stub(name, move || match &*listed.lock() {
            Some(pods) => Ok(pods.iter().copied().map(address).collect()),
            None => Err(DnsLookupError::unavailable(io::ErrorKind::TimedOut.into())),
        });
        let mut service = Self {
            name,
            port: 0,
            records,
            open_connections: Arc::default(),
            engine: Engine::new(GatewayStatistics::new()),
        };
        for pod in pods {
            service.start_pod(*pod).await;
        }
        service.apply(extra);
        service
    }

    async fn start_pod(&mut self, pod: u8) {
        let listener = TcpListener::bind((address(pod).to_canonical(), self.port))
            .await
            .unwrap();
        self.port = listener.local_addr().unwrap().port();
        let host = format!("{}:{}", self.name, self.port);
        let open_connections = self.open_connections.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let host = host.clone();
                let open_connections = open_connections.clone();
                tokio::spawn(async move {
                    *open_connections.lock().entry(pod).or_default() += 1;
                    let _ = serve_connection(stream, pod, &host).await;
                    *open_connections.lock().entry(pod).or_default() -= 1;
                });
            }
        });
    }

    fn apply(&self, extra: &Value) {
        let document = json!({
            "version": 3,
            "timeout": "30s",
            "dns_cache_ttl": "1s",
            "extra_config": extra,
            "host": [format!("http://{}:{}", self.name, self.port)],
            "endpoints": [{"endpoint": "/", "output_encoding": "no-op", "backend": [{"url_pattern": "/"}]}],
        });
        self.apply_document(&document);
    }

    fn apply_document(&self, document: &Value) {
        let (config, _) = parse(document.to_string().as_bytes(), CheckStrictness::Strict).unwrap();
        self.engine.apply(Arc::new(config)).unwrap();
    }

    /// Sends requests that must all succeed, and counts those of each pod.
    async fn shares(&self, requests: usize) -> Vec<(u8, usize)> {
        let mut shares = BTreeMap::new();
        for _ in 0..requests {
            let (head, ()) = Request::new(()).into_parts();
            let response = self
                .engine
                .handle_without_body(head, (address(0), 1).into())
                .await;
            assert_eq!(response.status(), 200);
            let body = response.into_body().collect().await.unwrap().to_bytes();
            *shares.entry(body[0] - b'0').or_default() += 1;
        }
        shares.into_iter().collect()
    }

    async fn wait_for_equal_shares(&self, pods: &[u8]) {
        let expected: Vec<_> = pods.iter().map(|pod| (*pod, 4)).collect();
        let waiting = async {
            while self.shares(4 * pods.len()).await != expected {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(TEST_TIMEOUT, waiting).await.expect("equal shares");
    }
}

#[tokio::test]
async fn requests_follow_the_records_and_outlive_an_outage_and_a_new_version() {
    let mut service = HeadlessService::start("moving.test", &[1, 2, 3], &json!({})).await;
    // The first request resolves the name.
    service.shares(1).await;
    assert_eq!(service.shares(60).await, [(1, 20), (2, 20), (3, 20)]);

    service.start_pod(4).await;
    *service.records.lock() = Some(vec![3, 4]);
    service.wait_for_equal_shares(&[3, 4]).await;
    let is_retired = |pod| service.open_connections.lock()[&pod] == 0;
    krakend_test_tools::wait_until("the old connections close", || {
        is_retired(1) && is_retired(2)
    })
    .await;

    *service.records.lock() = None;
    service.apply(&json!({"krakend-node/failover": {}}));
    let destination = dns::destination(&"http://moving.test".parse().unwrap()).unwrap();
    let failed_lookup = destination
        .addresses
        .refresh_if_due(Duration::ZERO)
        .unwrap();
    failed_lookup.wait_briefly().await;
    assert_eq!(service.shares(20).await, [(3, 10), (4, 10)]);
    let backends = service.engine.statistics().snapshot().backends;
    let hosts: Vec<_> = backends
        .iter()
        .map(|backend| backend.host.clone())
        .collect();
    assert_eq!(hosts, [format!("http://moving.test:{}", service.port)]);
}

#[tokio::test]
async fn an_address_that_refuses_connections_fails_no_request_and_returns() {
    let mut service = HeadlessService::start("starting.test", &[1, 2], &json!({})).await;
    *service.records.lock() = Some(vec![3, 1, 2]);
    service.wait_for_equal_shares(&[1, 2]).await;
    service.start_pod(3).await;
    service.wait_for_equal_shares(&[1, 2, 3]).await;
}

#[tokio::test]
async fn failover_ejects_one_address_of_a_name() {
    let failover = json!({"krakend-node/failover": {"ejection_time": "1h"}});
    let service = HeadlessService::start("failing.test", &[1, 2, FAILING_POD], &failover).await;
    service.shares(12).await;
    let ejected = service.engine.ejected_hosts();
    let hosts: Vec<_> = ejected.iter().map(|host| host.host.clone()).collect();
    assert_eq!(
        hosts,
        [format!("http://failing.test:{} (127.0.66.9)", service.port)]
    );
    assert_eq!(service.shares(20).await, [(1, 10), (2, 10)]);
}

#[tokio::test]
async fn failover_uses_the_other_family_if_the_first_one_fails() {
    let failover = json!({"krakend-node/failover": {}});
    let service = HeadlessService::start("dual.test", &[SECOND_FAILING_POD, 1], &failover).await;
    assert_eq!(service.shares(20).await, [(1, 20)]);
}

#[tokio::test]
async fn forward_authentication_asks_other_addresses_if_some_fail_or_hang() {
    let backend = HeadlessService::start("backend.test", &[1], &json!({})).await;
    for (name, pods) in [
        (
            "failing-auth.test",
            &[SECOND_FAILING_POD, FAILING_POD, 1][..],
        ),
        ("hanging-auth.test", &[1, HANGING_POD]),
    ] {
        let service = HeadlessService::start(name, pods, &json!({})).await;
        let options = json!({"url": format!("http://{name}:{}", service.port), "timeout": "6s"});
        backend.apply_document(&json!({
            "version": 3,
            "host": [format!("http://backend.test:{}", backend.port)],
            "endpoints": [{
                "endpoint": "/", "output_encoding": "no-op", "backend": [{"url_pattern": "/"}],
                "extra_config": {"krakend-node/forward-auth": options},
            }],
        }));
        assert_eq!(backend.shares(4).await, [(1, 4)]);
    }
}

#[tokio::test]
async fn a_failed_tls_handshake_tries_the_next_address() {
    let mut listeners = Vec::new();
    let mut port = 0;
    for pod in [1, 2] {
        let listener = TcpListener::bind((address(pod), port)).await.unwrap();
        port = listener.local_addr().unwrap().port();
        listeners.push(listener);
    }
    let service = HeadlessService::start("tls.test", &[3], &json!({})).await;
    *service.records.lock() = Some(vec![1, 2]);
    service.apply_document(&json!({
        "version": 3,
        "endpoints": [{"endpoint": "/", "backend": [{"host": [format!("https://tls.test:{port}")], "url_pattern": "/"}]}],
    }));
    let (head, ()) = Request::new(()).into_parts();
    let request = service
        .engine
        .handle_without_body(head, (address(0), 1).into());
    let closing = listeners
        .iter()
        .map(async |listener| drop(listener.accept().await));
    let both = async { tokio::join!(request, futures::future::join_all(closing)) };
    timeout(TEST_TIMEOUT, both)
        .await
        .expect("one request reaches both");
}
