//! Tests of the statistics export against a mock InfluxDB server.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::{Router, extract::State, http::HeaderMap, http::StatusCode, http::Uri, routing::post};
use krakend_domain::GatewayKind;
use parking_lot::Mutex;

use super::*;
use crate::{
    settings::InfluxSettings,
    test_support::{START, TestGroup},
};

impl TestGroup {
    /// Simulates one export step of the leader: sends the next minutes and records the progress.
    async fn export_next(&mut self, client: &mut InfluxClient) -> Option<Vec<Millis>> {
        let plan = plan(&self.state)?;
        let minutes: Vec<_> = plan.late.iter().chain(&plan.minutes).copied().collect();
        let text: String = minutes
            .iter()
            .map(|it| line_protocol::format_minute(&self.state, *it))
            .collect();
        client.send(&text).await.expect("taken");
        self.apply(Command::ReportExport {
            until_ms: plan.until_ms,
            late: plan.late,
            exported_index: self.index,
        });
        Some(minutes)
    }
}

/// The fields of each point, keyed by measurement, tags and time. As in InfluxDB, a later point replaces one with the same key.
type StoredInfluxPoints = BTreeMap<(String, u64), BTreeMap<String, f64>>;

#[derive(Clone, Default)]
struct MockInfluxServer(Arc<Mutex<(StoredInfluxPoints, Vec<String>)>>);

async fn handle_write(
    State(server): State<MockInfluxServer>,
    headers: HeaderMap,
    uri: Uri,
    body: String,
) -> Result<StatusCode, (StatusCode, String)> {
    let mut stored = server.0.lock();
    let authorization = headers.get("authorization").and_then(|it| it.to_str().ok());
    stored
        .1
        .push(format!("{uri} {}", authorization.unwrap_or("nobody")));
    for line in body.lines() {
        let (key, fields) = parse(line).map_err(|it| (StatusCode::BAD_REQUEST, it))?;
        stored.0.insert(key, fields);
    }
    Ok(StatusCode::NO_CONTENT)
}

/// A point's series and timestamp.
type InfluxPointKey = (String, u64);

/// Parses one line of the line protocol, splitting at unescaped spaces and commas.
fn parse(line: &str) -> Result<(InfluxPointKey, BTreeMap<String, f64>), String> {
    let mut parts = vec![String::new()];
    let mut escaped = false;
    for c in line.chars() {
        match c {
            ' ' if !escaped => parts.push(String::new()),
            c => parts.last_mut().expect("one").push(c),
        }
        escaped = c == '\\' && !escaped;
    }
    let [series, fields, time] = parts.try_into().map_err(|it| format!("{it:?}"))?;
    let time = time.parse().map_err(|_| format!("time {time}"))?;
    let mut out = BTreeMap::new();
    for field in fields.split(',') {
        let (name, value) = field.split_once('=').ok_or_else(|| field.to_owned())?;
        let value = value.trim_end_matches('i');
        let value = value.parse().map_err(|_| format!("value {value}"))?;
        out.insert(name.to_owned(), value);
    }
    Ok(((series, time), out))
}

async fn mock_server() -> (MockInfluxServer, String) {
    let (mock_server, url) = mock_server_with(|router| router);
    (mock_server, url.await)
}

fn client(url: String) -> InfluxClient {
    let settings = InfluxSettings {
        url,
        ca_file: None,
        token_file: None,
        interval: Duration::from_secs(1),
    };
    InfluxClient::new(settings).expect("a client")
}

fn mock_server_with(
    change: impl FnOnce(Router) -> Router,
) -> (MockInfluxServer, impl Future<Output = String>) {
    let server = MockInfluxServer::default();
    let router = Router::new()
        .route("/api/v2/write", post(handle_write))
        .with_state(server.clone());
    let url = serve(change(router));
    (server, url)
}

async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move { axum::serve(listener, router).await });
    format!("http://{address}/api/v2/write?org=a&bucket=b&precision=ms")
}

#[tokio::test]
async fn completed_minutes_are_exported_once_and_changed_ones_again() {
    let (server, url) = mock_server().await;
    let dir = tempfile::tempdir().expect("a directory");
    let token_file = dir.path().join("token");
    std::fs::write(&token_file, "very-secret\n").expect("written");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(&token_file, mode).expect("set");
    let settings = InfluxSettings {
        url,
        ca_file: None,
        token_file: Some(token_file),
        interval: Duration::from_secs(1),
    };
    let mut client = InfluxClient::new(settings).expect("a client");
    let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
    let first = START - START % MINUTE_MS;
    for minute in 0..25 {
        group.record_sample(minute + 1, first + minute * MINUTE_MS, 10);
        group.advance_minutes(1);
    }
    group.advance_minutes(5);
    let mut exported = Vec::new();
    while let Some(minutes) = group.export_next(&mut client).await {
        assert!(minutes.len() <= MAX_MINUTES_PER_BATCH);
        exported.extend(minutes);
    }
    let all: Vec<_> = (0..25).map(|minute| first + minute * MINUTE_MS).collect();
    assert_eq!(exported, all, "each minute once, in order");
    let total = |server: &MockInfluxServer, measurement: &str, field: &str| -> f64 {
        let stored = server.0.lock();
        let points = stored
            .0
            .iter()
            .filter(|((series, _), _)| series.starts_with(measurement));
        points.map(|(_, fields)| fields[field]).sum()
    };
    for measurement in ["krakend_fleet", "krakend_endpoint", "krakend_node"] {
        assert_eq!(
            total(&server, measurement, "requests"),
            275.0,
            "{measurement}"
        );
        assert_eq!(
            total(&server, measurement, "bytes_sent"),
            25_000.0,
            "{measurement}"
        );
    }
    group.record_sample(26, first + 30_000, 4);
    assert_eq!(group.export_next(&mut client).await, Some(vec![first]));
    assert_eq!(group.export_next(&mut client).await, None);
    assert_eq!(
        total(&server, "krakend_fleet", "requests"),
        280.0,
        "nothing is doubled"
    );
    let stored = server.0.lock();
    assert!(
        stored
            .1
            .iter()
            .all(|it| it.ends_with("precision=ms Token very-secret"))
    );
    let series: Vec<_> = stored.0.keys().map(|(series, _)| series.as_str()).collect();
    assert!(series.contains(&"krakend_endpoint,fleet=default,endpoint=/a\\ b,method=GET"));
    assert!(
        series
            .iter()
            .any(|it| it.starts_with("krakend_node,fleet=default,node=node\\,\\ one"))
    );
    assert!(series.contains(&"krakend_backend,fleet=default,host=http://b,url_pattern=/x"));
}

#[test]
fn time_outs_are_a_field_only_where_a_gateway_counts_them() {
    for (gateway, counted) in [(GatewayKind::Krakend, false), (GatewayKind::Embedded, true)] {
        let mut group = TestGroup::bootstrapped(gateway);
        let minute = START - START % MINUTE_MS;
        group.record_sample(1, minute, 10);
        let text = line_protocol::format_minute(&group.state, minute);
        assert!(text.contains("calls=10i,errors=1i"), "{text}");
        assert_eq!(text.contains("timeouts="), counted, "{text}");
    }
}

#[tokio::test]
async fn a_rejected_write_reports_the_status_and_not_the_token() {
    let (_, url) = mock_server().await;
    let error = client(url).send("no line protocol at all").await;
    let text = error.expect_err("refused").to_string();
    assert!(text.contains("400"), "{text}");
    assert!(!text.contains("very-secret"));
}

/// Simulates InfluxDB behind a proxy that limits the size of request bodies.
#[tokio::test]
async fn a_request_that_is_too_large_is_halved_until_it_is_taken() {
    const MAX_BODY_BYTES: usize = 700;
    let (server, url) = mock_server_with(|router| {
        router.layer(axum::extract::DefaultBodyLimit::max(MAX_BODY_BYTES))
    });
    let mut client = client(url.await);
    let line = |at: u64| format!("krakend_fleet,fleet=default requests={at}i {at}\n");
    let lines: String = (0..100).map(line).collect();
    assert!(lines.len() > 5 * MAX_BODY_BYTES);
    client.send(&lines).await.expect("taken");
    let request_count = {
        let stored = server.0.lock();
        assert_eq!(stored.0.len(), 100, "every point");
        stored.1.len()
    };
    client.send(&lines).await.expect("taken");
    let stored = server.0.lock();
    assert_eq!(
        stored.1.len(),
        2 * request_count,
        "what was learned is kept"
    );
}

#[tokio::test]
async fn a_retry_after_header_is_returned_with_the_error() {
    let busy = || async {
        (
            StatusCode::TOO_MANY_REQUESTS,
            [("retry-after", "77")],
            "busy",
        )
    };
    let (_, url) = mock_server_with(move |_| Router::new().route("/api/v2/write", post(busy)));
    let error = client(url.await)
        .send("a b=1 1\n")
        .await
        .expect_err("refused");
    let retry = error.downcast_ref::<RetryAfterError>().expect("a time");
    assert_eq!(retry.after, Duration::from_secs(77));
}

/// Starts the mock server behind TLS. Also returns its URL and the CA file that verifies it.
async fn mock_server_with_tls(
    dir: &std::path::Path,
) -> (MockInfluxServer, String, std::path::PathBuf) {
    let generated = rcgen::generate_simple_self_signed(vec!["localhost".into()]).expect("made");
    let ca_file = dir.join("ca.pem");
    std::fs::write(&ca_file, generated.cert.pem()).expect("written");
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into());
    let provider = Arc::new(krakend_connect::crypto_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![generated.cert.der().clone()], key)
        .expect("a certificate");
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let server = MockInfluxServer::default();
    let router = Router::new()
        .route("/api/v2/write", post(handle_write))
        .with_state(server.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // A client that does not trust the certificate aborts the handshake here.
            let Ok(stream) = acceptor.accept(stream).await else {
                continue;
            };
            let service = hyper_util::service::TowerToHyperService::new(router.clone());
            let stream = hyper_util::rt::TokioIo::new(stream);
            tokio::spawn(
                hyper::server::conn::http1::Builder::new().serve_connection(stream, service),
            );
        }
    });
    let url = format!("https://localhost:{port}/api/v2/write?org=a&bucket=b&precision=ms");
    (server, url, ca_file)
}

#[tokio::test]
async fn statistics_go_over_https_only_to_a_server_signed_by_the_configured_ca() {
    let dir = tempfile::tempdir().expect("a directory");
    let (server, url, ca_file) = mock_server_with_tls(dir.path()).await;
    let mut settings = InfluxSettings {
        url,
        ca_file: None,
        token_file: None,
        interval: Duration::from_secs(1),
    };
    let line = "krakend_fleet,fleet=default requests=4i 1000";
    let mut client_without_ca = InfluxClient::new(settings.clone()).expect("a client");
    let error = client_without_ca.send(line).await;
    let text = format!("{:#}", error.expect_err("not trusted"));
    assert!(text.contains("influx_ca_file"), "{text}");
    assert!(server.0.lock().1.is_empty());
    settings.ca_file = Some(ca_file);
    let mut client = InfluxClient::new(settings).expect("a client");
    client.send(line).await.expect("taken");
    assert_eq!(server.0.lock().0.len(), 1);
}
