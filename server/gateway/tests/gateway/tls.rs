//! Tests TLS termination on the gateway's port.

use std::path::Path;
use std::sync::Arc;

use http::{Request, Version};
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use krakend_gateway::PortSettings;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::raw;
use crate::support::*;

const USER: &str =
    r#"{"endpoint": "/user", "input_headers": ["*"], "backend": [{"url_pattern": "/user"}]}"#;

type CertificateAuthority = CertifiedIssuer<'static, KeyPair>;

fn new_ca() -> CertificateAuthority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes `NAME.pem` and `NAME.key` for a host, and returns the certificate and key in DER for rustls.
fn issue_certificate(
    dir: &Path,
    name: &str,
    ca: &CertificateAuthority,
) -> (Vec<u8>, PrivateKeyDer<'static>) {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    let certificate = params.signed_by(&key, ca).unwrap();
    std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    std::fs::write(dir.join(format!("{name}.pem")), certificate.pem()).unwrap();
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    (certificate.der().to_vec(), key)
}

fn key_pair_config(dir: &Path, name: &str) -> serde_json::Value {
    json!({"public_key": dir.join(format!("{name}.pem")), "private_key": dir.join(format!("{name}.key"))})
}

fn port(tls: serde_json::Value) -> PortSettings {
    let root = json!({ "tls": tls });
    PortSettings::load(root.as_object().unwrap()).unwrap()
}

struct TlsClient {
    ca: Vec<u8>,
    certificate: Option<(Vec<u8>, PrivateKeyDer<'static>)>,
    protocols: Vec<Vec<u8>>,
}

impl TlsClient {
    async fn connect(
        &self,
        gateway: &TestGateway,
        host: &str,
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let mut roots = RootCertStore::empty();
        roots.add(self.ca.clone().into()).unwrap();
        let provider = Arc::new(krakend_connect::crypto_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let mut config = match &self.certificate {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => builder
                .with_client_auth_cert(vec![certificate.clone().into()], key.clone_key())
                .unwrap(),
        };
        config.alpn_protocols.clone_from(&self.protocols);
        let stream = TcpStream::connect(gateway.server.local_addr()).await?;
        let name = ServerName::try_from(host.to_owned()).unwrap();
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
    }
}

fn client(ca: &CertificateAuthority) -> TlsClient {
    TlsClient {
        ca: ca.der().to_vec(),
        certificate: None,
        protocols: Vec::new(),
    }
}

/// Sends an HTTP/1.1 request and returns the status line, or an empty string if the connection closes first.
async fn get_status_line(mut stream: TlsStream<TcpStream>) -> String {
    let request = b"GET /user HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let mut response = Vec::new();
    if stream.write_all(request).await.is_ok() {
        // A client whose certificate is rejected only gets the error when it reads.
        let _ = stream.read_to_end(&mut response).await;
    }
    String::from_utf8_lossy(&response)
        .lines()
        .next()
        .unwrap_or_default()
        .to_owned()
}

#[tokio::test]
async fn each_host_name_gets_its_certificate_and_plain_http_gets_an_error() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), new_ca());
    for name in ["a.test", "b.test"] {
        issue_certificate(dir.path(), name, &ca);
    }
    let gateway = TestGateway::start(&MockBackend::start().await, USER);
    let keys = [
        key_pair_config(dir.path(), "a.test"),
        key_pair_config(dir.path(), "b.test"),
    ];
    gateway
        .server
        .set_port_settings(port(json!({ "keys": keys })));
    let client = client(&ca);
    for name in ["a.test", "b.test"] {
        let stream = client.connect(&gateway, name).await.unwrap();
        assert_eq!(get_status_line(stream).await, "HTTP/1.1 200 OK", "{name}");
    }
    assert!(client.connect(&gateway, "c.test").await.is_err());
    let mut plain = TcpStream::connect(gateway.server.local_addr())
        .await
        .unwrap();
    plain.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut response = String::new();
    let _ = plain.read_to_string(&mut response).await;
    assert!(
        response.ends_with("sent an HTTP request to an HTTPS server.\n"),
        "{response}"
    );
}

#[tokio::test]
async fn http2_is_spoken_and_looks_like_http1_to_backends() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), new_ca());
    issue_certificate(dir.path(), "a.test", &ca);
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, USER);
    gateway.server.set_port_settings(port(
        json!({"keys": [key_pair_config(dir.path(), "a.test")]}),
    ));
    let client = TlsClient {
        protocols: vec![b"h2".to_vec()],
        ..client(&ca)
    };
    let stream = client.connect(&gateway, "a.test").await.unwrap();
    let io = TokioIo::new(stream);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await;
    let (mut sender, connection) = handshake.unwrap();
    let ended = tokio::spawn(connection);
    let request = Request::get("https://a.test/user")
        .header("cookie", "a=1")
        .header("cookie", "b=2");
    let request = request.body(Empty::<bytes::Bytes>::new()).unwrap();
    let response = sender.send_request(request).await.unwrap();
    assert_eq!(
        (response.status().as_u16(), response.version()),
        (200, Version::HTTP_2)
    );
    response.into_body().collect().await.unwrap();
    let received = backend.last_request().headers;
    assert_eq!(received["cookie"], "a=1; b=2");
    assert_eq!(received["x-forwarded-host"], "a.test");
    // A draining gateway still responds, and then closes the HTTP/2 connection.
    gateway.engine.set_draining(true);
    let request = Request::get("https://a.test/user")
        .body(Empty::new())
        .unwrap();
    assert_eq!(sender.send_request(request).await.unwrap().status(), 200);
    ended.await.unwrap().unwrap();
}

#[tokio::test]
async fn clients_without_a_certificate_are_refused_where_one_is_needed() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), new_ca());
    issue_certificate(dir.path(), "a.test", &ca);
    let certificate = issue_certificate(dir.path(), "client", &ca);
    let ca_file = dir.path().join("ca.pem");
    std::fs::write(&ca_file, ca.pem()).unwrap();
    let gateway = TestGateway::start(&MockBackend::start().await, USER);
    let keys = [key_pair_config(dir.path(), "a.test")];
    let open = client(&ca).connect(&gateway, "a.test").await;
    assert!(open.is_err(), "no TLS yet");
    gateway
        .server
        .set_port_settings(port(json!({ "keys": keys })));
    let before = client(&ca).connect(&gateway, "a.test").await.unwrap();
    gateway.server.set_port_settings(port(json!({
        "keys": keys, "enable_mtls": true, "ca_certs": [ca_file], "disable_system_ca_pool": true,
    })));
    assert_eq!(
        get_status_line(before).await,
        "",
        "it was let in under other rules"
    );
    let without_certificate = client(&ca).connect(&gateway, "a.test").await;
    if let Ok(stream) = without_certificate {
        assert_eq!(get_status_line(stream).await, "");
    }
    let with_certificate = TlsClient {
        certificate: Some(certificate),
        ..client(&ca)
    };
    let stream = with_certificate.connect(&gateway, "a.test").await.unwrap();
    assert_eq!(get_status_line(stream).await, "HTTP/1.1 200 OK");
}

#[tokio::test]
async fn a_renewed_certificate_is_served_and_a_broken_one_is_not() {
    let (dir, first, second) = (tempfile::tempdir().unwrap(), new_ca(), new_ca());
    issue_certificate(dir.path(), "a.test", &first);
    let gateway = TestGateway::start(&MockBackend::start().await, USER);
    gateway.server.set_port_settings(port(
        json!({"keys": [key_pair_config(dir.path(), "a.test")]}),
    ));
    assert!(client(&first).connect(&gateway, "a.test").await.is_ok());
    // No reload is requested: the gateway notices the changed files by itself.
    issue_certificate(dir.path(), "a.test", &second);
    let started = std::time::Instant::now();
    while client(&second).connect(&gateway, "a.test").await.is_err() {
        assert!(started.elapsed().as_secs() < 20, "never shown");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    std::fs::write(dir.path().join("a.test.key"), "no key").unwrap();
    let error = gateway
        .server
        .reload_certificates()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("a.test.key") && error.starts_with("tls.keys[0]"),
        "{error}"
    );
    assert!(client(&second).connect(&gateway, "a.test").await.is_ok());
}

#[tokio::test]
async fn a_rejected_handshake_is_counted_and_a_probe_is_not() {
    let (dir, unknown) = (tempfile::tempdir().unwrap(), new_ca());
    issue_certificate(dir.path(), "a.test", &new_ca());
    let gateway = TestGateway::start(&MockBackend::start().await, USER);
    let keys = [key_pair_config(dir.path(), "a.test")];
    gateway
        .server
        .set_port_settings(port(json!({ "keys": keys })));
    drop(gateway.write("").await);
    assert!(client(&unknown).connect(&gateway, "a.test").await.is_err());
    wait_until("both connections have ended", || {
        let counted = gateway.statistics.snapshot();
        counted.open_connections == 0 && !counted.endpoints.is_empty()
    })
    .await;
    let row = &gateway.statistics.snapshot().endpoints[0];
    assert_eq!(
        (&*row.endpoint, &row.status),
        ("(no route)", &[(400, 1)].into())
    );
}

#[tokio::test]
async fn a_connection_outlives_a_version_with_other_keys() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), new_ca());
    let keys = ["a.test", "b.test"].map(|name| {
        issue_certificate(dir.path(), name, &ca);
        [key_pair_config(dir.path(), name)]
    });
    let gateway = TestGateway::start(&MockBackend::start().await, USER);
    gateway
        .server
        .set_port_settings(port(json!({"keys": keys[0]})));
    let open = client(&ca).connect(&gateway, "a.test").await.unwrap();
    gateway
        .server
        .set_port_settings(port(json!({"keys": keys[1], "min_version": "TLS12"})));
    assert_eq!(get_status_line(open).await, "HTTP/1.1 200 OK");
}

#[tokio::test]
async fn a_connection_that_never_begins_its_handshake_counts_as_idle() {
    let dir = tempfile::tempdir().unwrap();
    issue_certificate(dir.path(), "a.test", &new_ca());
    let root =
        json!({"idle_timeout": "200ms", "tls": {"keys": [key_pair_config(dir.path(), "a.test")]}});
    let gateway = TestGateway::unconfigured();
    gateway
        .server
        .set_port_settings(PortSettings::load(root.as_object().unwrap()).unwrap());
    assert_eq!(raw::read_to_end(&mut gateway.write("").await).await, "");
}

#[tokio::test]
async fn a_connection_ends_after_its_authority_is_replaced_in_place() {
    let (dir, first, second) = (tempfile::tempdir().unwrap(), new_ca(), new_ca());
    issue_certificate(dir.path(), "a.test", &first);
    let ca_file = dir.path().join("ca.pem");
    let tls = json!({"keys": [key_pair_config(dir.path(), "a.test")], "enable_mtls": true, "ca_certs": [ca_file], "disable_system_ca_pool": true});
    let endless_events = raw::backend(|mut stream| async move {
        raw::read_head(&mut stream).await;
        let head = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n";
        stream.write_all(head).await.unwrap();
        let _ = stream.read_u8().await;
    });
    let endpoint = json!({"output_encoding": "no-op", "timeout": "1h"});
    let gateway = TestGateway::with_endpoint(endless_events.await, endpoint);
    let trust = |pem: String| {
        std::fs::write(&ca_file, pem).unwrap();
        gateway.server.set_port_settings(port(tls.clone()));
    };
    trust(first.pem());
    let client = TlsClient {
        certificate: Some(issue_certificate(dir.path(), "client", &first)),
        ..client(&first)
    };
    let mut stream = client.connect(&gateway, "a.test").await.unwrap();
    let mut events = client.connect(&gateway, "a.test").await.unwrap();
    events
        .write_all(b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    assert_eq!(
        raw::status(&raw::read_head(&mut events).await.unwrap()),
        200
    );
    for (pem, closes) in [(first.pem() + &second.pem(), false), (second.pem(), true)] {
        trust(pem);
        stream
            .write_all(b"HEAD /user HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
        let head = raw::read_head(&mut stream).await.unwrap();
        assert_eq!(head.contains("Connection: close"), closes, "{head}");
    }
    // The last chunk ends with an empty line, as a head does.
    let ended = tokio::time::timeout(raw::TEST_TIMEOUT, raw::read_head(&mut events)).await;
    assert!(ended.unwrap().is_some(), "the event stream is cut");
}
