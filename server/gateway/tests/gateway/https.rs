//! Tests HTTPS backends and the `client_tls` settings.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, ServerConfig, SupportedProtocolVersion};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::reference::{KrakendProcess, find_krakend};
use crate::support::*;

type CertificateAuthority = CertifiedIssuer<'static, KeyPair>;

fn new_ca(name: &str) -> CertificateAuthority {
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, name);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// A DER certificate and its private key.
type CertificateAndKey = (Vec<u8>, PrivateKeyDer<'static>);

fn issue_certificate(
    name: &str,
    ca: &CertificateAuthority,
    output_path: Option<&Path>,
) -> CertificateAndKey {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    let certificate = params.signed_by(&key, ca).unwrap();
    if let Some(path) = output_path {
        std::fs::write(path.with_extension("key"), key.serialize_pem()).unwrap();
        std::fs::write(path, certificate.pem()).unwrap();
    }
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    (certificate.der().to_vec(), key)
}

/// Starts an HTTPS backend that responds with the parameters negotiated in the TLS handshake.
async fn start_tls_backend(
    (certificate, key): CertificateAndKey,
    versions: &[&'static SupportedProtocolVersion],
    client_ca: Option<&CertificateAuthority>,
) -> SocketAddr {
    let provider = Arc::new(krakend_connect::crypto_provider());
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions)
        .unwrap();
    let builder = match client_ca {
        None => builder.with_no_client_auth(),
        Some(ca) => {
            let mut roots = RootCertStore::empty();
            roots.add(ca.der().clone()).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
            builder.with_client_cert_verifier(verifier.build().unwrap())
        }
    };
    let chain = vec![certificate.into()];
    let mut config = builder.with_single_cert(chain, key).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Ok(stream) = acceptor.accept(stream).await else {
                    return;
                };
                let (_, session) = stream.get_ref();
                let handshake = format!(
                    r#"{{"version": "{:?}", "protocol": {:?}, "certificates": {}}}"#,
                    session.protocol_version().unwrap(),
                    String::from_utf8_lossy(session.alpn_protocol().unwrap_or_default()),
                    session.peer_certificates().map_or(0, <[_]>::len)
                );
                let service = service_fn(move |request| respond(request, handshake.clone()));
                let http = hyper::server::conn::http1::Builder::new();
                let _ = http.serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    address
}

/// Responds with `handshake` as the body. A request for `/to/ADDRESS` is redirected to `http://ADDRESS`.
async fn respond(
    request: Request<Incoming>,
    handshake: String,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let mut response = Response::new(Full::from(handshake));
    if let Some(to) = request.uri().path().strip_prefix("/to/") {
        *response.status_mut() = http::StatusCode::FOUND;
        let to = format!("http://{to}").parse().unwrap();
        response.headers_mut().insert(header::LOCATION, to);
    }
    Ok(response)
}

fn document(address: SocketAddr, path: &str, settings: &str) -> String {
    format!(
        r#"{{"version": 3, {settings} "endpoints": [{{"endpoint": "/x", "timeout": "20s",
            "backend": [{{"url_pattern": "{path}", "host": ["https://{address}"]}}]}}]}}"#
    )
}

#[tokio::test]
async fn tls_to_backends_is_verified_and_negotiated_as_in_krakend() {
    let dir = tempfile::tempdir().unwrap();
    let (ours, others) = (new_ca("ours"), new_ca("others"));
    let path = |name: &str| dir.path().join(name).display().to_string();
    std::fs::write(path("ca.pem"), ours.pem()).unwrap();
    issue_certificate("gateway", &ours, Some(&dir.path().join("own.pem")));
    issue_certificate("stranger", &others, Some(&dir.path().join("other.pem")));
    let both: &[_] = &[&TLS12, &TLS13];
    let good = || issue_certificate("127.0.0.1", &ours, None);
    let old = start_tls_backend(good(), &[&TLS12], None).await;
    let new = start_tls_backend(good(), both, None).await;
    let misnamed =
        start_tls_backend(issue_certificate("other.test", &ours, None), both, None).await;
    let strict = start_tls_backend(good(), both, Some(&ours)).await;
    let self_signed = (
        ours.der().to_vec(),
        PrivateKeyDer::Pkcs8(ours.key().serialize_der().into()),
    );
    let self_signed = start_tls_backend(self_signed, both, None).await;

    let ca_certs = format!(r#""ca_certs": ["{}"]"#, path("ca.pem"));
    let tls = |options: &str| format!(r#""client_tls": {{{ca_certs}, {options}}},"#);
    let pair = |name: &str| {
        format!(
            r#"{{"certificate": "{}", "private_key": "{}"}}"#,
            path(&format!("{name}.pem")),
            path(&format!("{name}.key"))
        )
    };
    let cases = [
        ("nobody is trusted unasked", new, String::new()),
        (
            "any certificate is good",
            misnamed,
            r#""allow_insecure_connections": true,"#.into(),
        ),
        (
            "any is good, in the section",
            misnamed,
            tls(r#""allow_insecure_connections": true"#),
        ),
        (
            "an authority is trusted",
            new,
            tls(r#""disable_system_ca_pool": true"#),
        ),
        (
            "for its name alone",
            misnamed,
            tls(r#""min_version": "TLS12""#),
        ),
        (
            "only the newest version is spoken",
            old,
            tls(r#""max_version": "TLS13""#),
        ),
        (
            "an older one is allowed",
            old,
            tls(r#""min_version": "TLS12""#),
        ),
        (
            "an older one is the newest",
            new,
            tls(r#""min_version": "TLS12", "max_version": "TLS12""#),
        ),
        (
            "a certificate is its own authority",
            self_signed,
            tls(r#""min_version": "TLS12""#),
        ),
        (
            "no certificate is shown",
            strict,
            tls(r#""min_version": "TLS12""#),
        ),
        (
            "one is shown",
            strict,
            tls(&format!(r#""client_certs": [{}]"#, pair("own"))),
        ),
        (
            "the fitting one is shown",
            strict,
            tls(&format!(
                r#""client_certs": [{}, {}]"#,
                pair("other"),
                pair("own")
            )),
        ),
        (
            "a strange one is not",
            strict,
            tls(&format!(r#""client_certs": [{}]"#, pair("other"))),
        ),
    ];
    let expectations = [
        None,
        Some(("TLSv1_3", 0)),
        Some(("TLSv1_3", 0)),
        Some(("TLSv1_3", 0)),
        None,
        None,
        Some(("TLSv1_2", 0)),
        Some(("TLSv1_2", 0)),
        Some(("TLSv1_3", 0)),
        None,
        Some(("TLSv1_3", 1)),
        Some(("TLSv1_3", 1)),
        None,
    ];
    let gateway = TestGateway::unconfigured();
    for ((description, address, settings), expected) in cases.into_iter().zip(expectations) {
        let document = document(address, "/", &settings);
        gateway.apply_document(&document);
        let response = gateway.get("/x").await;
        let handshake = (response.status == 200).then(|| response.json());
        let expected_handshake = expected.map(|(version, certificates)| {
            serde_json::json!({"version": version, "protocol": "", "certificates": certificates})
        });
        assert_eq!(handshake, expected_handshake, "{description}");
        if let Some(binary) = find_krakend() {
            let krakend = KrakendProcess::with_document(&binary, &document).await;
            let theirs = send(&client(), Request::get(format!("{}/x", krakend.base_url))).await;
            let handshake = (theirs.status == 200).then(|| theirs.json());
            assert_eq!(handshake, expected_handshake, "KrakenD: {description}");
        }
    }
}

#[tokio::test]
async fn a_redirect_may_lead_out_of_tls() {
    let plain = MockBackend::start().await;
    let secure = start_tls_backend(
        issue_certificate("127.0.0.1", &new_ca("ours"), None),
        &[&TLS13],
        None,
    )
    .await;
    let gateway = TestGateway::unconfigured();
    let path = format!("/to/{}/user", plain.address);
    let document = document(secure, &path, r#""allow_insecure_connections": true,"#);
    gateway.apply_document(&document);
    assert_eq!(gateway.get("/x").await.json()["name"], "Ada");
    assert!(!plain.last_request().headers.contains_key("referer"));
}

#[tokio::test]
async fn a_body_without_a_length_may_end_without_close_notify() {
    use tokio::io::AsyncWriteExt as _;

    let (certificate, key) = issue_certificate("127.0.0.1", &new_ca("any"), None);
    let provider = Arc::new(krakend_connect::crypto_provider());
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.unwrap().with_no_client_auth();
    let config = builder.with_single_cert(vec![certificate.into()], key);
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    let serve = move |stream| {
        let accepting = acceptor.accept(stream);
        async move {
            let mut stream = accepting.await.unwrap();
            let head = crate::raw::read_head(&mut stream).await.unwrap();
            let is_cut = head.contains("/cut");
            let length = if is_cut { "Content-Length: 9\r\n" } else { "" };
            let response = format!("HTTP/1.0 200 OK\r\n{length}\r\n{{}}");
            stream.write_all(response.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
        }
    };
    let host = format!("https://{}", crate::raw::backend(serve).await);
    let gateway = TestGateway::unconfigured();
    let document = serde_json::json!({
        "version": 3, "host": [host], "timeout": "1m", "client_tls": {"allow_insecure_connections": true},
        "endpoints": [{"endpoint": "/{path}", "backend": [{"url_pattern": "/{path}"}]}],
    });
    gateway.apply_document(&document.to_string());
    assert_eq!(gateway.get("/whole").await.status, 200);
    assert_eq!(gateway.get("/cut").await.status, 500);
}

#[tokio::test]
async fn health_checks_trust_an_authority_file_that_was_replaced_in_place() {
    let cas = [new_ca("old"), new_ca("new")];
    let mut hosts = Vec::new();
    for ca in &cas {
        let address =
            start_tls_backend(issue_certificate("127.0.0.1", ca, None), &[&TLS13], None).await;
        hosts.push(format!("https://{address}"));
    }
    let dir = tempfile::tempdir().unwrap();
    let ca_file = dir.path().join("ca.pem");
    let document = serde_json::json!({
        "version": 3,
        "host": hosts,
        "client_tls": {"ca_certs": [ca_file], "disable_system_ca_pool": true},
        "extra_config": {"krakend-node/failover": {"health_path": "/health", "health_interval": "100ms", "health_timeout": "60s"}},
        "endpoints": [{"endpoint": "/a", "backend": [{"url_pattern": "/a"}]}],
    });
    let gateway = TestGateway::unconfigured();
    for (trusted, untrusted_host) in cas.iter().zip(hosts.iter().rev()) {
        std::fs::write(&ca_file, trusted.pem()).unwrap();
        gateway.apply_document(&document.to_string());
        wait_until("the ejection of the untrusted host alone", || {
            let ejected = gateway.engine.ejected_hosts();
            ejected.iter().map(|it| &it.host).eq([untrusted_host])
        })
        .await;
    }
}
