//! Tests engine changes while the public port stays open.

use std::time::Duration;

use http::StatusCode;
use krakend_node::runtime::EngineKind::{Embedded, Krakend};
use krakend_node::runtime::{ApplyError, EngineSelection};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::support::{
    LoadGenerator, MockBackend, TestRuntime, client, eventually, find_krakend, get,
};
use crate::{occupied_port, start_auto};

const PATHS: &[&str] = &["/pass", "/send", "/one", "/two", "/item/7"];
const GRACE: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn changes_in_both_directions_lose_no_request_and_no_connection_and_all_are_counted() {
    let Some(binary) = find_krakend() else {
        return;
    };
    let backend = MockBackend::start().await;
    let running = start_auto(&binary, Embedded).await;
    let runtime = &running.runtime;
    let first = backend.document("v0");
    runtime.apply(&first).await.expect("applied");
    let load = LoadGenerator::start(8, running.url(""), PATHS);
    for (version, engine) in [Krakend, Embedded, Krakend, Embedded].iter().enumerate() {
        let document = backend.document(&version.to_string());
        let changed = runtime.change_engine(*engine, &document).await;
        changed.expect("changed");
        assert_eq!(runtime.kind().engine(), *engine);
        assert_eq!(runtime.process_id().is_some(), *engine == Krakend);
        assert!(runtime.is_ready());
        let path = format!("/one/{version}.json");
        eventually("the new engine serves", async || backend.calls(&path) > 20).await;
    }
    eventually("KrakenD has ended", async || {
        running.gateway_pids().is_empty()
    })
    .await;
    let (successes, failures) = load.stop().await;
    assert!(
        failures.is_empty(),
        "{} lost: {:?}",
        failures.len(),
        failures.first()
    );
    runtime.shutdown(GRACE).await;
    let snapshot = runtime.take_statistics().await;
    let counted: u64 = snapshot.endpoints.iter().map(|it| it.requests()).sum();
    assert_eq!(counted, successes);
    let calls: u64 = snapshot.backends.iter().map(|it| it.calls).sum();
    assert_eq!(calls, backend.total());
    assert_eq!(
        snapshot.connections, 8,
        "each client has kept its connection"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn telemetry_answers_right_after_a_change_while_the_old_engine_ends_its_requests() {
    let Some(binary) = find_krakend() else {
        return;
    };
    for (from, to) in [(Embedded, Krakend), (Krakend, Embedded)] {
        let backend = MockBackend::start().await;
        let running = start_auto(&binary, from).await;
        let [exporter, metrics] = [occupied_port(), occupied_port()].map(|(_, port)| port);
        let extra = json!({"extra_config": {
            "telemetry/opentelemetry": {"exporters": {"prometheus": [{"name": "mine", "port": exporter}]}},
            "telemetry/metrics": {"listen_address": format!("127.0.0.1:{metrics}")},
        }});
        let document = backend.document_with("v0", extra);
        running.apply(&document).await;
        let url = running.url("/held");
        let in_flight = tokio::spawn(async move { get(&client(), &url).await });
        eventually("a request runs", async || backend.calls("/held") == 1).await;

        let dry_run = running.runtime.dry_run(to, &document).await;
        dry_run.expect("its own ports are no obstacle");
        let changed = running.runtime.change_engine(to, &document).await;
        changed.expect("changed");
        for page in [format!("{exporter}/metrics"), format!("{metrics}/__stats")] {
            let response = get(&client(), &format!("http://127.0.0.1:{page}")).await;
            assert_eq!(response.expect(&page).0, StatusCode::OK, "{to}");
        }
        backend.release();
        let response = in_flight.await.expect("a client").expect("an answer");
        assert_eq!(response.0, StatusCode::OK, "{from}");
        running.runtime.shutdown(GRACE).await;
        assert!(running.gateway_pids().is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_and_the_count_of_restarts_outlive_a_change() {
    let Some(binary) = find_krakend() else {
        return;
    };
    let document = MockBackend::start().await.document("v0");
    let running = start_auto(&binary, Krakend).await;
    let runtime = &running.runtime;
    runtime.apply(&document).await.expect("applied");
    kill(Pid::from_raw(running.gateway_pids()[0]), Signal::SIGKILL).expect("killed");
    eventually("started again", async || runtime.restarts() == 1).await;
    for engine in [Embedded, Krakend] {
        runtime.set_draining(true);
        let changed = runtime.change_engine(engine, &document).await;
        changed.expect("changed");
        let health = running.get(&client(), "/__health").await.0;
        assert_eq!(health, StatusCode::SERVICE_UNAVAILABLE, "{engine}");
        assert!(runtime.is_draining());
        assert_eq!(runtime.restarts(), 1);
        runtime.set_draining(false);
        assert_eq!(running.get(&client(), "/__health").await.0, StatusCode::OK);
    }
    runtime.shutdown(GRACE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_change_leaves_the_old_engine_serving() {
    let Some(binary) = find_krakend() else {
        return;
    };
    let backend = MockBackend::start().await;
    // A duplicate endpoint passes KrakenD's check, but makes its router panic.
    let endpoint = json!({"endpoint": "/x", "backend": [{"url_pattern": "/"}]});
    let duplicate = backend.document_with("v1", json!({"endpoints": [endpoint, endpoint]}));
    for (from, to) in [(Embedded, Krakend), (Krakend, Embedded)] {
        let running = start_auto(&binary, from).await;
        let runtime = &running.runtime;
        let applied = runtime.apply(&backend.document("v0")).await;
        let digest = applied.expect("applied").rendered_digest;
        let failed = runtime.change_engine(to, &duplicate).await;
        failed.expect_err("refused");
        assert_eq!(runtime.kind().engine(), from);
        assert_eq!(runtime.rendered_digest(), Some(digest));
        assert_eq!(running.get(&client(), "/one").await.0, StatusCode::OK);
        runtime.shutdown(GRACE).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_change_that_could_lose_revoked_tokens_is_refused() {
    let Some(binary) = find_krakend() else {
        return;
    };
    let backend = MockBackend::start().await;
    for (from, to) in [(Embedded, Krakend), (Krakend, Embedded)] {
        let port = occupied_port().1;
        let revoker = json!({"extra_config": {"auth/revoker": {
            "N": 100, "P": 0.001, "hash_name": "optimal", "TTL": 60, "port": port, "token_keys": ["jti"],
        }}});
        let document = backend.document_with("v0", revoker);
        let running = start_auto(&binary, to).await;
        let runtime = &running.runtime;
        let joined = runtime.change_engine(from, &document).await;
        joined.expect("a node that joins knows of none");
        for outcome in [
            runtime.dry_run(to, &document).await,
            runtime.change_engine(to, &document).await.map(drop),
        ] {
            let Err(ApplyError::Refused(refusal)) = outcome else {
                panic!("{from}: {outcome:?}");
            };
            assert!(refusal.text.contains("auth/revoker"), "{refusal}");
        }
        assert_eq!(runtime.kind().engine(), from);
        let same = runtime.dry_run(from, &document).await;
        same.expect("versions go on");
        runtime.shutdown(GRACE).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pinned_engine_and_a_missing_krakend_say_what_to_do() {
    let Some(binary) = find_krakend() else {
        return;
    };
    let pinned = TestRuntime::start(EngineSelection::Krakend(binary.clone())).await;
    let refusal = pinned
        .runtime
        .check_engine(Embedded)
        .await
        .expect_err("pinned");
    assert!(refusal.text.contains("set `gateway: auto`"), "{refusal}");

    let directory = tempfile::tempdir().expect("a directory");
    let link = directory.path().join("krakend");
    std::os::unix::fs::symlink(binary, &link).expect("linked");
    let running = start_auto(&link, Embedded).await;
    let runtime = &running.runtime;
    runtime.check_engine(Krakend).await.expect("installed");
    std::fs::remove_file(link).expect("removed");
    let refusal = runtime.check_engine(Krakend).await.expect_err("missing");
    assert!(refusal.text.contains("not installed"), "{refusal}");
}
