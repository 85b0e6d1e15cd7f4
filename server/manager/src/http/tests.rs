//! Tests that send requests directly to the router of an in-process manager, bypassing the network.

use std::{future::Future, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::ConnectInfo,
    http::{HeaderMap, Request, StatusCode, header},
    response::Response,
};
use http_body_util::BodyExt;
use krakend_domain::{Command, Digest, TokenRecord, TokenRole};
use krakend_test_tools::wait_until;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tower::ServiceExt;
use uuid::Uuid;

use super::{
    ApiContext, handlers::managers::transfer_intent, middleware::deadline::request_deadline,
    router, server::listener::PeerInfo,
};
use crate::{
    app, clock, control,
    propose::propose,
    settings::{ManagerConfig, PartialSettings},
    watch,
};

/// A timeout that is long enough for any step, even on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// An in-process manager that forms a single-member group.
pub struct TestManager {
    pub api: Arc<ApiContext>,
    router: Router,
    token: String,
    _dir: tempfile::TempDir,
}

async fn with_timeout<T>(description: &str, future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(TEST_TIMEOUT, future).await;
    result.unwrap_or_else(|_| panic!("{description} takes too long"))
}

impl TestManager {
    pub async fn start() -> Self {
        let _ = krakend_connect::crypto_provider().install_default();
        let dir = tempfile::tempdir().expect("a directory");
        let (file, data) = (dir.path().join("settings.yml"), dir.path().join("data"));
        let text = format!(
            "advertise: 127.0.0.1\ndata_dir: {}\nlisten_http: 127.0.0.1:0\nlisten_nodes: 127.0.0.1:{}\nlisten_managers: 127.0.0.1:0\n",
            data.display(),
            krakend_test_ports::reserve()
        );
        std::fs::write(&file, text).expect("written");
        let no_env = std::iter::empty();
        let settings =
            ManagerConfig::load(PartialSettings::default(), no_env, Some(&file)).expect("settings");
        let (opened, _) = app::open(settings).await.expect("opened");
        let api = opened.api;
        tokio::spawn(control::run(opened.control));
        tokio::spawn(watch::run(
            api.watch.clone(),
            api.group.clone(),
            api.stop.clone(),
        ));
        tokio::spawn(super::auth::request_log::run(api.clone()));
        let token = data.join("admin-token");
        wait_until("the first token", || token.exists()).await;
        let token = std::fs::read_to_string(token).expect("a token");
        Self {
            router: router(api.clone()),
            api,
            token: token.trim().to_owned(),
            _dir: dir,
        }
    }

    pub fn send(
        &self,
        request: &str,
        key: Option<&str>,
    ) -> impl Future<Output = Response> + Send + use<> {
        let (method, uri) = request.split_once(' ').expect("method and path");
        let mut request = Request::builder()
            .method(method)
            .uri(uri)
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token));
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        let request = request.body(Body::empty()).expect("a request");
        let response = self.router.clone().oneshot(request);
        async move { response.await.expect("an answer") }
    }

    /// Sends a request with a JSON body. A publication creates the first version.
    pub async fn send_json(&self, method: &str, path: &str, body: String) -> Response {
        let request = Request::builder().method(method).uri(path);
        let mut request = request
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token))
            .header(header::CONTENT_TYPE, "application/json");
        if path.contains("/versions") {
            request = request.header(header::IF_NONE_MATCH, "*");
        }
        let request = request.body(Body::from(body)).expect("a request");
        let response = self.router.clone().oneshot(request).await;
        response.expect("an answer")
    }

    /// Signs in as the dashboard does, with a simulated client address.
    async fn sign_in(&self, token: &str) -> Response {
        let address = ([192, 0, 2, 1], 50_000).into();
        let peer = PeerInfo {
            address,
            is_tls: true,
            slot: None,
        };
        let request = Request::post("/v1/session").extension(ConnectInfo(peer));
        let body = serde_json::json!({ "token": token }).to_string();
        let request = request.body(Body::from(body)).expect("a request");
        self.router
            .clone()
            .oneshot(request)
            .await
            .expect("an answer")
    }

    /// Sends a GET request that is authenticated only by the cookie from `login`.
    async fn get_with_cookie(&self, path: &str, login: &Response) -> Response {
        self.send_with_cookie("GET", path, login).await
    }

    async fn send_with_cookie(&self, method: &str, path: &str, login: &Response) -> Response {
        let cookie = login.headers()[header::SET_COOKIE].to_str().expect("text");
        let cookie = cookie.split(';').next().expect("a cookie");
        let request = Request::builder().method(method).uri(path);
        let request = request.header(header::COOKIE, cookie);
        let request = request.body(Body::empty()).expect("a request");
        self.router
            .clone()
            .oneshot(request)
            .await
            .expect("an answer")
    }

    pub async fn stop(self) {
        self.api.stop.cancel();
        self.api.group.crash().await;
    }
}

async fn json_body(response: Response) -> Value {
    let body = response.into_body().collect().await.expect("a body");
    serde_json::from_slice(&body.to_bytes()).expect("JSON")
}

async fn assert_problem(response: Response, status: StatusCode, kind: &str) {
    assert_eq!(response.status(), status);
    let body = json_body(response).await;
    let body = body["type"].as_str().expect("a type");
    assert!(body.ends_with(kind), "{body}");
}

/// Returns the stream's next chunk, or `None` once it has ended.
async fn next_chunk(stream: &mut Body) -> Option<String> {
    let frame = with_timeout("the stream", stream.frame()).await?;
    let data = frame.expect("a frame").into_data().expect("data");
    Some(String::from_utf8_lossy(&data).into_owned())
}

/// Returns the next ticket from a browser session's event stream.
async fn next_ticket(stream: &mut Body) -> String {
    loop {
        let text = next_chunk(stream).await.expect("a ticket");
        if let Some((_, data)) = text.split_once("event: ticket\ndata: ") {
            return data.lines().next().expect("a line").to_owned();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quarantined_manager_feeds_no_streams_and_no_blocking_reads() {
    let manager = TestManager::start().await;
    let stream = manager.send("GET /v1/events?after=0", None).await;
    assert_eq!(stream.status(), StatusCode::OK);
    let mut stream = stream.into_body();
    let first = next_chunk(&mut stream).await.expect("what has happened");
    assert!(first.contains("id: "), "{first}");
    let index = manager.api.group.stale().applied_index;
    let blocking = format!("GET /v1/fleets?index={index}&wait=60s");
    let blocking_read = tokio::spawn(manager.send(&blocking, None));
    wait_until("a read that waits", || {
        manager.api.shared.blocking_reads.in_use() == 1
    })
    .await;

    manager.api.group.quarantine().await;
    let create = Command::CreateFleet {
        name: "edge".parse().expect("a name"),
        by: "admin".into(),
    };
    propose(&manager.api.group, create).await.expect("written");

    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    let response = with_timeout("the blocking read", blocking_read)
        .await
        .expect("no panic");
    assert_problem(response, unavailable, "quarantined").await;
    while let Some(text) = next_chunk(&mut stream).await {
        assert!(!text.contains("fleet_created"), "{text}");
    }
    for path in [
        "events",
        "events?after=0",
        "fleets",
        "fleets?consistency=stale",
    ] {
        let response = manager.send(&format!("GET /v1/{path}"), None).await;
        assert_problem(response, unavailable, "quarantined").await;
    }
    manager.stop().await;
}

/// A browser does not send its cookie to a manager with another host name, so it signs in there with a ticket.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_continues_a_browser_session_without_extending_it() {
    let manager = TestManager::start().await;
    let has_trail = || {
        manager
            .api
            .group
            .inspect(|state| !state.is_below_oldest_level())
    };
    wait_until("an audit trail", has_trail).await;
    let id = Uuid::from_u128(7);
    let create = Command::CreateToken(TokenRecord {
        id,
        name: "reader".into(),
        role: TokenRole::Viewer,
        sha256: Digest(Sha256::digest(b"reader").into()),
        created_by: "admin".into(),
        expires_ms: None,
    });
    let created = propose(&manager.api.group, create).await;
    created.expect("written");

    let token_login = manager.sign_in("reader").await;
    let mut stream = manager
        .get_with_cookie("/v1/events", &token_login)
        .await
        .into_body();
    let ticket = next_ticket(&mut stream).await;
    // Wait, so that a new session would expire at least a second later than the first.
    let started_s = clock::now_ms() / 1000;
    wait_until("the next second", || clock::now_ms() / 1000 > started_s).await;
    let ticket_login = manager.sign_in(&ticket).await;
    assert_eq!(ticket_login.status(), StatusCode::OK);
    let first = json_body(manager.get_with_cookie("/v1/session", &token_login).await).await;
    let second = json_body(manager.get_with_cookie("/v1/session", &ticket_login).await).await;
    assert!(first["expires_at"].is_string(), "{first}");
    assert_eq!(first, second);
    let body = manager.send("GET /v1/audit?action=log-in&actor=reader", None);
    let body = json_body(body.await).await;
    assert_eq!(body["records"].as_array().map(Vec::len), Some(2), "{body}");

    let by = "admin".into();
    let revoked = propose(&manager.api.group, Command::RevokeToken { id, by }).await;
    revoked.expect("written");
    let rejected = manager.sign_in(&ticket).await;
    assert_problem(rejected, StatusCode::UNAUTHORIZED, "bad-token").await;
    let guessing = async {
        loop {
            let response = manager.sign_in(&ticket).await;
            if response.status() != StatusCode::UNAUTHORIZED {
                return response;
            }
        }
    };
    let throttled = with_timeout("being slowed", guessing).await;
    assert_problem(throttled, StatusCode::TOO_MANY_REQUESTS, "too-many-guesses").await;
    manager.stop().await;
}

/// Each error message says what to do next.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_a_revoked_and_an_unknown_token_are_told_apart() {
    let manager = TestManager::start().await;
    let api = &manager.api;
    let has_trail = || api.group.inspect(|state| !state.is_below_oldest_level());
    wait_until("an audit trail", has_trail).await;
    let text = |id: Uuid| {
        api.trust
            .ring()
            .in_use()
            .token_text(id, krakend_domain::FEATURE_LEVEL)
    };
    let [expired_id, revoked_id, unknown_id] = [7, 8, 9].map(Uuid::from_u128);
    for (id, expires_ms) in [(expired_id, Some(clock::now_ms() + 1)), (revoked_id, None)] {
        let create = Command::CreateToken(TokenRecord {
            id,
            name: "robot".into(),
            role: TokenRole::Viewer,
            sha256: Digest(Sha256::digest(text(id).as_bytes()).into()),
            created_by: "admin".into(),
            expires_ms,
        });
        propose(&api.group, create).await.expect("written");
    }
    let revoke = format!("DELETE /v1/tokens/{revoked_id}");
    let revoked = manager.send(&revoke, None).await;
    assert_eq!(revoked.status(), StatusCode::NO_CONTENT);
    wait_until("its end", || {
        api.group.inspect(|state| {
            let expired = state.token(expired_id).and_then(|token| token.expires_ms);
            Some(clock::group_time_ms(state)) > expired
        })
    })
    .await;
    for (id, expected) in [
        (expired_id, "this token expired at 2"),
        (revoked_id, "this token was revoked at 2"),
        (unknown_id, "unknown token"),
    ] {
        let rejected = manager.sign_in(&text(id)).await;
        assert_eq!(rejected.status(), StatusCode::UNAUTHORIZED, "{expected}");
        let body = json_body(rejected).await;
        let detail = body["detail"].as_str().expect("a text");
        assert!(detail.starts_with(expected), "{detail}");
    }
    manager.stop().await;
}

/// A copied cookie is useless after the sign-out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signing_out_ends_the_session_with_its_streams_and_tickets_and_no_other() {
    let manager = TestManager::start().await;
    let has_trail = || {
        manager
            .api
            .group
            .inspect(|state| !state.is_below_oldest_level())
    };
    wait_until("an audit trail", has_trail).await;
    let token = manager.token.clone();
    let [mine, other] = [manager.sign_in(&token).await, manager.sign_in(&token).await];
    let mut stream = manager
        .get_with_cookie("/v1/events", &mine)
        .await
        .into_body();
    let ticket = next_ticket(&mut stream).await;
    let sign_out = manager
        .send_with_cookie("DELETE", "/v1/session", &mine)
        .await;
    assert_eq!(sign_out.status(), StatusCode::NO_CONTENT);

    let rejected = manager.get_with_cookie("/v1/session", &mine).await;
    assert_problem(rejected, StatusCode::UNAUTHORIZED, "unauthenticated").await;
    let rejected = manager.sign_in(&ticket).await;
    assert_problem(rejected, StatusCode::UNAUTHORIZED, "unauthenticated").await;
    while next_chunk(&mut stream).await.is_some() {}
    let still_valid = manager.get_with_cookie("/v1/session", &other).await;
    assert_eq!(still_valid.status(), StatusCode::OK);
    let body = manager.send("GET /v1/audit?action=log-out", None).await;
    let body = json_body(body).await;
    assert_eq!(body["records"].as_array().map(Vec::len), Some(1), "{body}");
    manager.stop().await;
}

/// A manager may crash between the transfer and the entry that records it, and its client then retries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_transfer_is_recorded_and_not_repeated() {
    let manager = TestManager::start().await;
    let request = "POST /v1/leadership";
    let response = manager.send(request, Some("other")).await;
    assert_problem(response, StatusCode::CONFLICT, "no-successor").await;

    let me = manager.api.group.identity().manager_id;
    let admin = manager.api.group.group_id().expect("a group");
    let deadline = request_deadline(&HeaderMap::new()).expect("the usual time");
    let recorded =
        transfer_intent::record(&manager.api, &format!("{admin}:one"), me, deadline).await;
    assert!(recorded.is_ok(), "noted");
    for replayed in [false, true] {
        let response = manager.send(request, Some("one")).await;
        assert_eq!(response.status(), StatusCode::OK);
        let has_replay_header = response.headers().contains_key("idempotent-replayed");
        assert_eq!(has_replay_header, replayed);
        assert_eq!(json_body(response).await["leader_id"], me.to_string());
    }
    let body = manager.send(
        "GET /v1/events?history=true&kind=leadership_transferred",
        None,
    );
    let body = json_body(body.await).await;
    assert_eq!(body["events"].as_array().map(Vec::len), Some(1), "{body}");
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_reads_fall_back_to_minute_steps_without_a_leader() {
    let manager = TestManager::start().await;
    let request = "GET /v1/statistics?step=10s&range_s=300&endpoint=/a";
    let body = json_body(manager.send(request, None).await).await;
    assert_eq!(body["step_ms"], 10_000, "{body}");

    manager.api.nodes.sessions.live_statistics.stop();
    let rejected = manager.send(request, None).await;
    assert_problem(rejected, StatusCode::SERVICE_UNAVAILABLE, "no-leader").await;
    let stale = manager.send(&format!("{request}&consistency=stale"), None);
    let body = json_body(stale.await).await;
    assert_eq!(body["step_ms"], 60_000, "{body}");
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_page_has_a_new_nonce_for_styles_only() {
    let manager = TestManager::start().await;
    let mut rules = Vec::new();
    for _ in 0..2 {
        let response = manager.send("GET /", None).await;
        let policy = response.headers()["content-security-policy"].to_str();
        let all = policy.expect("text").split("; ");
        rules.extend(all.filter(|it| it.contains("'nonce-")).map(str::to_owned));
    }
    assert!(
        rules.iter().all(|it| it.starts_with("style-src ")),
        "{rules:?}"
    );
    assert!(rules.len() == 2 && rules[0] != rules[1], "{rules:?}");
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_security_policy_forbids_inline_scripts_and_styles() {
    let manager = TestManager::start().await;
    for path in ["/", "/nodes", "/assets/none.js", "/v1/fleets", "/v1/none"] {
        let response = manager.send(&format!("GET {path}"), None).await;
        let policy = response.headers()["content-security-policy"].to_str();
        let rules = policy.expect("text").split("; ");
        let policy: Vec<_> = rules.filter_map(|it| it.split(" 'nonce-").next()).collect();
        for rule in [
            "default-src 'self'",
            "script-src 'self' 'wasm-unsafe-eval'",
            "style-src 'self'",
            "frame-ancestors 'none'",
        ] {
            assert!(policy.contains(&rule), "{path}: {rule} in {policy:?}");
        }
    }
    manager.stop().await;
}
