//! Requests to a whole manager in this process, past its ports.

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
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tower::ServiceExt;
use uuid::Uuid;

use super::{Api, deadline::deadline, router, stall::Peer, succession};
use crate::{
    app, clock, control,
    propose::propose,
    settings::{Partial, Settings},
    watch,
};

/// Longer than anything takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

/// A group of one.
pub struct Manager {
    pub api: Arc<Api>,
    router: Router,
    token: String,
    _dir: tempfile::TempDir,
}

async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(PATIENCE, future).await;
    done.unwrap_or_else(|_| panic!("{what} takes too long"))
}

pub async fn until(what: &str, seen: impl Fn() -> bool) {
    let looking = async {
        while !seen() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    soon(what, looking).await;
}

impl Manager {
    pub async fn start() -> Self {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let dir = tempfile::tempdir().expect("a directory");
        let (file, data) = (dir.path().join("settings.yml"), dir.path().join("data"));
        let text = format!(
            "advertise: 127.0.0.1\ndata_dir: {}\nlisten_http: 127.0.0.1:0\nlisten_nodes: 127.0.0.1:{}\nlisten_managers: 127.0.0.1:0\n",
            data.display(),
            krakend_test_ports::reserve()
        );
        std::fs::write(&file, text).expect("written");
        let none = std::iter::empty();
        let settings = Settings::load(Partial::default(), none, Some(&file)).expect("settings");
        let (opened, _) = app::open(settings).await.expect("opened");
        let api = opened.api;
        tokio::spawn(control::run(opened.control));
        tokio::spawn(watch::run(
            api.watch.clone(),
            api.group.clone(),
            api.stop.clone(),
        ));
        let token = data.join("admin-token");
        until("the first token", || token.exists()).await;
        let token = std::fs::read_to_string(token).expect("a token");
        Self {
            router: router(api.clone()),
            api,
            token: token.trim().to_owned(),
            _dir: dir,
        }
    }

    pub fn ask(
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
        let answer = self.router.clone().oneshot(request);
        async move { answer.await.expect("an answer") }
    }

    /// With a body, and as a first version where it is a publication.
    pub async fn tell(&self, method: &str, path: &str, body: String) -> Response {
        let request = Request::builder().method(method).uri(path);
        let request = request
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token))
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::IF_NONE_MATCH, "*");
        let request = request.body(Body::from(body)).expect("a request");
        let answer = self.router.clone().oneshot(request).await;
        answer.expect("an answer")
    }

    /// As the dashboard does, from an address.
    async fn sign_in(&self, token: &str) -> Response {
        let address = ([192, 0, 2, 1], 50_000).into();
        let peer = Peer {
            address,
            guest: None,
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

    /// With the cookie that a login gave, and nothing else.
    async fn browse(&self, path: &str, login: &Response) -> Response {
        self.browse_by("GET", path, login).await
    }

    async fn browse_by(&self, method: &str, path: &str, login: &Response) -> Response {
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

async fn json(answer: Response) -> Value {
    let body = answer.into_body().collect().await.expect("a body");
    serde_json::from_slice(&body.to_bytes()).expect("JSON")
}

async fn is_refused(answer: Response, status: StatusCode, kind: &str) {
    assert_eq!(answer.status(), status);
    let told = json(answer).await;
    let told = told["type"].as_str().expect("a type");
    assert!(told.ends_with(kind), "{told}");
}

/// What a stream says next; nothing once it has ended.
async fn next(stream: &mut Body) -> Option<String> {
    let frame = soon("the stream", stream.frame()).await?;
    let data = frame.expect("a frame").into_data().expect("data");
    Some(String::from_utf8_lossy(&data).into_owned())
}

/// The first that the stream of a browser's session brings.
async fn ticket(stream: &mut Body) -> String {
    loop {
        let text = next(stream).await.expect("a ticket");
        if let Some((_, data)) = text.split_once("event: ticket\ndata: ") {
            return data.lines().next().expect("a line").to_owned();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quarantined_manager_feeds_no_streams_and_no_blocking_reads() {
    let manager = Manager::start().await;
    let stream = manager.ask("GET /v1/events?after=0", None).await;
    assert_eq!(stream.status(), StatusCode::OK);
    let mut stream = stream.into_body();
    let first = next(&mut stream).await.expect("what has happened");
    assert!(first.contains("id: "), "{first}");
    let index = manager.api.group.stale().applied_index;
    let blocking = format!("GET /v1/fleets?index={index}&wait=60s");
    let waiting = tokio::spawn(manager.ask(&blocking, None));
    until("a read that waits", || {
        manager.api.shared.waiting.taken() == 1
    })
    .await;

    manager.api.group.quarantine().await;
    let create = Command::CreateFleet {
        name: "edge".parse().expect("a name"),
        by: "admin".into(),
    };
    propose(&manager.api.group, create).await.expect("written");

    let refused = StatusCode::SERVICE_UNAVAILABLE;
    let answer = soon("the blocking read", waiting).await.expect("no panic");
    is_refused(answer, refused, "quarantined").await;
    while let Some(text) = next(&mut stream).await {
        assert!(!text.contains("fleet_created"), "{text}");
    }
    for path in [
        "events",
        "events?after=0",
        "fleets",
        "fleets?consistency=stale",
    ] {
        let answer = manager.ask(&format!("GET /v1/{path}"), None).await;
        is_refused(answer, refused, "quarantined").await;
    }
    manager.stop().await;
}

/// To a browser a manager under another host name is one that it has no cookie of.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_browser_s_session_goes_on_elsewhere_by_its_ticket_and_no_longer_than_here() {
    let manager = Manager::start().await;
    let has_trail = || manager.api.group.inspect(|state| !state.is_forming());
    until("an audit trail", has_trail).await;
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

    let here = manager.sign_in("reader").await;
    let mut stream = manager.browse("/v1/events", &here).await.into_body();
    let ticket = ticket(&mut stream).await;
    // A new session would end a second later at least.
    let began_s = clock::now_ms() / 1000;
    until("the next second", || clock::now_ms() / 1000 > began_s).await;
    let there = manager.sign_in(&ticket).await;
    assert_eq!(there.status(), StatusCode::OK);
    let first = json(manager.browse("/v1/session", &here).await).await;
    let second = json(manager.browse("/v1/session", &there).await).await;
    assert!(first["expires_at"].is_string(), "{first}");
    assert_eq!(first, second);
    let told = manager.ask("GET /v1/audit?action=log-in&actor=reader", None);
    let told = json(told.await).await;
    assert_eq!(told["records"].as_array().map(Vec::len), Some(2), "{told}");

    let by = "admin".into();
    let revoked = propose(&manager.api.group, Command::RevokeToken { id, by }).await;
    revoked.expect("written");
    let refused = manager.sign_in(&ticket).await;
    is_refused(refused, StatusCode::UNAUTHORIZED, "bad-token").await;
    let guessing = async {
        loop {
            let answer = manager.sign_in(&ticket).await;
            if answer.status() != StatusCode::UNAUTHORIZED {
                return answer;
            }
        }
    };
    let slowed = soon("being slowed", guessing).await;
    is_refused(slowed, StatusCode::TOO_MANY_REQUESTS, "too-many-guesses").await;
    manager.stop().await;
}

/// Each says what to do next.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_a_revoked_and_an_unknown_token_are_told_apart() {
    let manager = Manager::start().await;
    let api = &manager.api;
    let has_trail = || api.group.inspect(|state| !state.is_forming());
    until("an audit trail", has_trail).await;
    let text = |id: Uuid| api.trust.ring().in_use().token_text(id);
    let [old, gone, stranger] = [7, 8, 9].map(Uuid::from_u128);
    for (id, expires_ms) in [(old, Some(clock::now_ms() + 1)), (gone, None)] {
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
    let revoke = format!("DELETE /v1/tokens/{gone}");
    let revoked = manager.ask(&revoke, None).await;
    assert_eq!(revoked.status(), StatusCode::NO_CONTENT);
    until("its end", || {
        api.group.inspect(|state| {
            let expired = state.token(old).and_then(|token| token.expires_ms);
            Some(clock::decide_ms(state)) > expired
        })
    })
    .await;
    for (id, why) in [
        (old, "this token expired at 2"),
        (gone, "this token was revoked at 2"),
        (stranger, "unknown token"),
    ] {
        let refused = manager.sign_in(&text(id)).await;
        assert_eq!(refused.status(), StatusCode::UNAUTHORIZED, "{why}");
        let told = json(refused).await;
        let detail = told["detail"].as_str().expect("a text");
        assert!(detail.starts_with(why), "{detail}");
    }
    manager.stop().await;
}

/// Whoever has copied the cookie has nothing any more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signing_out_ends_the_session_with_its_streams_and_tickets_and_no_other() {
    let manager = Manager::start().await;
    let has_trail = || manager.api.group.inspect(|state| !state.is_forming());
    until("an audit trail", has_trail).await;
    let token = manager.token.clone();
    let [mine, other] = [manager.sign_in(&token).await, manager.sign_in(&token).await];
    let mut stream = manager.browse("/v1/events", &mine).await.into_body();
    let ticket = ticket(&mut stream).await;
    let out = manager.browse_by("DELETE", "/v1/session", &mine).await;
    assert_eq!(out.status(), StatusCode::NO_CONTENT);

    let refused = manager.browse("/v1/session", &mine).await;
    is_refused(refused, StatusCode::UNAUTHORIZED, "unauthenticated").await;
    let refused = manager.sign_in(&ticket).await;
    is_refused(refused, StatusCode::UNAUTHORIZED, "unauthenticated").await;
    while next(&mut stream).await.is_some() {}
    let goes_on = manager.browse("/v1/session", &other).await;
    assert_eq!(goes_on.status(), StatusCode::OK);
    let told = manager.ask("GET /v1/audit?action=log-out", None).await;
    let told = json(told).await;
    assert_eq!(told["records"].as_array().map(Vec::len), Some(1), "{told}");
    manager.stop().await;
}

/// Between the change and the entry that tells of it a manager may die. Its client tries again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_that_was_interrupted_is_told_of_and_not_made_again() {
    let manager = Manager::start().await;
    let give = "POST /v1/leadership";
    let answer = manager.ask(give, Some("other")).await;
    is_refused(answer, StatusCode::CONFLICT, "no-successor").await;

    let me = manager.api.group.identity().manager_id;
    let admin = manager.api.group.group_id().expect("a group");
    let until = deadline(&HeaderMap::new()).expect("the usual time");
    let noted = succession::begin(&manager.api, &format!("{admin}:one"), me, until).await;
    assert!(noted.is_ok(), "noted");
    for replayed in [false, true] {
        let answer = manager.ask(give, Some("one")).await;
        assert_eq!(answer.status(), StatusCode::OK);
        let labelled = answer.headers().contains_key("idempotent-replayed");
        assert_eq!(labelled, replayed);
        assert_eq!(json(answer).await["leader_id"], me.to_string());
    }
    let told = manager.ask(
        "GET /v1/events?history=true&kind=leadership_transferred",
        None,
    );
    let told = json(told.await).await;
    assert_eq!(told["events"].as_array().map(Vec::len), Some(1), "{told}");
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_seconds_that_no_leader_tells_are_minutes_for_whoever_takes_old_data() {
    let manager = Manager::start().await;
    let ask = "GET /v1/statistics?step=10s&range_s=300&endpoint=/a";
    let told = json(manager.ask(ask, None).await).await;
    assert_eq!(told["step_ms"], 10_000, "{told}");

    manager.api.nodes.sessions.last_minutes.end();
    let refused = manager.ask(ask, None).await;
    is_refused(refused, StatusCode::SERVICE_UNAVAILABLE, "no-leader").await;
    let stale = manager.ask(&format!("{ask}&consistency=stale"), None);
    let told = json(stale.await).await;
    assert_eq!(told["step_ms"], 60_000, "{told}");
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_script_and_no_style_runs_from_within_the_text_of_what_is_served() {
    let manager = Manager::start().await;
    for path in ["/", "/nodes", "/assets/none.js", "/v1/fleets", "/v1/none"] {
        let answer = manager.ask(&format!("GET {path}"), None).await;
        let policy = answer.headers()["content-security-policy"].to_str();
        let policy: Vec<_> = policy.expect("text").split("; ").collect();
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
