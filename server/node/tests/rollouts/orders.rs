//! Orders and preparations as a session hands them over, and what is answered.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use krakend_node::applier::Applier;
use krakend_node::orders::Order;
use krakend_node::runtime::EngineKind::{self, Embedded, Krakend};
use krakend_node::runtime::RuntimeChoice;
use krakend_node::statistics::{Sampler, Spool};
use krakend_node::store::Store;
use krakend_proto::decode_served_sample;
use krakend_proto::node::node_service_client::NodeServiceClient;
use krakend_proto::node::{Acknowledgement, Desired};
use serde_json::json;
use tonic::transport::Channel;

use crate::auto;
use crate::manager::Manager;
use crate::runtime_support::{Backend, Running, client, eventually, krakend_program};

const PATIENCE: Duration = Duration::from_secs(40);
const REFUSED: &[u8] = br#"{"version": 2}"#;

struct Node {
    running: Running,
    store: Arc<Store>,
    applier: Arc<Applier>,
    manager: Manager,
    client: NodeServiceClient<Channel>,
}

impl Node {
    async fn on(running: Running) -> Self {
        let store = Store::open(&running.directory.path().join("data"));
        let store = Arc::new(store.expect("opened"));
        let applier = Applier::new(store.clone(), running.runtime.clone(), Default::default());
        let applier = Arc::new(applier.expect("read"));
        tokio::spawn({
            let applier = applier.clone();
            async move { applier.run().await }
        });
        let (manager, client) = Manager::start().await;
        Self {
            running,
            store,
            applier,
            manager,
            client,
        }
    }

    fn order(&self, desired: &Desired) {
        let order = Order::from_wire(desired).expect("an order");
        self.applier.order(order, self.client.clone());
    }

    /// Gives the order, and waits for its answer and the end of the work.
    async fn answer(&self, desired: &Desired) -> Acknowledgement {
        let mut answers = self.applier.answers();
        self.order(desired);
        let answered = tokio::time::timeout(PATIENCE, answers.changed()).await;
        answered.expect("in time").expect("an answer");
        eventually("the work ends", async || self.applier.calm().is_some()).await;
        let answer = self.applier.last_answer().expect("an answer");
        assert_eq!(answer.generation, desired.generation);
        answer
    }

    async fn obey(&self, desired: &Desired) {
        assert_eq!(self.answer(desired).await.refusal, "");
    }

    async fn prepare(&self, desired: &Desired) -> Result<Option<String>, String> {
        self.applier.prepare(desired, self.client.clone()).await
    }

    /// The engine that runs, and the one that is stored.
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
    let backend = Backend::start().await;
    let node = Node::on(Running::start(RuntimeChoice::Embedded).await).await;
    let first = node.manager.publish(1, &backend.document("v1"));
    node.obey(&first).await;
    assert_eq!(node.prepare(&first).await, Ok(None));
    assert_eq!(node.manager.downloads(), 1, "it is stored");

    let calm = node.applier.calm();
    let second = node.manager.publish(2, &backend.document("v2"));
    assert_eq!(node.prepare(&second).await, Ok(None));
    assert_eq!(node.prepare(&second).await, Ok(None));
    node.running.get(&client(), "/one").await;
    assert_eq!(backend.calls("/one/v1.json"), 1);
    assert_eq!(node.applier.calm(), calm);
    node.obey(&second).await;
    assert_eq!(node.manager.downloads(), 2);

    let refused = node.prepare(&node.manager.publish(3, REFUSED)).await;
    assert!(
        matches!(&refused, Ok(Some(it)) if it.contains("version")),
        "{refused:?}"
    );
    let elsewhere = Manager::default().publish(4, b"{}");
    let problem = node.prepare(&elsewhere).await.expect_err("it may pass");
    assert!(problem.contains("download"), "{problem}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_restart_happens_once_restores_the_document_and_is_refused_when_it_fails() {
    let Some(program) = krakend_program() else {
        return;
    };
    let directory = tempfile::tempdir().expect("a directory");
    let link = directory.path().join("krakend");
    std::os::unix::fs::symlink(program, &link).expect("linked");
    let node = Node::on(Running::start(RuntimeChoice::Krakend(link.clone())).await).await;
    let runtime = &node.running.runtime;
    let document = Backend::start().await.document("v1");
    let order = |generation, restart_generation| Desired {
        restart_generation,
        ..node.manager.publish(generation, &document)
    };
    node.obey(&order(1, 0)).await;
    let first = runtime.process_id();
    let good = node.applier.applied().expect("a version");
    let changed = node.store.set_document(&good.digest, b"by hand");
    changed.expect("written");

    node.obey(&order(2, 2)).await;
    let second = runtime.process_id();
    assert_ne!(second, first);
    let stored = node.store.document(&good.digest, &good.body_sha256);
    assert_eq!(stored.as_ref(), Some(&document));
    // As after a reconnect, and as a later order.
    node.obey(&order(2, 2)).await;
    node.obey(&order(3, 2)).await;
    assert_eq!(runtime.process_id(), second);

    std::fs::remove_file(link).expect("removed");
    let refusal = node.answer(&order(4, 4)).await.refusal;
    assert!(refusal.contains("the restart failed"), "{refusal}");
    assert_eq!(runtime.process_id(), second);
    runtime.shutdown(Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_engine_of_an_order_is_stored_once_it_serves_and_later_orders_keep_it() {
    let Some(program) = krakend_program() else {
        return;
    };
    let backend = Backend::start().await;
    let node = Node::on(auto(&program, Krakend).await).await;
    let order = |generation, document: &[u8], kind| {
        with_engine(node.manager.publish(generation, document), kind)
    };
    let document = backend.document("v1");
    node.obey(&order(1, &document, "")).await;
    assert_eq!(node.engines(), (Krakend, None));

    let plugin = json!({"extra_config": {"plugin/http-server": {"name": ["a"]}}});
    let beyond = order(2, &backend.document_with("v2", plugin), "embedded");
    let refusal = node.prepare(&beyond).await.expect("answered");
    assert_eq!(Some(node.answer(&beyond).await.refusal), refusal);
    assert_eq!(node.engines(), (Krakend, None));

    let change = order(3, &document, "embedded");
    assert_eq!(node.prepare(&change).await, Ok(None));
    assert_eq!(node.engines(), (Krakend, None));
    node.obey(&change).await;
    assert_eq!(node.engines(), (Embedded, Some(Embedded)));
    node.obey(&order(4, &backend.document("v4"), "")).await;
    assert_eq!(node.engines(), (Embedded, Some(Embedded)));
    node.obey(&order(5, &document, "krakend")).await;
    assert_eq!(node.engines(), (Krakend, Some(Krakend)));
    assert_eq!(node.running.get(&client(), "/one").await.0, StatusCode::OK);
    node.running.runtime.shutdown(Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pinned_node_refuses_to_prepare_another_engine_and_still_applies_the_version() {
    let backend = Backend::start().await;
    let node = Node::on(Running::start(RuntimeChoice::Embedded).await).await;
    for (generation, kind, says) in [(1, "krakend", "set `gateway: auto`"), (2, "x", "`x`")] {
        let order = node.manager.publish(generation, &backend.document(kind));
        let order = with_engine(order, kind);
        let refusal = node.prepare(&order).await.expect("answered");
        assert!(
            refusal.as_ref().is_some_and(|it| it.contains(says)),
            "{refusal:?}"
        );
        node.obey(&order).await;
        assert_eq!(node.engines(), (Embedded, None));
        node.running.get(&client(), "/one").await;
        assert_eq!(backend.calls(&format!("/one/{kind}.json")), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_names_a_generation_only_when_that_order_alone_served_throughout() {
    let backend = Backend::start().await;
    let node = Node::on(Running::start(RuntimeChoice::Embedded).await).await;
    let spool = Arc::new(Spool::new(&node.store.path("statistics")));
    spool.take_up().expect("made");
    let sampler = Sampler::new(
        node.running.runtime.clone(),
        node.applier.clone(),
        spool.clone(),
        Duration::from_secs(10),
        Arc::default(),
        || true,
    );
    let named = async || {
        sampler.sample().await;
        let samples = spool.next_batch().expect("a batch").samples;
        let newest = decode_served_sample(samples.last().expect("a sample"));
        newest.expect("read").1.expect("a generation")
    };
    assert_eq!([named().await, named().await], [0, 0], "no version serves");
    let first = node.manager.publish(5, &backend.document("v5"));
    node.obey(&first).await;
    assert_eq!([named().await, named().await], [0, 5]);
    node.obey(&first).await;
    assert_eq!(named().await, 5, "a repeated order is no work");
    node.answer(&node.manager.publish(6, REFUSED)).await;
    assert_eq!([named().await, named().await], [0, 5]);
    let same = node.manager.publish(7, &backend.document("v5"));
    node.obey(&same).await;
    assert_eq!([named().await, named().await], [0, 7]);
}
