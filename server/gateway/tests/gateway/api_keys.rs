//! Tests API keys and revoked tokens, with the store that a node fills.

use http_body_util::{BodyExt as _, Empty};
use hyper::Request;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use crate::raw::{self, TEST_TIMEOUT, read_head, status};
use crate::support::{MockBackend, TestGateway};
use crate::tokens;

impl TestGateway {
    /// Accepts `key`, under the name `name`, until the Unix time `end_ms`.
    pub fn set_key(&self, name: &str, key: &str, role: &str, end_ms: u64) {
        let store = self.engine.access();
        store.set_key(Sha256::digest(key).into(), name, &[role.into()], end_ms);
        store.notify_streams();
    }

    pub fn revoke_tokens(&self, claim: &str, value: &str) {
        let store = self.engine.access();
        store.set_revocation(claim, value, Some(u64::MAX));
        store.notify_streams();
    }
}

/// The options that admit a stream or a WebSocket, the header that passes them, and a way to revoke it.
pub type RevocableAccess = (Value, String, fn(&TestGateway));

/// The gateway must have the key `k-1`.
pub fn revocable_accesses(key_file: &std::path::Path) -> [RevocableAccess; 2] {
    let validator =
        json!({"alg": "HS256", "jwk_local_path": key_file, "disable_jwk_security": true});
    [
        (json!({"auth/api-keys": {}}), "k-1".into(), |it| {
            it.set_key("acme", "k-1", "gold", 0);
        }),
        (
            json!({"auth/validator": validator}),
            tokens::token("k", &json!({"sub": "eve"})),
            |it| it.revoke_tokens("sub", "eve"),
        ),
    ]
}

fn serve(backend: &MockBackend) -> TestGateway {
    let endpoint = |path: &str, extra: Value| json!({"endpoint": path, "input_headers": ["*"], "input_query_strings": ["*"], "backend": [{"url_pattern": "/user"}], "extra_config": extra});
    let document = json!({
        "version": 3,
        "host": [format!("http://{}", backend.address)],
        "extra_config": {"auth/api-keys": {"propagate_role": "X-Role", "keys": [{"key": "in-file", "roles": ["free", "gold"]}]}},
        "endpoints": [
            endpoint("/gold", json!({"auth/api-keys": {"roles": ["gold"]}})),
            endpoint("/query", json!({"auth/api-keys": {"strategy": "query_string"}})),
            endpoint("/open", json!({})),
        ],
    });
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(&document.to_string());
    gateway
}

async fn status_with_key(gateway: &TestGateway, key: &str) -> u16 {
    let header = format!("Authorization: Bearer {key}\r\n");
    status(&gateway.exchange("GET /gold", &header).await)
}

/// Whether each count names a key and an endpoint, and its requests, errors and rejections.
fn take_usage(gateway: &TestGateway) -> Vec<(bool, bool, [u64; 3])> {
    let taken = gateway.engine.access().take_usage(usize::MAX).into_iter();
    let mut counted = Vec::from_iter(taken.map(|usage| {
        let counts = [usage.requests, usage.errors, usage.rejections];
        (usage.digest.is_some(), usage.endpoint.is_some(), counts)
    }));
    counted.sort_unstable();
    counted
}

#[tokio::test]
async fn a_rejection_by_a_limit_of_the_service_or_of_the_endpoint_counts_once_for_its_key() {
    let backend = MockBackend::start().await;
    let limit =
        json!({"client_max_rate": 1, "every": "1h", "strategy": "header", "key": "Authorization"});
    for (service, endpoint, expected) in [
        (
            json!({"auth/api-keys": {}, "qos/ratelimit/service/redis": limit}),
            json!({"auth/api-keys": {}}),
            vec![(true, false, [1, 1, 1]), (true, true, [1, 0, 0])],
        ),
        (
            json!({"auth/api-keys": {}}),
            json!({"auth/api-keys": {}, "qos/ratelimit/router/redis": limit}),
            vec![(true, true, [2, 1, 1])],
        ),
    ] {
        let gateway = TestGateway::unconfigured();
        let document = json!({
            "version": 3, "host": [format!("http://{}", backend.address)], "extra_config": service,
            "endpoints": [{"endpoint": "/gold", "backend": [{"url_pattern": "/user"}], "extra_config": endpoint}],
        });
        gateway.apply_document(&document.to_string());
        gateway.set_key("acme", "k-1", "gold", u64::MAX);
        assert_eq!(status_with_key(&gateway, "k-1").await, 200);
        assert_eq!(status_with_key(&gateway, "k-1").await, 429);
        assert_eq!(take_usage(&gateway), expected, "{document}");
    }
}

#[tokio::test]
async fn only_a_valid_key_with_the_role_reaches_the_backend_and_is_counted() {
    let backend = MockBackend::start().await;
    let gateway = serve(&backend);
    gateway.set_key("acme", "managed", "gold", u64::MAX);
    gateway.set_key("trial", "other-role", "free", u64::MAX);
    gateway.set_key("old", "expired", "gold", 1);
    for (key, expected) in [
        ("in-file", 200),
        ("managed", 200),
        ("other-role", 401),
        ("expired", 401),
        ("Managed", 401),
        ("", 401),
    ] {
        assert_eq!(status_with_key(&gateway, key).await, expected, "{key}");
    }
    assert_eq!(backend.request_count(), 2);
    let counted = [
        (false, true, [1, 0, 0]),
        (true, true, [1, 0, 0]),
        (true, true, [1, 1, 1]),
    ];
    assert_eq!(take_usage(&gateway), counted);

    // A key that was imported and then revoked is not revived by its copy in the configuration.
    gateway.set_key("imported", "in-file", "gold", 0);
    assert_eq!(status_with_key(&gateway, "in-file").await, 401);
}

#[tokio::test]
async fn a_backend_gets_the_checked_role_and_neither_a_forged_one_nor_the_key_of_a_query() {
    let backend = MockBackend::start().await;
    let gateway = serve(&backend);
    let headers = "Authorization: in-file\r\nX-Role: admin\r\nx_role: admin\r\n";
    for (request, uri, roles) in [
        ("GET /gold", "/user", &["gold"][..]),
        ("GET /query?a=1&key=in-file", "/user?a=1", &["ANY"]),
        ("GET /open?key=in-file&a=1", "/user?a=1", &[]),
        ("GET /open?key=colour", "/user?key=colour", &[]),
    ] {
        assert_eq!(status(&gateway.exchange(request, headers).await), 200);
        let received = backend.last_request();
        let values = ["x-role", "x_role"].map(|it| received.headers.get_all(it));
        assert_eq!(values.iter().flatten().collect::<Vec<_>>(), roles);
        assert_eq!(received.uri, uri);
    }
}

/// Sends one event, and then keeps the stream open.
async fn streaming_backend() -> std::net::SocketAddr {
    raw::backend(|mut stream| async move {
        read_head(&mut stream).await;
        let start = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n";
        stream.write_all(start).await.unwrap();
        std::future::pending::<()>().await;
    })
    .await
}

#[tokio::test]
async fn revoking_a_key_or_a_token_cuts_its_idle_stream_and_rejects_the_next_request() {
    let key_file = tokens::key_file();
    for (extra, credential, revoke) in revocable_accesses(key_file.path()) {
        let backend = streaming_backend();
        let endpoint = json!({"output_encoding": "no-op", "timeout": "1h", "extra_config": extra});
        let gateway = TestGateway::with_endpoint(backend.await, endpoint);
        gateway.set_key("acme", "k-1", "gold", u64::MAX);
        let client = Client::builder(TokioExecutor::new()).build_http();
        let open = || {
            let request = Request::get(gateway.url("/a")).header("authorization", &credential);
            client.request(request.body(Empty::<bytes::Bytes>::new()).unwrap())
        };
        let mut body = open().await.unwrap().into_body();
        assert!(body.frame().await.unwrap().is_ok(), "{extra}");

        revoke(&gateway);
        let end = timeout(TEST_TIMEOUT, body.frame()).await.expect("an end");
        assert!(matches!(end, Some(Err(_))), "{extra}: {end:?}");
        assert_eq!(open().await.unwrap().status(), 401, "{extra}");
    }
}

#[tokio::test]
async fn importing_and_revoking_a_key_of_the_configuration_cuts_its_open_stream() {
    let backend = streaming_backend().await;
    let gateway = TestGateway::unconfigured();
    let document = json!({
        "version": 3, "host": [backend], "timeout": "1h",
        "extra_config": {"auth/api-keys": {"keys": [{"key": "k-1"}]}},
        "endpoints": [{"endpoint": "/a", "output_encoding": "no-op", "backend": [{"url_pattern": "/"}], "extra_config": {"auth/api-keys": {}}}],
    });
    gateway.apply_document(&document.to_string());
    let request = Request::get(gateway.url("/a")).header("authorization", "k-1");
    let client = Client::builder(TokioExecutor::new()).build_http();
    let response = client.request(request.body(Empty::<bytes::Bytes>::new()).unwrap());
    let mut body = response.await.unwrap().into_body();
    assert!(body.frame().await.unwrap().is_ok());
    gateway.set_key("imported", "k-1", "gold", 0);
    let end = timeout(TEST_TIMEOUT, body.frame()).await.expect("an end");
    assert!(matches!(end, Some(Err(_))), "{end:?}");
}

#[tokio::test]
async fn a_change_of_roles_cuts_a_stream_only_if_its_endpoint_accepts_none_of_the_new_ones() {
    let extra = json!({"auth/api-keys": {"roles": ["gold", "silver"]}});
    let endpoint = json!({"output_encoding": "no-op", "timeout": "1h", "extra_config": extra});
    let gateway = TestGateway::with_endpoint(streaming_backend().await, endpoint);
    gateway.set_key("acme", "k-1", "gold", u64::MAX);
    let request = Request::get(gateway.url("/a")).header("authorization", "k-1");
    let client = Client::builder(TokioExecutor::new()).build_http();
    let response = client.request(request.body(Empty::<bytes::Bytes>::new()).unwrap());
    let mut body = response.await.unwrap().into_body();
    assert!(body.frame().await.unwrap().is_ok());

    gateway.set_key("acme", "k-1", "silver", u64::MAX);
    let early_end = timeout(std::time::Duration::from_millis(200), body.frame()).await;
    assert!(early_end.is_err(), "{early_end:?}");

    gateway.set_key("acme", "k-1", "free", u64::MAX);
    let end = timeout(TEST_TIMEOUT, body.frame()).await.expect("an end");
    assert!(matches!(end, Some(Err(_))), "{end:?}");
}
