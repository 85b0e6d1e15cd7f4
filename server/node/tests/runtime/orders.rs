//! Tests how the applier handles the orders and prepare requests from a session, and what it acknowledges.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use krakend_node::access::NodeAccess;
use krakend_node::applier::OrderApplier;
use krakend_node::orders::NodeOrder;
use krakend_node::runtime::EngineKind::{self, Embedded, Krakend};
use krakend_node::runtime::EngineSelection;
use krakend_node::statistics::{CrashCounter, SampleSpool, StatisticsSampler};
use krakend_node::store::NodeStore;
use krakend_proto::decode_served_sample;
use krakend_proto::node::node_service_client::NodeServiceClient;
use krakend_proto::node::{Acknowledgement, Desired};
use serde_json::json;
use tonic::transport::Channel;

use crate::manager::MockManager;
use crate::start_auto;
use crate::support::{MockBackend, TestRuntime, client, eventually, find_krakend};

const TEST_TIMEOUT: Duration = Duration::from_secs(40);
const INVALID_DOCUMENT: &[u8] = br#"{"version": 2}"#;

struct TestNode {
    running: TestRuntime,
    store: Arc<NodeStore>,
    applier: Arc<OrderApplier>,
    manager: MockManager,
    client: NodeServiceClient<Channel>,
}

impl TestNode {
    async fn start(running: TestRuntime) -> Self {
        let store = NodeStore::open(&running.directory.path().join("data"));
        let store = Arc::new(store.expect("opened"));
        let access = NodeAccess::open(running.directory.path().join("access-list"), Arc::default());
        let applier = OrderApplier::new(
            store.clone(),
            running.runtime.clone(),
            Default::default(),
            access.into(),
        );
        let applier = Arc::new(applier.expect("read"));
        tokio::spawn({
            let applier = applier.clone();
            async move { applier.run().await }
        });
        let (manager, client) = MockManager::start().await;
        Self {
            running,
            store,
            applier,
            manager,
            client,
        }
    }

    fn order(&self, desired: &Desired) {
        let order = NodeOrder::from_wire(desired).expect("an order");
        self.applier.new_order(order, self.client.clone());
    }

    /// Submits the order, waits until the applier has finished, and returns the acknowledgement.
    async fn acknowledgement(&self, desired: &Desired) -> Acknowledgement {
        let mut acknowledgements = self.applier.acknowledgements();
        self.order(desired);
        let changed = tokio::time::timeout(TEST_TIMEOUT, acknowledgements.changed()).await;
        changed.expect("in time").expect("an answer");
        eventually("the work ends", async || {
            self.applier.stable_generation().is_some()
        })
        .await;
        let acknowledgement = self.applier.last_acknowledgement().expect("an answer");
        assert_eq!(acknowledgement.generation, desired.generation);
        acknowledgement
    }

    async fn assert_applies(&self, desired: &Desired) {
        assert_eq!(self.acknowledgement(desired).await.refusal, "");
    }

    async fn prepare(&self, desired: &Desired) -> Result<Option<String>, String> {
        let prepared = self.applier.prepare(desired, self.client.clone()).await;
        prepared.map_err(|error| error.to_string())
    }

    /// Returns the running engine and the persisted one.
    fn engines(&self) -> (EngineKind, Option<EngineKind>) {
        let good = self.store.last_good().expect("read").expect("a version");
        (self.running.runtime.kind().engine(), good.engine)
    }
}

fn with_engine(desired: Desired, kind: &str) -> Desired {
    Desired {
        gateway_kind: kind.into(),
        ..desired
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_version_is_downloaded_once_and_serves_only_when_it_is_ordered() {
    let backend = MockBackend::start().await;
    let node = TestNode::start(TestRuntime::start(EngineSelection::Embedded).await).await;
    let first = node.manager.publish(1, &backend.document("v1"));
    node.assert_applies(&first).await;
    assert_eq!(node.prepare(&first).await, Ok(None));
    assert_eq!(node.manager.downloads(), 1, "it is stored");

    let stable = node.applier.stable_generation();
    let second = node.manager.publish(2, &backend.document("v2"));
    assert_eq!(node.prepare(&second).await, Ok(None));
    assert_eq!(node.prepare(&second).await, Ok(None));
    node.running.get(&client(), "/one").await;
    assert_eq!(backend.calls("/one/v1.json"), 1);
    assert_eq!(node.applier.stable_generation(), stable);
    node.assert_applies(&second).await;
    assert_eq!(node.manager.downloads(), 2);

    let refused = node
        .prepare(&node.manager.publish(3, INVALID_DOCUMENT))
        .await;
    assert!(
        matches!(&refused, Ok(Some(it)) if it.contains("version")),
        "{refused:?}"
    );
    let unavailable = MockManager::default().publish(4, b"{}");
    let error = node.prepare(&unavailable).await.expect_err("it may pass");
    assert!(error.contains("download"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_previous_version_returns_without_a_download() {
    let backend = MockBackend::start().await;
    let node = TestNode::start(TestRuntime::start(EngineSelection::Embedded).await).await;
    let steps = [("a", 1), ("b", 2), ("b", 2), ("a", 2), ("c", 3), ("b", 4)];
    for (generation, (name, downloads)) in (1..).zip(steps) {
        let order = node.manager.publish(generation, &backend.document(name));
        node.assert_applies(&order).await;
        assert_eq!(node.manager.downloads(), downloads, "order {generation}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_restart_happens_once_restores_the_document_and_is_refused_when_it_fails() {
    let Some(binary) = find_krakend() else {
        return;
    };
    let directory = tempfile::tempdir().expect("a directory");
    let link = directory.path().join("krakend");
    std::os::unix::fs::symlink(binary, &link).expect("linked");
    let node =
        TestNode::start(TestRuntime::start(EngineSelection::Krakend(link.clone())).await).await;
    let runtime = &node.running.runtime;
    let document = MockBackend::start().await.document("v1");
    let order = |generation, restart_generation| Desired {
        restart_generation,
        ..node.manager.publish(generation, &document)
    };
    node.assert_applies(&order(1, 0)).await;
    let first = runtime.process_id();
    let good = node.applier.applied().expect("a version");
    let changed = node.store.set_document(&good.digest, b"by hand");
    changed.expect("written");

    node.assert_applies(&order(2, 2)).await;
    let second = runtime.process_id();
    assert_ne!(second, first);
    let stored = node.store.document(&good.digest, &good.body_sha256);
    assert_eq!(stored.as_ref(), Some(&document));
    // Neither the same order, as resent after a reconnect, nor a later one restarts the gateway again.
    node.assert_applies(&order(2, 2)).await;
    node.assert_applies(&order(3, 2)).await;
    assert_eq!(runtime.process_id(), second);

    std::fs::remove_file(link).expect("removed");
    let refusal = node.acknowledgement(&order(4, 4)).await.refusal;
    assert!(refusal.contains("the restart failed"), "{refusal}");
    assert_eq!(runtime.process_id(), second);
    runtime.shutdown(Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_engine_of_an_order_is_stored_once_it_serves_and_later_orders_keep_it() {
    let Some(binary) = find_krakend() else {
        return;
    };
    let backend = MockBackend::start().await;
    let node = TestNode::start(start_auto(&binary, Krakend).await).await;
    let order = |generation, document: &[u8], kind| {
        with_engine(node.manager.publish(generation, document), kind)
    };
    let document = backend.document("v1");
    node.assert_applies(&order(1, &document, "")).await;
    assert_eq!(node.engines(), (Krakend, None));

    let plugin = json!({"extra_config": {"plugin/http-server": {"name": ["a"]}}});
    let unsupported = order(2, &backend.document_with("v2", plugin), "embedded");
    let refusal = node.prepare(&unsupported).await.expect("answered");
    assert_eq!(
        Some(node.acknowledgement(&unsupported).await.refusal),
        refusal
    );
    assert_eq!(node.engines(), (Krakend, None));

    let change = order(3, &document, "embedded");
    assert_eq!(node.prepare(&change).await, Ok(None));
    assert_eq!(node.engines(), (Krakend, None));
    node.assert_applies(&change).await;
    assert_eq!(node.engines(), (Embedded, Some(Embedded)));
    node.assert_applies(&order(4, &backend.document("v4"), ""))
        .await;
    assert_eq!(node.engines(), (Embedded, Some(Embedded)));
    node.assert_applies(&order(5, &document, "krakend")).await;
    assert_eq!(node.engines(), (Krakend, Some(Krakend)));
    assert_eq!(node.running.get(&client(), "/one").await.0, StatusCode::OK);
    node.running.runtime.shutdown(Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pinned_node_refuses_to_prepare_another_engine_and_still_applies_the_version() {
    let backend = MockBackend::start().await;
    let node = TestNode::start(TestRuntime::start(EngineSelection::Embedded).await).await;
    for (generation, kind, expected) in [(1, "krakend", "set `gateway: auto`"), (2, "x", "`x`")] {
        let order = node.manager.publish(generation, &backend.document(kind));
        let order = with_engine(order, kind);
        let refusal = node.prepare(&order).await.expect("answered");
        assert!(
            refusal.as_ref().is_some_and(|it| it.contains(expected)),
            "{refusal:?}"
        );
        node.assert_applies(&order).await;
        assert_eq!(node.engines(), (Embedded, None));
        node.running.get(&client(), "/one").await;
        assert_eq!(backend.calls(&format!("/one/{kind}.json")), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_names_a_generation_only_when_that_order_alone_served_throughout() {
    let backend = MockBackend::start().await;
    let node = TestNode::start(TestRuntime::start(EngineSelection::Embedded).await).await;
    let spool = Arc::new(SampleSpool::new(&node.store.path("statistics")));
    spool.load().expect("made");
    let sampler = StatisticsSampler::new(
        node.running.runtime.clone(),
        node.applier.clone(),
        spool.clone(),
        Duration::from_secs(10),
        Arc::default(),
        CrashCounter::new(node.store.path("running")),
        || true,
    );
    let sample_generation = async || {
        sampler.sample().await;
        let samples = spool.next_batch().expect("a batch").samples;
        let newest = decode_served_sample(samples.last().expect("a sample"));
        newest.expect("read").generation.expect("a generation")
    };
    assert_eq!(
        [sample_generation().await, sample_generation().await],
        [0, 0],
        "no version serves"
    );
    let first = node.manager.publish(5, &backend.document("v5"));
    node.assert_applies(&first).await;
    assert_eq!(
        [sample_generation().await, sample_generation().await],
        [0, 5]
    );
    node.assert_applies(&first).await;
    assert_eq!(sample_generation().await, 5, "a repeated order is no work");
    node.acknowledgement(&node.manager.publish(6, INVALID_DOCUMENT))
        .await;
    assert_eq!(
        [sample_generation().await, sample_generation().await],
        [0, 5]
    );
    let same = node.manager.publish(7, &backend.document("v5"));
    node.assert_applies(&same).await;
    assert_eq!(
        [sample_generation().await, sample_generation().await],
        [0, 7]
    );
}
