//! Tests of the behaviour that both gateway engines share.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::{LoadGenerator, MockBackend, TestRuntime, client, eventually, find_krakend};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full};
use krakend_node::runtime::{ApplyError, EngineSelection, RebindPolicy};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const PATHS: &[&str] = &["/pass", "/send", "/one", "/two", "/item/7"];

/// Returns both engines, or only the embedded one if KrakenD is not installed.
pub fn gateways() -> Vec<EngineSelection> {
    let krakend = find_krakend().map(EngineSelection::Krakend);
    [EngineSelection::Embedded]
        .into_iter()
        .chain(krakend)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_configuration_every_request_gets_503() {
    for gateway in gateways() {
        let running = TestRuntime::start(gateway).await;
        let (status, body) = running.get(&client(), "/any").await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        let body: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
        assert!(body["message"].is_string());
        assert!(!running.runtime.is_ready());
        running.runtime.shutdown(Duration::from_secs(1)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_switches_under_load_lose_no_request_and_all_are_counted() {
    for gateway in gateways() {
        let backend = MockBackend::start().await;
        let running = TestRuntime::start(gateway.clone()).await;
        running.apply(&backend.document("v0")).await;
        assert!(running.runtime.is_ready());

        let load = LoadGenerator::start(8, running.url(""), PATHS);
        for version in ["v1", "v2", "v3"] {
            running.apply(&backend.document(version)).await;
            let path = format!("/one/{version}.json");
            eventually("the new version serves", async || backend.calls(&path) > 20).await;
        }
        let (successes, failures) = load.stop().await;
        assert!(
            failures.is_empty(),
            "{gateway:?}: {} of {} lost: {:?}",
            failures.len(),
            successes,
            failures.first()
        );
        running.runtime.shutdown(Duration::from_secs(10)).await;

        let snapshot = running.runtime.take_statistics().await;
        let counted: u64 = snapshot.endpoints.iter().map(|e| e.requests()).sum();
        assert_eq!(counted, successes, "{gateway:?}");
        let calls: u64 = snapshot.backends.iter().map(|b| b.calls).sum();
        assert_eq!(
            calls,
            backend.total(),
            "{gateway:?}: {:?}",
            snapshot.backends
        );
        let item = snapshot
            .backends
            .iter()
            .find(|b| b.url_pattern == "/item/{id}")
            .expect("a backend by its pattern");
        assert_eq!(item.calls, backend.calls("/item/7"));
        assert_eq!(item.host, format!("http://{}", backend.address));
        assert_eq!(item.latency.count() as u64, item.calls);
        let endpoints: Vec<_> = snapshot
            .endpoints
            .iter()
            .map(|e| e.endpoint.as_str())
            .collect();
        assert_eq!(endpoints, ["/item/{id}", "/one", "/pass", "/send", "/two"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_configuration_leaves_the_old_one_serving() {
    for gateway in gateways() {
        let backend = MockBackend::start().await;
        let running = TestRuntime::start(gateway.clone()).await;
        let applied = running.apply(&backend.document("v0")).await;
        let refused = running.runtime.apply(br#"{"version": 2}"#).await;
        let Err(ApplyError::Refused(refusal)) = refused else {
            panic!("{refused:?}")
        };
        if gateway != EngineSelection::Embedded {
            assert!(
                refusal
                    .text
                    .contains("ERROR parsing the configuration file:\t'"),
                "{refusal}"
            );
            assert!(
                refusal.text.ends_with("unsupported version: 2 (want: 3)"),
                "{refusal}"
            );
        }
        assert!(running.runtime.check(b"{").await.is_err());
        assert_eq!(running.get(&client(), "/one").await.0, StatusCode::OK);
        assert_eq!(
            running.runtime.rendered_digest(),
            Some(applied.rendered_digest)
        );
        running.runtime.shutdown(Duration::from_secs(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_answers_what_is_in_flight_and_closes_kept_connections() {
    for gateway in gateways() {
        eventually("a request arrives while the server lingers", async || {
            check_shutdown(&gateway).await
        })
        .await;
    }
}

/// Returns false if the machine was too busy to send a request while the stopping server lingered.
async fn check_shutdown(gateway: &EngineSelection) -> bool {
    const LINGER_PERIOD: Duration = Duration::from_secs(1);
    let backend = MockBackend::start().await;
    let running = TestRuntime::start(gateway.clone()).await;
    running.apply(&backend.document("v0")).await;
    let keep_alive = client();
    assert_eq!(running.get(&keep_alive, "/pass").await.0, StatusCode::OK);
    let in_flight = tokio::spawn({
        let url = running.url("/held");
        async move { crate::support::get(&client(), &url).await }
    });
    eventually("the held request is in flight", async || {
        backend.calls("/held") == 1
    })
    .await;

    let stopping_since = Instant::now();
    let stopping = tokio::spawn({
        let runtime = running.runtime.clone();
        async move { runtime.shutdown(Duration::from_secs(10)).await }
    });
    eventually("not ready any more", async || !running.runtime.is_ready()).await;
    let request = Request::get(running.url("/pass"))
        .body(Full::default())
        .expect("a request");
    let response = keep_alive.request(request).await;
    if response.is_err() && stopping_since.elapsed() >= LINGER_PERIOD {
        backend.release();
        stopping.await.expect("stopped");
        return false;
    }
    let response = response.expect("answered on the kept connection");
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.headers()["connection"], "close", "{gateway:?}");
    response.into_body().collect().await.expect("a body");

    backend.release();
    let (status, _) = in_flight.await.expect("a task").expect("answered");
    assert_eq!(status, StatusCode::OK);
    stopping.await.expect("stopped");
    let snapshot = running.runtime.take_statistics().await;
    assert_eq!(
        snapshot.backends.iter().map(|b| b.calls).sum::<u64>(),
        backend.total()
    );
    true
}

#[tokio::test(flavor = "multi_thread")]
async fn backends_see_the_client_s_address_and_host() {
    for gateway in gateways() {
        let backend = MockBackend::start().await;
        let running = TestRuntime::start(gateway.clone()).await;
        running.apply(&backend.document("v0")).await;
        let client = client();
        running.get(&client, "/one").await;
        assert_eq!(
            backend.last_header("x-forwarded-for").as_deref(),
            Some("127.0.0.1")
        );
        let host = running.runtime.local_addr().to_string();
        assert_eq!(
            backend.last_header("x-forwarded-host"),
            Some(host),
            "{gateway:?}"
        );
        let request = Request::get(running.url("/one")).header("x-forwarded-for", "192.0.2.9");
        let request = request.body(Full::default()).expect("a request");
        crate::support::request(&client, request)
            .await
            .expect("an answer");
        if gateway != EngineSelection::Embedded {
            assert_eq!(
                backend.last_header("x-forwarded-for").as_deref(),
                Some("192.0.2.9")
            );
        }
        running.runtime.shutdown(Duration::from_secs(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_port_is_served_before_the_old_one_closes_and_a_taken_one_is_refused() {
    for gateway in gateways() {
        let backend = MockBackend::start().await;
        let running =
            TestRuntime::start_with_rebind(gateway.clone(), RebindPolicy::IpAndPort).await;
        let free = || async {
            let port = krakend_test_ports::reserve();
            let listener = TcpListener::bind(("127.0.0.1", port)).await;
            (port, listener.expect("a port"))
        };
        let on = |port: u16| json!({"port": port, "listen_ip": "127.0.0.1"});
        let (first, _) = free().await;
        let document = backend.document_with("v0", on(first));
        running.apply(&document).await;
        assert_eq!(running.runtime.local_addr().port(), first, "{gateway:?}");
        let old = running.url("");
        let in_flight = tokio::spawn({
            let url = running.url("/held");
            async move { crate::support::get(&client(), &url).await }
        });
        eventually("a request is open", async || backend.calls("/held") == 1).await;

        let (occupied, _listener) = free().await;
        let document = backend.document_with("v1", on(occupied));
        let refused = running.runtime.apply(&document).await;
        let Err(ApplyError::Refused(refusal)) = refused else {
            panic!("{refused:?}")
        };
        assert!(
            refusal
                .text
                .contains(&format!(":{occupied}: the port is in use")),
            "{refusal}"
        );
        assert_eq!(running.url(""), old);
        assert_eq!(running.get(&client(), "/one").await.0, StatusCode::OK);

        // Clients can move to the new port at any time, because one of the ports always responds.
        let load = LoadGenerator::start(2, old.clone(), PATHS);
        let (second, _) = free().await;
        let document = backend.document_with("v2", on(second));
        running.apply(&document).await;
        assert_eq!(running.runtime.local_addr().port(), second);
        assert_eq!(running.get(&client(), "/one").await.0, StatusCode::OK);
        let (successes, failures) = load.stop().await;
        let aborted = failures.iter().find(|it| !it.contains("Connect"));
        assert!(
            aborted.is_none(),
            "{gateway:?}: {aborted:?} beside {successes}"
        );
        eventually("the old port is closed", async || {
            TcpStream::connect(&old["http://".len()..]).await.is_err()
        })
        .await;
        backend.release();
        let (status, _) = in_flight.await.expect("a task").expect("answered");
        assert_eq!(status, StatusCode::OK);

        // Widening the same port to all addresses must not fail as a port conflict.
        let document = backend.document_with("v3", json!({"port": second, "listen_ip": "0.0.0.0"}));
        running.apply(&document).await;
        assert!(running.runtime.local_addr().ip().is_unspecified());
        let url = format!("http://127.0.0.2:{second}/one");
        let (status, _) = crate::support::get(&client(), &url)
            .await
            .expect("answered");
        assert_eq!(status, StatusCode::OK);
        running.runtime.shutdown(Duration::from_secs(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_with_tls_is_served_over_tls_and_one_without_its_files_is_refused() {
    for gateway in gateways() {
        let backend = MockBackend::start().await;
        let running = TestRuntime::start(gateway.clone()).await;
        let plain = backend.document("v0");
        running.apply(&plain).await;
        let file = |name: &str| running.directory.path().join(name);
        let keys = json!([{"public_key": file("a.pem"), "private_key": file("a.key")}]);
        // KrakenD redirects requests that it does not recognize as HTTPS.
        let extra = json!({"security/http": {"ssl_redirect": true}});
        let extra = match gateway {
            EngineSelection::Embedded => json!({}),
            _ => extra,
        };
        let root_keys = json!({"tls": {"keys": keys}, "extra_config": extra});
        let document = backend.document_with("v1", root_keys);
        for refused in [
            running.runtime.check(&document).await.err(),
            running.runtime.apply(&document).await.err(),
        ] {
            let text = refused.expect("refused").to_string();
            assert!(text.contains("a.pem: No such file"), "{text}");
        }
        assert_eq!(running.get(&client(), "/one").await.0, StatusCode::OK);

        let generated = rcgen::generate_simple_self_signed(vec!["a.test".into()]).expect("made");
        std::fs::write(file("a.pem"), generated.cert.pem()).expect("written");
        std::fs::write(file("a.key"), generated.signing_key.serialize_pem()).expect("written");
        running.apply(&document).await;
        let mut roots = rustls::RootCertStore::empty();
        roots.add(generated.cert.der().clone()).expect("a root");
        let provider = Arc::new(krakend_connect::crypto_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let stream = TcpStream::connect(running.runtime.local_addr()).await;
        let name = "a.test".try_into().expect("a name");
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let stream = connector.connect(name, stream.expect("connected")).await;
        let mut stream = stream.expect("over TLS");
        let request = b"GET /one HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n\r\n";
        stream.write_all(request).await.expect("sent");
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response).await;
        let response = String::from_utf8_lossy(&response);
        assert!(
            response.starts_with("HTTP/1.1 200"),
            "{gateway:?}: {response}"
        );
        assert!(running.runtime.is_ready());
        running.runtime.shutdown(Duration::from_secs(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn options_is_served_for_the_whole_server_and_counted_under_its_path_s_endpoint() {
    for gateway in gateways() {
        let backend = MockBackend::start().await;
        let running = TestRuntime::start(gateway.clone()).await;
        let cors = json!({"extra_config": {"security/cors": {}}});
        for (root_keys, status) in [(cors, 204), (json!({}), 405)] {
            let document = backend.document_with("v0", root_keys);
            running.apply(&document).await;
            for (target, status) in [("*", 200), ("/item/7", status)] {
                let address = running.runtime.local_addr();
                let mut stream = TcpStream::connect(address).await.expect("connected");
                let headers = "Origin: http://a\r\nAccess-Control-Request-Method: GET\r\n";
                let request = format!("OPTIONS {target} HTTP/1.0\r\n{headers}\r\n");
                stream.write_all(request.as_bytes()).await.expect("sent");
                let mut response = String::new();
                stream.read_to_string(&mut response).await.expect("read");
                assert!(
                    response.starts_with(&format!("HTTP/1.0 {status}")),
                    "{gateway:?}: {response}"
                );
            }
        }
        let counted = running.runtime.take_statistics().await.endpoints;
        let row = counted.iter().find(|it| it.endpoint == "/item/{id}");
        let statuses = row.map(|it| it.status.clone());
        assert_eq!(statuses, Some([(204, 1), (405, 1)].into()), "{gateway:?}");
        running.runtime.shutdown(Duration::from_secs(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_request_outlasts_the_drain_timeout_and_two_versions() {
    for gateway in gateways() {
        let backend = MockBackend::start().await;
        let running = TestRuntime::start_with(gateway.clone(), |options| {
            options.drain_timeout = Duration::ZERO;
            options.krakend_stop_timeout = Duration::ZERO;
        });
        let running = running.await;
        let apply = async |name| {
            let document = backend.document_with(name, json!({"timeout": "1h"}));
            running.runtime.apply(&document).await.expect("applied")
        };
        apply("v0").await;
        let url = running.url("/held");
        let in_flight = tokio::spawn(async move { crate::support::get(&client(), &url).await });
        eventually("the request is in flight", async || {
            backend.calls("/held") == 1
        })
        .await;
        apply("v1").await;
        apply("v2").await;
        backend.release();
        let (status, _) = in_flight.await.expect("a task").expect("a response");
        assert_eq!(
            (status, backend.calls("/held")),
            (StatusCode::OK, 1),
            "{gateway:?}"
        );
        running.runtime.shutdown(Duration::from_secs(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_stalls_in_its_body_gets_408_and_loses_its_connection() {
    for kind in gateways() {
        let backend = MockBackend::start().await;
        let running = TestRuntime::start_with(kind, |options| {
            options.connection_limits.send_timeout = Duration::from_millis(300);
        })
        .await;
        let document = backend.document_with("v0", json!({"timeout": "1h"}));
        running.apply(&document).await;
        let connecting = TcpStream::connect(running.runtime.local_addr());
        let mut stream = connecting.await.expect("connected");
        let request = b"POST /send HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\nab";
        stream.write_all(request).await.expect("written");
        let mut response = String::new();
        let reading = stream.read_to_string(&mut response);
        let closed = tokio::time::timeout(Duration::from_secs(30), reading).await;
        closed.expect("closed in time").expect("read");
        assert!(response.starts_with("HTTP/1.1 408"), "{response}");
        running.runtime.shutdown(Duration::from_secs(2)).await;
    }
}

#[tokio::test]
async fn a_get_that_outlasts_the_write_timeout_reaches_its_backend_once() {
    for kind in gateways() {
        let backend = MockBackend::start().await;
        let running = TestRuntime::start(kind).await;
        let document = backend.document_with("v0", json!({"write_timeout": "2s"}));
        running.apply(&document).await;
        // The slow request must find a pooled connection.
        let client = client();
        let _ = crate::support::get(&client, &running.url("/pass")).await;
        let release_late = async {
            eventually("the backend is called", async || backend.calls("/held") > 0).await;
            tokio::time::sleep(Duration::from_millis(2_200)).await;
            backend.release();
        };
        let url = running.url("/held");
        let _ = tokio::join!(crate::support::get(&client, &url), release_late);
        assert_eq!(backend.calls("/held"), 1);
        running.runtime.shutdown(Duration::from_secs(2)).await;
    }
}

#[tokio::test]
async fn a_get_that_ends_each_connection_is_replayed_at_most_once() {
    for kind in gateways() {
        let backend = MockBackend::start().await;
        let running = TestRuntime::start(kind).await;
        // KrakenD closes the connection of a response that comes after this timeout.
        let document = backend.document_with("v0", json!({"write_timeout": "200ms"}));
        running.apply(&document).await;
        let client = client();
        let url = running.url("/pass");
        let filling_pool = (0..32).map(|_| crate::support::get(&client, &url));
        futures::future::join_all(filling_pool).await;
        let _ = crate::support::get(&self::client(), &running.url("/slow")).await;
        assert!((1..=2).contains(&backend.calls("/slow")));
        running.runtime.shutdown(Duration::from_secs(2)).await;
    }
}
