//! Tests of a node whose disk hangs. All tasks share one worker thread, so any task that blocked that thread would stall the
//! whole node.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{SocketAddr as UnixAddress, UnixDatagram};
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};

use ed25519_dalek::{Signer, SigningKey};
use krakend_domain::Digest;
use krakend_proto::{LeaseClaims, node as wire};
use krakend_test_tools::block_until;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::runtime::{Builder, Runtime as TokioRuntime};

use super::*;
use crate::disk::hanging::hang;
use crate::runtime::EngineKind;
use crate::settings::{GatewayChoice, PartialSettings};
use crate::store::{LastGoodVersion, NodeEnrollment, test_enrollment};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const DOCUMENT: &[u8] = br#"{"version": 3, "endpoints": []}"#;

/// Fills a data directory with a version to serve and a lease that is persisted every second.
fn prepare_data_dir(directory: &Path) {
    let store = Arc::new(NodeStore::open(directory).expect("opened"));
    let key = SigningKey::from_bytes(&[3; 32]);
    let enrollment = NodeEnrollment {
        lease_verifying_key: key.verifying_key().to_bytes(),
        ..test_enrollment(7)
    };
    let mut identity = store.load_identity().expect("made");
    identity.enrolled = Some(enrollment.clone());
    store.set_identity(&identity).expect("written");
    let claims = LeaseClaims {
        group_id: "g".into(),
        node_id: enrollment.node_id.to_string(),
        level: "enterprise".into(),
        max_nodes: 50,
        features: vec![],
        issued_ms: 1_000,
        duration_ms: 100_000,
        epoch: 1,
    };
    let claims = claims.to_bytes();
    let lease = wire::Lease {
        signature: key.sign(&claims).to_bytes().to_vec().into(),
        claims: claims.into(),
        heard_ms: 0,
    };
    let tracker = LeaseTracker::new(store.clone(), clock::reading);
    let accepted = tracker.accept(&enrollment, &lease, tracker.boot_ms());
    assert!(accepted.expect("accepted"));
    let digest = Digest(Sha256::digest(DOCUMENT).into());
    store.set_document(&digest, DOCUMENT).expect("written");
    let good = LastGoodVersion {
        epoch: 1,
        generation: 1,
        number: 7,
        digest,
        body_sha256: digest,
        rendered: digest,
        engine: None,
    };
    store.set_last_good(&good).expect("written");
    crate::access::tests::save_empty_list(&store.path("access-list"));
}

struct TestNode {
    gateway: SocketAddr,
    api: SocketAddr,
    systemd: UnixDatagram,
    tokio: Option<TokioRuntime>,
}

impl TestNode {
    fn start(directory: &Path) -> Self {
        // Use a unique loopback address, so that the fixed ports do not collide with other tests.
        static STARTED: AtomicU8 = AtomicU8::new(1);
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let ip = [127, STARTED.fetch_add(1, Ordering::Relaxed), high, low];
        let (gateway, api) = (SocketAddr::from((ip, 8080)), SocketAddr::from((ip, 7080)));
        let flags = PartialSettings {
            seed: Some(vec!["127.0.0.1:9".into()]),
            data_dir: Some(directory.into()),
            gateway: Some(GatewayChoice::Embedded),
            gossip_listen: Some(([127, 0, 0, 1], 0).into()),
            listen: Some(gateway),
            api_listen: Some(api),
            sample_period_s: Some(1),
            ..PartialSettings::default()
        };
        let settings = NodeSettings::load(flags, [], None).expect("settings");
        let name = format!("krakend-node-test-{api}");
        let address = UnixAddress::from_abstract_name(&name).expect("an address");
        let systemd = UnixDatagram::bind_addr(&address).expect("bound");
        systemd.set_read_timeout(Some(TEST_TIMEOUT)).expect("set");
        let notifier =
            SystemdNotifier::new(Some(&format!("@{name}")), Some(Duration::from_millis(200)));
        let one_thread = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let tokio = one_thread.expect("a runtime");
        tokio.spawn(run_with_notifier(settings, notifier));
        Self {
            gateway,
            api,
            systemd,
            tokio: Some(tokio),
        }
    }

    /// Blocks until the node sends this notification to systemd.
    fn wait_for_notification(&self, expected: &str) {
        let mut buffer = [0; 1_024];
        while self.systemd.recv(&mut buffer).expect("a word") != expected.len()
            || !buffer.starts_with(expected.as_bytes())
        {}
    }

    /// Discards earlier notifications, and waits for five new watchdog pings.
    fn assert_watchdog_pings(&self) {
        self.systemd.set_nonblocking(true).expect("set");
        while self.systemd.recv(&mut [0; 1_024]).is_ok() {}
        self.systemd.set_nonblocking(false).expect("set");
        (0..5).for_each(|_| self.wait_for_notification("WATCHDOG=1"));
    }

    fn status(&self) -> Value {
        let (code, body) = get(self.api, "/v1/status").expect("an answer");
        assert_eq!(code, 200);
        serde_json::from_str(&body).expect("JSON")
    }

    /// Asserts that the gateway and every route of the node's API respond with 200.
    fn assert_responds(&self) {
        for _ in 0..20 {
            assert_eq!(get(self.gateway, "/__health").expect("traffic").0, 200);
        }
        for path in ["/livez", "/readyz", "/metrics", "/v1/status", "/v1/members"] {
            assert_eq!(get(self.api, path).expect(path).0, 200, "{path}");
        }
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        if let Some(tokio) = self.tokio.take() {
            tokio.shutdown_background();
        }
    }
}

fn get(address: SocketAddr, path: &str) -> std::io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n"
    )?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let code = response
        .split(' ')
        .nth(1)
        .and_then(|code| code.parse().ok());
    let body = response.split_once("\r\n\r\n").map(|(_, body)| body.into());
    let unreadable = || std::io::Error::other(format!("no answer: {response:?}"));
    code.zip(body).ok_or_else(unreadable)
}

#[test]
fn while_the_disk_hangs_requests_health_answers_and_the_watchdog_do_not_wait_for_it() {
    let dir = tempfile::tempdir().expect("a directory");
    prepare_data_dir(dir.path());
    let node = TestNode::start(dir.path());
    node.wait_for_notification("READY=1");
    block_until("licensed", || node.status()["mode"] == "cluster");
    block_until("sampling has begun", || dir.path().join("running").exists());
    let disk = hang(dir.path());
    block_until("a sample and the lease wait for the disk", || {
        let waiting = disk.blocked_files();
        let ends = |end: &str| waiting.iter().any(|it| it.to_string_lossy().ends_with(end));
        ends(".sample") && ends("lease.json")
    });
    node.assert_responds();
    node.assert_watchdog_pings();
    assert_eq!(node.status()["mode"], "cluster");
    let spooled = node.status()["samples_waiting"].as_u64();
    drop(disk);
    block_until("samples are kept again", || {
        node.status()["samples_waiting"].as_u64() > spooled
    });
}

#[test]
fn a_start_on_a_hanging_disk_serves_the_last_version_and_is_licensed_once_it_is_charged() {
    let dir = tempfile::tempdir().expect("a directory");
    prepare_data_dir(dir.path());
    let disk = hang(dir.path());
    let node = TestNode::start(dir.path());
    node.wait_for_notification("READY=1");
    node.assert_responds();
    node.assert_watchdog_pings();
    let status = node.status();
    assert_eq!(status["applied"]["number"], 7);
    assert_eq!(status["mode"], "free", "the start is not charged yet");
    drop(disk);
    block_until("licensed", || node.status()["mode"] == "cluster");
}

#[test]
fn a_start_syncs_the_data_directory_before_it_writes_or_contacts_a_manager() {
    let dir = tempfile::tempdir().expect("a directory");
    prepare_data_dir(dir.path());
    let disk = hang(dir.path());
    let node = TestNode::start(dir.path());
    node.wait_for_notification("READY=1");
    block_until("the start waits", || !disk.blocked_files().is_empty());
    assert_eq!(disk.blocked_files(), [dir.path()]);
}

#[test]
fn a_node_with_a_damaged_access_list_is_not_ready_until_it_has_found_no_manager() {
    let dir = tempfile::tempdir().expect("a directory");
    prepare_data_dir(dir.path());
    std::fs::write(dir.path().join("access-list"), "damaged").expect("written");
    let node = TestNode::start(dir.path());
    node.wait_for_notification("READY=1");
    let health = || get(node.gateway, "/__health").expect("a response").0;
    assert_eq!(health(), 503);
    assert_eq!(get(node.api, "/readyz").expect("a response").0, 503);
    block_until("it is ready", || health() == 200);
}

#[test]
fn samples_include_response_bytes_before_a_manager_is_reached() {
    let dir = tempfile::tempdir().expect("a directory");
    prepare_data_dir(dir.path());
    let node = TestNode::start(dir.path());
    node.wait_for_notification("READY=1");
    let spool = SampleSpool::new(&dir.path().join("statistics"));
    block_until("bytes are in a sample", || {
        get(node.gateway, "/nothing").expect("an answer");
        spool.load().expect("read");
        let batch = spool.next_batch();
        let samples = batch.into_iter().flat_map(|batch| batch.samples);
        let samples = samples.filter_map(|bytes| krakend_proto::decode_sample(&bytes).ok());
        let mut codes = samples.flat_map(|it| it.endpoints).flat_map(|it| it.status);
        codes.any(|(code, _)| code == krakend_domain::EndpointSample::BYTES_SENT)
    });
}

#[tokio::test]
async fn a_node_starts_with_the_stored_engine_unless_its_settings_pin_the_other() {
    use EngineKind::{Embedded, Krakend};
    let dir = tempfile::tempdir().expect("a directory");
    let (data, binary) = (dir.path().join("data"), dir.path().join("krakend"));
    std::fs::write(&binary, "#!/bin/sh\necho 'KrakenD Version: 2.13.8'").expect("written");
    std::fs::set_permissions(&binary, std::fs::Permissions::from_mode(0o700)).expect("set");
    prepare_data_dir(&data);
    let store = NodeStore::open(&data).expect("opened");
    let good = store.last_good().expect("read").expect("a version");
    for (setting, engine, expected) in [
        (GatewayChoice::Auto, None, Krakend),
        (GatewayChoice::Auto, Some(Embedded), Embedded),
        (GatewayChoice::Auto, Some(Krakend), Krakend),
        (GatewayChoice::Krakend, Some(Embedded), Krakend),
        (GatewayChoice::Embedded, Some(Krakend), Embedded),
    ] {
        let stored = store.set_last_good(&LastGoodVersion { engine, ..good });
        stored.expect("written");
        let flags = PartialSettings {
            gateway: Some(setting),
            krakend_bin: Some(binary.clone()),
            listen: Some(([127, 0, 0, 1], 0).into()),
            ..PartialSettings::default()
        };
        let settings = NodeSettings::load(flags, [], None).expect("settings");
        let runtime = start_gateway(&settings, &store, &BundleResolver::default(), None).await;
        let started = runtime.expect("started").kind().engine();
        assert_eq!(started, expected, "{setting:?}, {engine:?}");
    }
}
