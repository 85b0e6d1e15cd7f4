use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::{Router, extract::State, http::HeaderMap, http::StatusCode, http::Uri, routing::post};
use krakend_domain::GatewayKind;

use super::*;
use crate::{
    settings::InfluxSettings,
    tested::{Group, START},
};

impl Group {
    /// What a leader does once: sends the next minutes and writes down how far it is.
    async fn push(&mut self, sender: &mut Sender) -> Option<Vec<Millis>> {
        let plan = plan(&self.state)?;
        let minutes: Vec<_> = plan.late.iter().chain(&plan.minutes).copied().collect();
        let text: String = minutes
            .iter()
            .map(|it| line::minute(&self.state, *it))
            .collect();
        sender.send(&text).await.expect("taken");
        self.apply(Command::ReportExport {
            until_ms: plan.until_ms,
            late: plan.late,
            exported_index: self.index,
        });
        Some(minutes)
    }
}

/// A point's fields by measurement, tags and time: what InfluxDB keeps, the later of two with the same.
type Points = BTreeMap<(String, u64), BTreeMap<String, f64>>;

#[derive(Clone, Default)]
struct Receiver(Arc<Mutex<(Points, Vec<String>)>>);

async fn take(
    State(receiver): State<Receiver>,
    headers: HeaderMap,
    uri: Uri,
    body: String,
) -> Result<StatusCode, (StatusCode, String)> {
    let mut kept = receiver.0.lock().expect("not poisoned");
    let authorization = headers.get("authorization").and_then(|it| it.to_str().ok());
    kept.1
        .push(format!("{uri} {}", authorization.unwrap_or("nobody")));
    for line in body.lines() {
        let (key, fields) = parse(line).map_err(|it| (StatusCode::BAD_REQUEST, it))?;
        kept.0.insert(key, fields);
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Series and time in nanoseconds.
type PointKey = (String, u64);

/// Splits at blanks and commas that are not escaped, as the protocol has it.
fn parse(line: &str) -> Result<(PointKey, BTreeMap<String, f64>), String> {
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

async fn receiver() -> (Receiver, String) {
    let (receiver, url) = receiver_with(|router| router);
    (receiver, url.await)
}

fn sender(url: String) -> Sender {
    let settings = InfluxSettings {
        url,
        ca_file: None,
        token_file: None,
        every: Duration::from_secs(1),
    };
    Sender::new(settings).expect("a client")
}

fn receiver_with(
    change: impl FnOnce(Router) -> Router,
) -> (Receiver, impl Future<Output = String>) {
    let receiver = Receiver::default();
    let router = Router::new()
        .route("/api/v2/write", post(take))
        .with_state(receiver.clone());
    let url = serve(change(router));
    (receiver, url)
}

async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move { axum::serve(listener, router).await });
    format!("http://{address}/api/v2/write?org=a&bucket=b&precision=ms")
}

#[tokio::test]
async fn closed_minutes_are_passed_on_once_and_changed_ones_again() {
    let (receiver, url) = receiver().await;
    let dir = tempfile::tempdir().expect("a directory");
    let token_file = dir.path().join("token");
    std::fs::write(&token_file, "very-secret\n").expect("written");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(&token_file, mode).expect("set");
    let settings = InfluxSettings {
        url,
        ca_file: None,
        token_file: Some(token_file),
        every: Duration::from_secs(1),
    };
    let mut sender = Sender::new(settings).expect("a client");
    let mut group = Group::begun(GatewayKind::Embedded);
    let first = START - START % MINUTE_MS;
    for minute in 0..25 {
        group.record(minute + 1, first + minute * MINUTE_MS, 10);
        group.pass(1);
    }
    group.pass(5);
    let mut passed = Vec::new();
    while let Some(minutes) = group.push(&mut sender).await {
        assert!(minutes.len() <= MINUTES_AT_ONCE);
        passed.extend(minutes);
    }
    let all: Vec<_> = (0..25).map(|minute| first + minute * MINUTE_MS).collect();
    assert_eq!(passed, all, "each minute once, in order");
    let total = |receiver: &Receiver, of: &str, field: &str| -> f64 {
        let kept = receiver.0.lock().expect("not poisoned");
        let points = kept
            .0
            .iter()
            .filter(|((series, _), _)| series.starts_with(of));
        points.map(|(_, fields)| fields[field]).sum()
    };
    for of in ["krakend_fleet", "krakend_endpoint", "krakend_node"] {
        assert_eq!(total(&receiver, of, "requests"), 275.0, "{of}");
        assert_eq!(total(&receiver, of, "bytes_sent"), 25_000.0, "{of}");
    }
    group.record(26, first + 30_000, 4);
    assert_eq!(group.push(&mut sender).await, Some(vec![first]));
    assert_eq!(group.push(&mut sender).await, None);
    assert_eq!(
        total(&receiver, "krakend_fleet", "requests"),
        280.0,
        "nothing is doubled"
    );
    let kept = receiver.0.lock().expect("not poisoned");
    assert!(
        kept.1
            .iter()
            .all(|it| it.ends_with("precision=ms Token very-secret"))
    );
    let series: Vec<_> = kept.0.keys().map(|(series, _)| series.as_str()).collect();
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
        let mut group = Group::begun(gateway);
        let minute = START - START % MINUTE_MS;
        group.record(1, minute, 10);
        let text = line::minute(&group.state, minute);
        assert!(text.contains("calls=10i,errors=1i"), "{text}");
        assert_eq!(text.contains("timeouts="), counted, "{text}");
    }
}

#[tokio::test]
async fn a_refusal_is_told_in_the_receivers_words_and_nothing_is_written_down() {
    let (_, url) = receiver().await;
    let refused = sender(url).send("no line protocol at all").await;
    let text = refused.expect_err("refused").to_string();
    assert!(text.contains("400"), "{text}");
    assert!(!text.contains("very-secret"));
}

/// As InfluxDB behind a proxy: at most so many bytes at a time, and nobody twice within its time.
#[tokio::test]
async fn a_request_that_is_too_large_is_halved_until_it_is_taken() {
    const MOST: usize = 700;
    let (receiver, url) =
        receiver_with(|router| router.layer(axum::extract::DefaultBodyLimit::max(MOST)));
    let mut sender = sender(url.await);
    let line = |at: u64| format!("krakend_fleet,fleet=default requests={at}i {at}\n");
    let lines: String = (0..100).map(line).collect();
    assert!(lines.len() > 5 * MOST);
    sender.send(&lines).await.expect("taken");
    let asked = {
        let kept = receiver.0.lock().expect("not poisoned");
        assert_eq!(kept.0.len(), 100, "every point");
        kept.1.len()
    };
    sender.send(&lines).await.expect("taken");
    let kept = receiver.0.lock().expect("not poisoned");
    assert_eq!(kept.1.len(), 2 * asked, "what was learned is kept");
}

#[tokio::test]
async fn who_wants_to_be_left_alone_for_a_while_is() {
    let busy = || async {
        (
            StatusCode::TOO_MANY_REQUESTS,
            [("retry-after", "77")],
            "busy",
        )
    };
    let (_, url) = receiver_with(move |_| Router::new().route("/api/v2/write", post(busy)));
    let refused = sender(url.await)
        .send("a b=1 1\n")
        .await
        .expect_err("refused");
    let later = refused.downcast_ref::<Later>().expect("a time");
    assert_eq!(later.after, Duration::from_secs(77));
}

/// The receiver behind TLS: its address, and the file with the authority that certifies it.
async fn receiver_with_tls(dir: &std::path::Path) -> (Receiver, String, std::path::PathBuf) {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".into()]).expect("made");
    let ca_file = dir.join("ca.pem");
    std::fs::write(&ca_file, made.cert.pem()).expect("written");
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .expect("a certificate");
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let receiver = Receiver::default();
    let router = Router::new()
        .route("/api/v2/write", post(take))
        .with_state(receiver.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // Who does not trust the certificate hangs up here.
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
    (receiver, url, ca_file)
}

#[tokio::test]
async fn statistics_go_over_https_to_whom_the_named_authority_certifies_and_to_nobody_else() {
    let dir = tempfile::tempdir().expect("a directory");
    let (receiver, url, ca_file) = receiver_with_tls(dir.path()).await;
    let mut settings = InfluxSettings {
        url,
        ca_file: None,
        token_file: None,
        every: Duration::from_secs(1),
    };
    let line = "krakend_fleet,fleet=default requests=4i 1000";
    let mut stranger = Sender::new(settings.clone()).expect("a client");
    let refused = stranger.send(line).await;
    let text = format!("{:#}", refused.expect_err("not trusted"));
    assert!(text.contains("influx_ca_file"), "{text}");
    assert!(receiver.0.lock().expect("not poisoned").1.is_empty());
    settings.ca_file = Some(ca_file);
    let mut sender = Sender::new(settings).expect("a client");
    sender.send(line).await.expect("taken");
    assert_eq!(receiver.0.lock().expect("not poisoned").0.len(), 1);
}
