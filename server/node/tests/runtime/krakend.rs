//! Tests of the behaviour that is specific to a supervised KrakenD.

use std::time::Duration;

use crate::support::{MockBackend, TestRuntime, client, eventually, find_krakend};
use http::{Request, StatusCode};
use http_body_util::Full;
use krakend_node::runtime::{
    self, ActiveEngine, ApplyError, EngineSelection, RuntimeOptions, RuntimeStartError,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

async fn start_krakend() -> Option<(MockBackend, TestRuntime)> {
    let running = TestRuntime::start(EngineSelection::Krakend(find_krakend()?)).await;
    Some((MockBackend::start().await, running))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_gateway_is_started_again_and_counts_on() {
    let Some((backend, running)) = start_krakend().await else {
        return;
    };
    running.apply(&backend.document("v0")).await;
    let client = client();
    assert_eq!(running.get(&client, "/one").await.0, StatusCode::OK);
    let before = running.runtime.take_statistics().await;
    assert_eq!(before.backends.iter().map(|b| b.calls).sum::<u64>(), 1);

    let pids = running.gateway_pids();
    assert_eq!(pids.len(), 1);
    kill(Pid::from_raw(pids[0]), Signal::SIGKILL).expect("killed");
    eventually("serving again", async || {
        let (status, _) = running.get(&client, "/one").await;
        assert!(matches!(status.as_u16(), 200 | 502 | 503), "{status}");
        status == StatusCode::OK && running.runtime.restarts() == 1
    })
    .await;
    assert_ne!(running.gateway_pids(), pids);
    let after = running.runtime.take_statistics().await;
    let calls: u64 = after.backends.iter().map(|b| b.calls).sum();
    assert_eq!(
        calls,
        backend.total() - 1,
        "counters of the new process start anew and are added"
    );
    running.runtime.shutdown(Duration::from_secs(2)).await;
    assert!(running.gateway_pids().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_hangs_is_replaced() {
    let Some((backend, running)) = start_krakend().await else {
        return;
    };
    let document = backend.document("v0");
    running.apply(&document).await;
    kill(Pid::from_raw(running.gateway_pids()[0]), Signal::SIGSTOP).expect("stopped");
    let client = client();
    // A request may still be served before the signal has stopped every thread.
    let mut status = StatusCode::OK;
    while status == StatusCode::OK {
        let hung = tokio::time::timeout(Duration::from_secs(90), running.get(&client, "/one"));
        status = hung.await.expect("the request ends").0;
    }
    assert!(status.is_server_error());
    eventually("serving again", async || {
        running.get(&client, "/one").await.0 == StatusCode::OK
    })
    .await;
    running.runtime.shutdown(Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_does_not_start_is_reported_with_its_last_lines() {
    let Some((backend, running)) = start_krakend().await else {
        return;
    };
    running.apply(&backend.document("v0")).await;
    // A duplicate endpoint passes KrakenD's check, but makes its router panic.
    let duplicate = format!(
        r#"{{"version":3,"host":["http://{}"],"endpoints":[
            {{"endpoint":"/x","backend":[{{"url_pattern":"/1"}}]}},{{"endpoint":"/x","backend":[{{"url_pattern":"/2"}}]}}]}}"#,
        backend.address
    );
    let failed = running.runtime.apply(duplicate.as_bytes()).await;
    let Err(ApplyError::NotHealthy { last_lines, .. }) = failed else {
        panic!("{failed:?}")
    };
    assert!(
        last_lines
            .iter()
            .any(|l| l.contains("panic") && l.contains("/x")),
        "{last_lines:?}"
    );
    assert_eq!(running.get(&client(), "/one").await.0, StatusCode::OK);
    assert_eq!(running.gateway_pids().len(), 1);
    running.runtime.shutdown(Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_version_is_the_program_s_own_and_a_wrong_program_is_named() {
    let Some(binary) = find_krakend() else {
        return;
    };
    let running = TestRuntime::start(EngineSelection::Krakend(binary)).await;
    assert!(
        matches!(running.runtime.kind(), ActiveEngine::Krakend { version } if !version.is_empty())
    );
    let occupied = running.runtime.local_addr();
    let options = RuntimeOptions::new(
        EngineSelection::Embedded,
        occupied,
        running.directory.path().join("other"),
    );
    let refused = runtime::start(options.clone()).await.map(|_| ());
    assert!(matches!(refused, Err(RuntimeStartError::Listen { listen, .. }) if listen == occupied));
    let wrong = RuntimeOptions {
        kind: EngineSelection::Krakend("/bin/true".into()),
        ..options
    };
    let refused = runtime::start(wrong)
        .await
        .map(|_| ())
        .expect_err("not a KrakenD");
    assert!(refused.to_string().contains("/bin/true"), "{refused}");
    running.runtime.shutdown(Duration::from_secs(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_ends_under_the_configuration_it_began_with() {
    let Some((backend, running)) = start_krakend().await else {
        return;
    };
    running.apply(&backend.document("v0")).await;
    let url = running.url("/held");
    let in_flight = tokio::spawn(async move { crate::support::get(&client(), &url).await });
    eventually("the held request is in flight", async || {
        backend.calls("/held") == 1
    })
    .await;
    running.apply(&backend.document("v1")).await;
    assert_eq!(running.get(&client(), "/one").await.0, StatusCode::OK);
    assert_eq!(backend.calls("/one/v1.json"), 1);
    assert_eq!(running.gateway_pids().len(), 2, "the old gateway drains");
    backend.release();
    assert_eq!(
        in_flight.await.expect("a task").expect("answered").0,
        StatusCode::OK
    );
    eventually("the old gateway has ended", async || {
        running.gateway_pids().len() == 1
    })
    .await;
    running.runtime.shutdown(Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_goes_away_is_counted_and_holds_nothing_up() {
    let Some((backend, running)) = start_krakend().await else {
        return;
    };
    running.apply(&backend.document("v0")).await;
    let request = Request::get(running.url("/held"))
        .body(Full::default())
        .expect("a request");
    let pending = tokio::spawn(client().request(request));
    eventually("the held request is in flight", async || {
        backend.calls("/held") == 1
    })
    .await;
    pending.abort();
    let mut aborted = 0;
    eventually("the request is counted", async || {
        let snapshot = running.runtime.take_statistics().await;
        aborted += snapshot
            .endpoints
            .iter()
            .filter_map(|e| e.status.get(&499))
            .sum::<u64>();
        aborted == 1
    })
    .await;
    running.runtime.shutdown(Duration::from_secs(10)).await;
    assert!(running.gateway_pids().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_that_is_given_up_leaves_no_process() {
    let Some((backend, running)) = start_krakend().await else {
        return;
    };
    running.apply(&backend.document("v0")).await;
    let (runtime, document) = (running.runtime.clone(), backend.document("v1"));
    let applying = tokio::spawn(async move { runtime.apply(&document).await.map(|_| ()) });
    eventually("the second gateway starts", async || {
        running.gateway_pids().len() == 2
    })
    .await;
    applying.abort();
    eventually("one gateway is left", async || {
        running.gateway_pids().len() == 1
    })
    .await;
    assert_eq!(running.get(&client(), "/one").await.0, StatusCode::OK);
    running.runtime.shutdown(Duration::from_secs(2)).await;
}

/// At this size, KrakenD's `/__stats` page would take half a minute for its first response.
#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_endpoints_serve_at_once_and_again_soon_after_a_kill() {
    let Some((backend, running)) = start_krakend().await else {
        return;
    };
    let endpoint = |n: u32| {
        let pattern = format!("/b/{n}/{{id}}");
        serde_json::json!({"endpoint": format!("/e/{n}/{{id}}"), "backend": [{"url_pattern": pattern}]})
    };
    let document = serde_json::json!({
        "version": 3, "host": [format!("http://{}", backend.address)],
        "endpoints": (0..1000).map(endpoint).collect::<Vec<_>>(),
    });
    let document = serde_json::to_vec(&document).expect("JSON");
    running.apply(&document).await;
    let client = client();
    assert_eq!(running.get(&client, "/e/999/7").await.0, StatusCode::OK);

    kill(Pid::from_raw(running.gateway_pids()[0]), Signal::SIGKILL).expect("killed");
    let killed = std::time::Instant::now();
    eventually("serving again", async || {
        running.get(&client, "/e/0/7").await.0 == StatusCode::OK && running.runtime.restarts() == 1
    })
    .await;
    let downtime = killed.elapsed();
    eprintln!("served again {downtime:?} after the kill");
    // This takes one second on an idle machine with a release build.
    assert!(downtime < Duration::from_secs(5), "{downtime:?}");
    let snapshot = running.runtime.take_statistics().await;
    let called = snapshot
        .backends
        .iter()
        .map(|b| (b.url_pattern.as_str(), b.calls));
    assert!(
        called.into_iter().any(|it| it == ("/b/0/{id}", 1)),
        "{:?}",
        snapshot.backends
    );
    running.runtime.shutdown(Duration::from_secs(2)).await;
}

/// Builds a document with the endpoint `/<version>` and the listeners configured in `extra`.
fn with_listeners(backend: &MockBackend, version: &str, extra: &serde_json::Value) -> Vec<u8> {
    let document = serde_json::json!({
        "version": 3, "host": [format!("http://{}", backend.address)], "extra_config": extra,
        "endpoints": [{"endpoint": format!("/{version}"), "backend": [{"url_pattern": "/a"}]}],
    });
    serde_json::to_vec(&document).expect("JSON")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_user_s_own_exporters_answer_at_their_ports_across_switches_and_deaths() {
    let Some((backend, running)) = start_krakend().await else {
        return;
    };
    let ports = [
        krakend_test_ports::reserve(),
        krakend_test_ports::reserve(),
        krakend_test_ports::reserve(),
    ];
    let extra = serde_json::json!({
        "telemetry/opentelemetry": {"exporters": {"prometheus": [{"name": "mine", "port": ports[0]}]}},
        "github_com/devopsfaith/krakend-opencensus": {"exporters": {"prometheus": {"port": ports[1]}}},
        "telemetry/metrics": {"listen_address": format!("127.0.0.1:{}", ports[2])},
    });
    let pages = [
        format!("http://127.0.0.1:{}/metrics", ports[0]),
        format!("http://127.0.0.1:{}/metrics", ports[1]),
        format!("http://127.0.0.1:{}/__stats", ports[2]),
    ];
    // This client keeps its connection alive, as Prometheus does.
    let scraper = client();
    for version in ["one", "two", "three"] {
        let document = with_listeners(&backend, version, &extra);
        running.apply(&document).await;
        let path = format!("/{version}");
        assert_eq!(running.get(&client(), &path).await.0, StatusCode::OK);
        for page in &pages {
            let (status, _) = crate::support::get(&client(), page).await.expect(page);
            assert_eq!(status, StatusCode::OK, "{page} with version {version}");
        }
        eventually("a kept connection leads to the new gateway", async || {
            let text = match crate::support::get(&scraper, &pages[0]).await {
                Ok((_, text)) => text,
                // The connection may close between requests, but never within a response.
                Err(error) if !error.contains("IncompleteBody") => return false,
                Err(error) => panic!("{error}"),
            };
            String::from_utf8_lossy(&text).contains(&format!("krakend_endpoint_route=\"{path}\""))
        })
        .await;
    }
    eventually("one gateway is left", async || {
        running.gateway_pids().len() == 1
    })
    .await;
    kill(Pid::from_raw(running.gateway_pids()[0]), Signal::SIGKILL).expect("killed");
    eventually("all answer again", async || {
        let pending = pages.iter().map(|page| async move {
            let response = crate::support::get(&client(), page).await;
            response.is_ok_and(|(status, _)| status == StatusCode::OK)
        });
        futures::future::join_all(pending)
            .await
            .iter()
            .all(|it| *it)
    })
    .await;
    let without = with_listeners(&backend, "four", &serde_json::json!({}));
    running.apply(&without).await;
    eventually("a port that is not wanted closes", async || {
        std::net::TcpListener::bind(("127.0.0.1", ports[0])).is_ok()
    })
    .await;
    running.runtime.shutdown(Duration::from_secs(2)).await;
}

/// Makes one call on a new connection, with the raw bytes of a Go `net/rpc` client.
async fn call_revoker(port: u16, method: &str, input: &[u8]) -> Vec<u8> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port))
        .await
        .expect("open");
    let mut call = b"\x2e\x7f\x03\x01\x01\x07Request\x01\xff\x80\x00\x01\x02\x01\x0dServiceMethod\x01\x0c\x00\x01\x03Seq\x01\x06\x00\x00\x00".to_vec();
    call.push(5 + method.len() as u8);
    call.extend([0xff, 0x80, 1, method.len() as u8]);
    call.extend(method.as_bytes());
    call.push(0);
    call.extend(input);
    stream.write_all(&call).await.expect("written");
    let mut response = vec![0; 4096];
    let mut length = 0;
    // Type definitions come first, so read until the response header with the method's name.
    while !response[..length]
        .windows(method.len())
        .any(|it| it == method.as_bytes())
    {
        let read = stream
            .read(&mut response[length..])
            .await
            .expect("an answer");
        assert!(read > 0, "closed");
        length += read;
    }
    response.truncate(length);
    response
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_token_stays_revoked_with_the_next_version_and_after_a_death() {
    let Some((backend, running)) = start_krakend().await else {
        return;
    };
    let port = krakend_test_ports::reserve();
    let extra = serde_json::json!({
        "auth/revoker": {"N": 1000, "P": 0.0001, "hash_name": "optimal", "TTL": 60, "port": port, "token_keys": ["jti"]},
    });
    let add = b"\x21\xff\x81\x03\x01\x01\x08AddInput\x01\xff\x82\x00\x01\x01\x01\x05Elems\x01\xff\x84\x00\x00\x00\
        \x17\xff\x83\x02\x01\x01\x09[][]uint8\x01\xff\x84\x00\x01\x0a\x00\x00\x0b\xff\x82\x01\x01\x05jti-a\x00";
    let check = |token: &str| {
        let mut input = b"\x23\xff\x85\x03\x01\x01\x0aCheckInput\x01\xff\x86\x00\x01\x01\x01\x05Elems\x01\xff\x84\x00\x00\x00\
            \x17\xff\x83\x02\x01\x01\x09[][]uint8\x01\xff\x84\x00\x01\x0a\x00\x00\x0b\xff\x86\x01\x01\x05".to_vec();
        input.extend(token.as_bytes());
        input.push(0);
        input
    };
    let is_revoked = async |token: &str| {
        let response = call_revoker(port, "BloomfilterRPC.Check", &check(token)).await;
        match response.last_chunk::<5>() {
            Some([0x9e, 1, 1, 1, 0]) => true,
            Some([0x9e, 1, 1, 0, 0]) => false,
            _ => panic!("{response:?}"),
        }
    };
    let apply = async |version: &str| {
        let document = with_listeners(&backend, version, &extra);
        running.apply(&document).await;
    };
    apply("one").await;
    assert!(!is_revoked("jti-a").await);
    let added = call_revoker(port, "BloomfilterRPC.Add", add).await;
    assert!(added.ends_with(&[0x9c, 1, 2, 0]), "{added:?}");
    assert!(is_revoked("jti-a").await && !is_revoked("jti-b").await);
    apply("two").await;
    assert!(is_revoked("jti-a").await && !is_revoked("jti-b").await);
    eventually("one gateway is left", async || {
        running.gateway_pids().len() == 1
    })
    .await;
    kill(Pid::from_raw(running.gateway_pids()[0]), Signal::SIGKILL).expect("killed");
    eventually("another gateway serves", async || {
        running.runtime.restarts() == 1
    })
    .await;
    assert!(is_revoked("jti-a").await && !is_revoked("jti-b").await);
    running.runtime.shutdown(Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_whose_plugin_does_not_load_is_refused_with_krakend_s_reason() {
    let Some((backend, running)) = start_krakend().await else {
        return;
    };
    let plugins = running.directory.path().join("plugins");
    std::fs::create_dir(&plugins).expect("a directory");
    std::fs::write(plugins.join("gate.so"), "no program").expect("written");
    let mut document: serde_json::Value =
        serde_json::from_slice(&backend.document("v0")).expect("JSON");
    document["plugin"] = serde_json::json!({"folder": plugins, "pattern": ".so"});
    // The node must see KrakenD's debug output despite the configured log level.
    document["extra_config"] = serde_json::json!({
        "telemetry/logging": {"level": "CRITICAL", "stdout": true},
        "plugin/http-server": {"name": ["gate"]},
    });
    let document = serde_json::to_vec(&document).expect("JSON");
    let Err(ApplyError::Refused(refusal)) = running.runtime.check(&document).await else {
        panic!("taken")
    };
    assert!(refusal.text.contains("No plugins registered"), "{refusal}");
    assert!(refusal.text.contains("gate.so"), "{refusal}");
    assert_eq!(running.gateway_pids().len(), 0);
    running.runtime.shutdown(Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_krakend_that_a_script_starts_ends_with_its_node() {
    let Some(binary) = find_krakend() else {
        return;
    };
    let backend = MockBackend::start().await;
    let directory = tempfile::tempdir().expect("a directory");
    let script = directory.path().join("krakend");
    let text = format!("#!/bin/sh\n{} \"$@\"\n", binary.display());
    std::fs::write(&script, text).expect("written");
    let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&script, executable).expect("set");
    let running = TestRuntime::start(EngineSelection::Krakend(script)).await;
    running.apply(&backend.document("v0")).await;
    assert_eq!(running.get(&client(), "/one").await.0, StatusCode::OK);
    let group = Pid::from_raw(running.gateway_pids()[0]);
    running.runtime.shutdown(Duration::from_secs(2)).await;
    eventually("none of its processes is left", async || {
        nix::sys::signal::killpg(group, None).is_err()
    })
    .await;
}
