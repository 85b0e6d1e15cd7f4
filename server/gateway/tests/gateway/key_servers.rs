//! Tests fetching JWKS keys and OAuth client-credentials tokens from other servers.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rcgen::PublicKeyData as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::net::TcpListener;

use crate::support::*;
use crate::tokens::{endpoint, keys, token};

#[tokio::test]
async fn a_backend_gets_a_token_that_is_fetched_once() {
    let (backend, server) = (MockBackend::start().await, KeyServer::start(&[]).await);
    let oauth_endpoint = |path: &str, token_path: &str| {
        let options = json!({
            "client_id": "a b", "client_secret": "~*", "token_url": format!("http://{}{token_path}", server.address),
            "scopes": "read,write", "endpoint_params": {"audience": ["x&y"]},
        });
        let backend =
            json!([{"url_pattern": "/user", "extra_config": {"auth/client-credentials": options}}]);
        json!({"endpoint": path, "backend": backend, "input_headers": ["*"]}).to_string()
    };
    let endpoints = [
        oauth_endpoint("/good", "/token"),
        oauth_endpoint("/body", "/in-body"),
        oauth_endpoint("/bad", "/none"),
    ];
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    let responses = (0..10).map(|_| gateway.get("/good"));
    let responses = futures::future::join_all(responses).await;
    assert!(responses.iter().all(|response| response.status == 200));
    assert_eq!(backend.last_request().headers["authorization"], "Bearer t1");
    let parameters = "audience=x%26y&grant_type=client_credentials&scope=read+write";
    assert_eq!(
        server.requests(),
        [format!("/token Basic YStiOn4lMkE= {parameters}")]
    );

    assert_eq!(gateway.get("/body").await.status, 200);
    // This token comes from the second attempt, with the credentials in the body. The server rejected the first attempt, which
    // used Basic authentication.
    assert_eq!(backend.last_request().headers["authorization"], "Bearer t3");
    let in_body = "audience=x%26y&client_id=a+b&client_secret=~%2A&grant_type=client_credentials&scope=read+write";
    assert_eq!(
        server.requests().last().unwrap(),
        &format!("/in-body  {in_body}")
    );

    let count_before = backend.request_count();
    assert_eq!(
        (gateway.get("/bad").await.status, backend.request_count()),
        (500, count_before)
    );
}

/// A mock server that serves keys and tokens, and records its requests.
struct KeyServer {
    address: std::net::SocketAddr,
    keys: Arc<Mutex<String>>,
    requests: Arc<Mutex<Vec<String>>>,
    fails: Arc<AtomicBool>,
}

impl KeyServer {
    async fn start(key_ids: &[&str]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = KeyServer {
            address: listener.local_addr().unwrap(),
            keys: Arc::new(Mutex::new(keys(key_ids))),
            requests: Arc::default(),
            fails: Arc::default(),
        };
        let (keys, requests, fails) = (
            server.keys.clone(),
            server.requests.clone(),
            server.fails.clone(),
        );
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (keys, requests, fails) = (keys.clone(), requests.clone(), fails.clone());
                let service = service_fn(move |request: Request<Incoming>| {
                    let (keys, requests) = (keys.lock().clone(), requests.clone());
                    let fails = fails.load(Ordering::SeqCst);
                    async move { Ok::<_, Infallible>(respond(request, keys, &requests, fails).await) }
                });
                let connection = hyper::server::conn::http1::Builder::new();
                tokio::spawn(connection.serve_connection(TokioIo::new(stream), service));
            }
        });
        server
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().clone()
    }

    fn fetches(&self) -> usize {
        self.requests().len()
    }
}

async fn respond(
    request: Request<Incoming>,
    keys: String,
    requests: &Mutex<Vec<String>>,
    fails: bool,
) -> Response<Full<bytes::Bytes>> {
    let (parts, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let secret = parts
        .headers
        .get("authorization")
        .map(|it| it.to_str().unwrap());
    let (path, secret) = (parts.uri.path(), secret.unwrap_or_default());
    let line = format!("{path} {secret} {}", String::from_utf8_lossy(&body));
    let number = {
        let mut requests = requests.lock();
        requests.push(line.trim_end().to_owned());
        requests.len()
    };
    let token = json!({"access_token": format!("t{number}"), "expires_in": 3600}).to_string();
    let (status, text) = match path {
        "/token" => (200, token),
        "/in-body" if secret.is_empty() => (200, token),
        "/keys" if !fails => (200, keys),
        _ => (400, String::new()),
    };
    let response = Response::builder().status(status);
    let response = response.header("content-type", "application/json; charset=utf-8");
    response.body(Full::from(text)).unwrap()
}

#[tokio::test]
async fn a_key_set_is_fetched_once_and_again_for_an_unknown_key_id() {
    let (backend, server) = (MockBackend::start().await, KeyServer::start(&["old"]).await);
    let url = format!("http://{}/keys", server.address);
    let endpoints = [false, true].map(|cache| {
        let path = format!("/{cache}");
        endpoint(&path, "/user", &json!({"jwk_url": url, "cache": cache}))
    });
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    let client = client();
    let status_of = async |path: &str, kid: &str| {
        let request =
            Request::get(gateway.url(path)).header("authorization", token(kid, &json!({})));
        send(&client, request).await.status
    };
    let responses =
        (0..20).map(|index| status_of(if index % 2 == 0 { "/true" } else { "/false" }, "old"));
    assert_eq!(futures::future::join_all(responses).await, [200; 20]);
    assert_eq!(server.fetches(), 1);

    *server.keys.lock() = keys(&["old", "new"]);
    let responses = ["new", "unknown", "new", "old"].map(|kid| status_of("/true", kid));
    assert_eq!(
        futures::future::join_all(responses).await,
        [200, 401, 200, 200]
    );
    // A refetch may have started before the last of these requests arrived, which then causes another.
    assert!((2..=3).contains(&server.fetches()), "{}", server.fetches());

    server.fails.store(true, Ordering::SeqCst);
    let (unknown, known) = futures::join!(status_of("/true", "another"), status_of("/true", "new"));
    assert_eq!((unknown, known), (401, 200));
}

/// Starts a TLS-terminating proxy in front of a plain server. Returns the proxy's address, its certificate file and the
/// fingerprint of its key.
async fn start_tls_proxy(
    server: std::net::SocketAddr,
) -> (std::net::SocketAddr, tempfile::NamedTempFile, String) {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), certified.cert.pem()).unwrap();
    let fingerprint = Sha256::digest(certified.signing_key.subject_public_key_info());
    let fingerprint = BASE64_URL_SAFE.encode(fingerprint);
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(certified.signing_key.serialize_der().into());
    let provider = Arc::new(krakend_connect::crypto_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certified.cert.der().clone()], key)
        .unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let mut client = acceptor.accept(stream).await?;
                let mut server = tokio::net::TcpStream::connect(server).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    (address, file, fingerprint)
}

#[tokio::test]
async fn a_key_server_must_be_certified_unless_that_is_switched_off() {
    let (backend, server) = (MockBackend::start().await, KeyServer::start(&["k"]).await);
    let (address, ca_file, fingerprint) = start_tls_proxy(server.address).await;
    let endpoint_with = |path: &str, options: Value| {
        let mut validator = json!({"jwk_url": format!("https://{address}/keys")});
        let members = validator.as_object_mut().unwrap();
        members.extend(options.as_object().unwrap().clone());
        endpoint(path, "/user", &validator)
    };
    let other = BASE64_URL_SAFE.encode([7; 32]);
    let endpoints = [
        endpoint_with("/strict", json!({"disable_jwk_security": false})),
        endpoint_with("/any", json!({})),
        endpoint_with(
            "/known",
            json!({"disable_jwk_security": false, "jwk_local_ca": ca_file.path()}),
        ),
        endpoint_with("/pinned", json!({"jwk_fingerprints": [other, fingerprint]})),
        endpoint_with("/pinned-otherwise", json!({"jwk_fingerprints": [other]})),
    ];
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    for (path, status) in [
        ("/strict", 401),
        ("/any", 200),
        ("/known", 200),
        ("/pinned", 200),
        ("/pinned-otherwise", 401),
    ] {
        let request =
            Request::get(gateway.url(path)).header("authorization", token("k", &json!({})));
        assert_eq!(send(&client(), request).await.status, status, "{path}");
    }
}
