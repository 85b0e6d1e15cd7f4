//! A port that ends TLS.

use std::path::Path;
use std::sync::Arc;

use http::{Request, Version};
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use krakend_gateway::Port;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::support::*;

const USER: &str =
    r#"{"endpoint": "/user", "input_headers": ["*"], "backend": [{"url_pattern": "/user"}]}"#;

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes `NAME.pem` and `NAME.key` for a host, and returns both as rustls wants them.
fn certify(dir: &Path, name: &str, authority: &Authority) -> (Vec<u8>, PrivateKeyDer<'static>) {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    let certificate = params.signed_by(&key, authority).unwrap();
    std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    std::fs::write(dir.join(format!("{name}.pem")), certificate.pem()).unwrap();
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    (certificate.der().to_vec(), key)
}

fn pair(dir: &Path, name: &str) -> serde_json::Value {
    json!({"public_key": dir.join(format!("{name}.pem")), "private_key": dir.join(format!("{name}.key"))})
}

fn port(tls: serde_json::Value) -> Port {
    let root = json!({ "tls": tls });
    Port::load(root.as_object().unwrap()).unwrap()
}

struct Client {
    authority: Vec<u8>,
    certificate: Option<(Vec<u8>, PrivateKeyDer<'static>)>,
    protocols: Vec<Vec<u8>>,
}

impl Client {
    async fn connect(
        &self,
        gateway: &Gateway,
        host: &str,
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority.clone().into()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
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

fn client(authority: &Authority) -> Client {
    Client {
        authority: authority.der().to_vec(),
        certificate: None,
        protocols: Vec::new(),
    }
}

/// The status line of an answer over HTTP/1.1; nothing when the connection ends before.
async fn ask(mut stream: TlsStream<TcpStream>) -> String {
    let request = b"GET /user HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let mut answer = Vec::new();
    if stream.write_all(request).await.is_ok() {
        // A client that is refused learns it only when it reads.
        let _ = stream.read_to_end(&mut answer).await;
    }
    String::from_utf8_lossy(&answer)
        .lines()
        .next()
        .unwrap_or_default()
        .to_owned()
}

#[tokio::test]
async fn each_host_is_shown_its_certificate_and_plain_http_is_told() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), authority());
    for name in ["a.test", "b.test"] {
        certify(dir.path(), name, &authority);
    }
    let gateway = Gateway::start(&Backend::start().await, USER);
    let keys = [pair(dir.path(), "a.test"), pair(dir.path(), "b.test")];
    gateway.server.set_port(port(json!({ "keys": keys })));
    let client = client(&authority);
    for name in ["a.test", "b.test"] {
        let stream = client.connect(&gateway, name).await.unwrap();
        assert_eq!(ask(stream).await, "HTTP/1.1 200 OK", "{name}");
    }
    assert!(client.connect(&gateway, "c.test").await.is_err());
    let mut plain = TcpStream::connect(gateway.server.local_addr())
        .await
        .unwrap();
    plain.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    let _ = plain.read_to_string(&mut answer).await;
    assert!(
        answer.ends_with("sent an HTTP request to an HTTPS server.\n"),
        "{answer}"
    );
}

#[tokio::test]
async fn http2_is_spoken_and_looks_like_http1_to_backends() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), authority());
    certify(dir.path(), "a.test", &authority);
    let backend = Backend::start().await;
    let gateway = Gateway::start(&backend, USER);
    gateway
        .server
        .set_port(port(json!({"keys": [pair(dir.path(), "a.test")]})));
    let client = Client {
        protocols: vec![b"h2".to_vec()],
        ..client(&authority)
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
    let answer = sender.send_request(request).await.unwrap();
    assert_eq!(
        (answer.status().as_u16(), answer.version()),
        (200, Version::HTTP_2)
    );
    answer.into_body().collect().await.unwrap();
    let seen = backend.last().headers;
    assert_eq!(seen["cookie"], "a=1; b=2");
    assert_eq!(seen["x-forwarded-host"], "a.test");
    // A draining gateway sends its clients away.
    gateway.engine.set_draining(true);
    let request = Request::get("https://a.test/user")
        .body(Empty::new())
        .unwrap();
    assert_eq!(sender.send_request(request).await.unwrap().status(), 200);
    ended.await.unwrap().unwrap();
}

#[tokio::test]
async fn clients_without_a_certificate_are_refused_where_one_is_needed() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), authority());
    certify(dir.path(), "a.test", &authority);
    let certificate = certify(dir.path(), "client", &authority);
    let ca = dir.path().join("ca.pem");
    std::fs::write(&ca, authority.pem()).unwrap();
    let gateway = Gateway::start(&Backend::start().await, USER);
    let keys = [pair(dir.path(), "a.test")];
    let open = client(&authority).connect(&gateway, "a.test").await;
    assert!(open.is_err(), "no TLS yet");
    gateway.server.set_port(port(json!({ "keys": keys })));
    let before = client(&authority)
        .connect(&gateway, "a.test")
        .await
        .unwrap();
    gateway.server.set_port(port(json!({
        "keys": keys, "enable_mtls": true, "ca_certs": [ca], "disable_system_ca_pool": true,
    })));
    assert_eq!(ask(before).await, "", "it was let in under other rules");
    let without = client(&authority).connect(&gateway, "a.test").await;
    if let Ok(stream) = without {
        assert_eq!(ask(stream).await, "");
    }
    let with = Client {
        certificate: Some(certificate),
        ..client(&authority)
    };
    let stream = with.connect(&gateway, "a.test").await.unwrap();
    assert_eq!(ask(stream).await, "HTTP/1.1 200 OK");
}

#[tokio::test]
async fn a_renewed_certificate_is_shown_and_a_broken_one_is_not() {
    let (dir, first, second) = (tempfile::tempdir().unwrap(), authority(), authority());
    certify(dir.path(), "a.test", &first);
    let gateway = Gateway::start(&Backend::start().await, USER);
    gateway
        .server
        .set_port(port(json!({"keys": [pair(dir.path(), "a.test")]})));
    assert!(client(&first).connect(&gateway, "a.test").await.is_ok());
    // Nobody says so: the files are looked at.
    certify(dir.path(), "a.test", &second);
    let began = std::time::Instant::now();
    while client(&second).connect(&gateway, "a.test").await.is_err() {
        assert!(began.elapsed().as_secs() < 20, "never shown");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    std::fs::write(dir.path().join("a.test.key"), "no key").unwrap();
    let error = gateway.server.renew().await.unwrap_err().to_string();
    assert!(
        error.contains("a.test.key") && error.starts_with("tls.keys[0]"),
        "{error}"
    );
    assert!(client(&second).connect(&gateway, "a.test").await.is_ok());
}

#[tokio::test]
async fn a_rejected_handshake_is_counted_and_a_probe_is_not() {
    let (dir, unknown) = (tempfile::tempdir().unwrap(), authority());
    certify(dir.path(), "a.test", &authority());
    let gateway = Gateway::start(&Backend::start().await, USER);
    let keys = [pair(dir.path(), "a.test")];
    gateway.server.set_port(port(json!({ "keys": keys })));
    drop(gateway.write("").await);
    assert!(client(&unknown).connect(&gateway, "a.test").await.is_err());
    eventually("both connections have ended", || {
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
    let (dir, authority) = (tempfile::tempdir().unwrap(), authority());
    let keys = ["a.test", "b.test"].map(|name| {
        certify(dir.path(), name, &authority);
        [pair(dir.path(), name)]
    });
    let gateway = Gateway::start(&Backend::start().await, USER);
    gateway.server.set_port(port(json!({"keys": keys[0]})));
    let open = client(&authority)
        .connect(&gateway, "a.test")
        .await
        .unwrap();
    gateway
        .server
        .set_port(port(json!({"keys": keys[1], "min_version": "TLS12"})));
    assert_eq!(ask(open).await, "HTTP/1.1 200 OK");
}

#[tokio::test]
async fn a_connection_that_never_begins_its_handshake_counts_as_idle() {
    let dir = tempfile::tempdir().unwrap();
    certify(dir.path(), "a.test", &authority());
    let root = json!({"idle_timeout": "200ms", "tls": {"keys": [pair(dir.path(), "a.test")]}});
    let gateway = Gateway::unconfigured();
    gateway
        .server
        .set_port(Port::load(root.as_object().unwrap()).unwrap());
    assert_eq!(
        crate::raw::read_to_end(&mut gateway.write("").await).await,
        ""
    );
}

#[tokio::test]
async fn a_connection_ends_after_its_authority_is_replaced_in_place() {
    let (dir, first, second) = (tempfile::tempdir().unwrap(), authority(), authority());
    certify(dir.path(), "a.test", &first);
    let ca = dir.path().join("ca.pem");
    let tls = json!({"keys": [pair(dir.path(), "a.test")], "enable_mtls": true, "ca_certs": [ca], "disable_system_ca_pool": true});
    let gateway = Gateway::start(&Backend::start().await, USER);
    let trust = |pem: String| {
        std::fs::write(&ca, pem).unwrap();
        gateway.server.set_port(port(tls.clone()));
    };
    trust(first.pem());
    let client = Client {
        certificate: Some(certify(dir.path(), "client", &first)),
        ..client(&first)
    };
    let mut stream = client.connect(&gateway, "a.test").await.unwrap();
    for (pem, closes) in [(first.pem() + &second.pem(), false), (second.pem(), true)] {
        trust(pem);
        stream
            .write_all(b"HEAD /user HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
        let head = crate::raw::read_head(&mut stream).await.unwrap();
        assert_eq!(head.contains("Connection: close"), closes, "{head}");
    }
}
