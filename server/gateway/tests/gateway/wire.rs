//! Compares the engine with a real KrakenD on the wire: the bytes that backends receive, and the handling of unusual backend
//! responses.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;

use hyper::Request;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::reference::{KrakendProcess, find_krakend};
use crate::support::*;

/// `{"a":"b"}`, compressed with gzip.
const GZIPPED_BODY: &[u8] = &[
    31, 139, 8, 0, 0, 0, 0, 0, 2, 3, 171, 86, 74, 84, 178, 82, 74, 82, 170, 5, 0, 156, 92, 246,
    107, 9, 0, 0, 0,
];

/// Each entry is an endpoint's path, its number of backends, and its additional options.
const ENDPOINTS: [(&str, usize, &str); 23] = [
    ("/plain", 1, ""),
    ("/two", 2, ""),
    ("/all", 1, r#", "input_headers": ["*"]"#),
    ("/length", 1, r#", "input_headers": ["Content-Length"]"#),
    ("/narrow", 1, ""),
    ("/narrowest", 1, r#", "input_headers": ["*"]"#),
    ("/packed", 1, ""),
    ("/packed-raw", 1, r#", "output_encoding": "no-op""#),
    ("/packed-all", 1, r#", "input_headers": ["*"]"#),
    (
        "/packed-all-raw",
        1,
        r#", "input_headers": ["*"], "output_encoding": "no-op""#,
    ),
    ("/no-packed", 1, ""),
    ("/no-packed-raw", 1, r#", "output_encoding": "no-op""#),
    ("/latin1", 1, ""),
    ("/latin1-raw", 1, r#", "output_encoding": "no-op""#),
    ("/to-301", 1, ""),
    ("/to-303", 1, ""),
    ("/to-307", 1, ""),
    ("/to-itself", 1, ""),
    ("/http10", 1, ""),
    ("/folded", 1, r#", "output_encoding": "no-op""#),
    ("/204", 1, ""),
    ("/204-raw", 1, r#", "output_encoding": "no-op""#),
    ("/continue", 1, ""),
];

/// The requests that are sent to each endpoint: method, body and additional headers.
const REQUESTS: [RequestSpec; 4] = [
    ("GET", "", &[]),
    (
        "GET",
        "",
        &[
            ("accept-encoding", "gzip, identity"),
            ("x-a", "1"),
            ("user-agent", "a"),
            ("user-agent", "b"),
        ],
    ),
    ("POST", "some=body", &[("content-type", "text/x")]),
    ("POST", "", &[("range", "bytes=0-")]),
];

/// Reads one request, and returns its request line, its sorted headers, and its body with any chunked encoding removed.
async fn read_request(stream: &mut BufReader<TcpStream>) -> std::io::Result<Vec<String>> {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        match line.trim_end() {
            "" => break,
            line => lines.push(line.to_owned()),
        }
    }
    let find_header = |name: &str| lines.iter().find_map(|line| line.strip_prefix(name));
    let mut body = Vec::new();
    if find_header("Transfer-Encoding: chunked").is_some() {
        loop {
            let mut size = String::new();
            stream.read_line(&mut size).await?;
            let size = usize::from_str_radix(size.trim(), 16).unwrap();
            let mut chunk = vec![0; size + 2];
            stream.read_exact(&mut chunk).await?;
            body.extend(&chunk[..size]);
            if size == 0 {
                break;
            }
        }
    } else if let Some(length) = find_header("Content-Length: ") {
        body = vec![0; length.parse().unwrap()];
        stream.read_exact(&mut body).await?;
    }
    lines[1..].sort();
    lines.push(String::from_utf8(body).unwrap());
    Ok(lines)
}

fn raw_response(path: &str, is_conditional: bool) -> Vec<u8> {
    let now = httpdate::fmt_http_date(std::time::SystemTime::now());
    let cacheable = format!("Cache-Control: max-age=600\r\nDate: {now}\r\n");
    let cacheable_gzip = format!("{cacheable}Content-Encoding: gzip\r\n");
    let (mut status, mut extra_headers, mut body) = ("200 OK", "", &br#"{"a":"b"}"#[..]);
    match path {
        _ if path.starts_with("/packed") => {
            (extra_headers, body) = ("Content-Encoding: gzip\r\n", GZIPPED_BODY)
        }
        _ if path.starts_with("/no-packed") => {
            (extra_headers, body) = ("Content-Encoding: gzip\r\n", b"")
        }
        _ if path.starts_with("/latin1") => body = b"{\"a\":\"caf\xe9\"}",
        _ if path.starts_with("/204") => (status, body) = ("204 No Content", b""),
        "/to-301" => (status, extra_headers) = ("301 Moved", "Location: plain?x=1\r\n"),
        "/to-303" => (status, extra_headers) = ("303 Other", "Location: /a/../plain\r\n"),
        "/to-307" => (status, extra_headers) = ("307 Other", "Location: /plain\r\n"),
        "/to-itself" => (status, extra_headers) = ("302 Found", "Location: /to-itself\r\n"),
        "/folded" => extra_headers = "X-Backend: a\r\n  b\r\nX-Bad : c\r\n",
        "/kept" | "/kept-not" => extra_headers = &cacheable,
        "/kept-packed" => (extra_headers, body) = (&cacheable_gzip, GZIPPED_BODY),
        "/tagged" if is_conditional => (status, body) = ("304 Not Modified", b""),
        "/tagged" => extra_headers = "ETag: \"t\"\r\n",
        "/continue" => {
            let response =
                b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}";
            return response.to_vec();
        }
        "/http10" => return b"HTTP/1.0 200 OK\r\n\r\n{\"a\":1}".to_vec(),
        _ => {}
    }
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n{extra_headers}\r\n"
    );
    [head.as_bytes(), body].concat()
}

type RequestLog = Arc<Mutex<Vec<Vec<String>>>>;

async fn start_backend() -> (SocketAddr, RequestLog) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, log) = (listener.local_addr().unwrap(), RequestLog::default());
    let received = log.clone();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let received = received.clone();
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                while let Ok(request) = read_request(&mut stream).await {
                    let path = request[0].split([' ', '?']).nth(1).unwrap().to_owned();
                    let is_conditional = request.iter().any(|it| it.starts_with("If-None-Match"));
                    received.lock().push(request);
                    if stream
                        .write_all(&raw_response(&path, is_conditional))
                        .await
                        .is_err()
                        || path == "/http10"
                    {
                        return;
                    }
                }
            });
        }
    });
    (address, log)
}

fn document(address: SocketAddr, settings: &str) -> String {
    let backend = |path: &str| {
        let narrow = match path {
            "/narrow" => r#", "input_headers": ["x-a"]"#,
            "/narrowest" => r#", "input_headers": ["*"], "input_query_strings": ["*"]"#,
            _ => "",
        };
        format!(r#"{{"url_pattern": "{path}", "host": ["http://{address}"]{narrow}}}"#)
    };
    let endpoints = ENDPOINTS.iter().flat_map(|(path, backends, options)| {
        let backends = vec![backend(path); *backends].join(",");
        ["GET", "POST"].map(|method| {
            format!(r#"{{"endpoint": "{path}", "method": "{method}", "backend": [{backends}]{options}}}"#)
        })
    });
    let endpoints: Vec<_> = endpoints.collect();
    format!(
        r#"{{"version": 3, {settings} "endpoints": [{}]}}"#,
        endpoints.join(",")
    )
}

type RequestSpec = (
    &'static str,
    &'static str,
    &'static [(&'static str, &'static str)],
);

/// Sends a request, and returns the resulting backend requests and the response, for comparison.
async fn observe_request(
    log: &RequestLog,
    url: String,
    (method, body, headers): RequestSpec,
) -> impl PartialEq + Debug + use<> {
    let mut request = Request::builder().method(method).uri(url);
    for (name, value) in headers.iter().chain(&[("host", "gateway.test")]) {
        request = request.header(*name, *value);
    }
    let response = send_body(&client(), request, body.to_owned()).await;
    let mut backend_requests = std::mem::take(&mut *log.lock());
    backend_requests.sort();
    for line in backend_requests.iter_mut().flatten() {
        // Strip the version number, which may differ between the gateways.
        if let Some(index) = line.find("KrakenD Version ") {
            line.truncate(index + 16);
        }
    }
    let response_headers = [
        "content-encoding",
        "content-type",
        "x-backend",
        "x-bad",
        "location",
    ];
    let response_headers = response_headers.map(|name| response.header(name).map(str::to_owned));
    let body = String::from_utf8_lossy(&response.body).into_owned();
    (backend_requests, response.status, response_headers, body)
}

#[tokio::test]
async fn backends_cannot_tell_the_engine_from_a_real_krakend() {
    let Some(binary) = find_krakend() else { return };
    let (address, log) = start_backend().await;
    let gateway = TestGateway::unconfigured();
    let mut differences = Vec::new();
    for settings in [
        "",
        r#""disable_keep_alives": true, "disable_compression": true,"#,
    ] {
        let document = document(address, settings);
        gateway.apply_document(&document);
        let krakend = KrakendProcess::with_document(&binary, &document).await;
        for (path, backends, _) in ENDPOINTS {
            for request in REQUESTS {
                // Skip a known difference: with several backends, KrakenD sends an empty body with chunked encoding.
                if backends > 1 && request.0 == "POST" && request.1.is_empty() {
                    continue;
                }
                let ours = observe_request(&log, gateway.url(path), request).await;
                let theirs =
                    observe_request(&log, format!("{}{path}", krakend.base_url), request).await;
                if ours != theirs {
                    let context = format!("{settings} {request:?} {path}");
                    differences.push(format!("{context}\n  ours   {ours:?}\n  theirs {theirs:?}"));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn the_response_header_timeout_may_be_shorter_than_the_endpoint_timeout() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::unconfigured();
    let document = format!(
        r#"{{"version": 3, "response_header_timeout": "50ms", "endpoints": [{{"endpoint": "/held", "method": "POST",
            "timeout": "10m", "backend": [{{"url_pattern": "/held", "host": ["{}"]}}]}}]}}"#,
        backend.address
    );
    gateway.apply_document(&document);
    let request = Request::post(gateway.url("/held"));
    assert_eq!(send_body(&client(), request, "body").await.status, 500);
    assert_eq!(gateway.statistics.snapshot().backends[0].timeouts, 1);
}

#[tokio::test]
async fn responses_are_cached_as_their_headers_allow() {
    let (address, log) = start_backend().await;
    let endpoint = |path: &str, cache: &str| {
        format!(
            r#"{{"endpoint": "{path}", "backend": [{{"url_pattern": "{path}", "host": ["{address}"], "extra_config": {{{cache}}}}}]}}"#
        )
    };
    let cached = r#""qos/http-cache": {"shared": true}"#;
    let endpoints = [
        endpoint("/kept", cached),
        endpoint("/kept-packed", cached),
        endpoint("/kept-not", ""),
        endpoint("/tagged", cached),
    ];
    let document = format!(
        r#"{{"version": 3, "endpoints": [{}]}}"#,
        endpoints.join(",")
    );
    let gateway = TestGateway::unconfigured();
    for round in 0..2 {
        gateway.apply_document(&document);
        for (path, expected_count) in [
            // The cache outlives the first configuration.
            ("/kept", 1 - round),
            ("/kept-packed", 1 - round),
            ("/kept-not", 3),
            ("/tagged", 3),
        ] {
            for _ in 0..3 {
                let response = gateway.get(path).await;
                assert_eq!(
                    (response.status, response.json()["a"].as_str()),
                    (200, Some("b")),
                    "{path}"
                );
            }
            let received = std::mem::take(&mut *log.lock());
            assert_eq!(
                received.len(),
                expected_count,
                "{path} with configuration {round}"
            );
            let is_revalidation = |line: &String| line == "If-None-Match: \"t\"";
            let revalidations = received
                .iter()
                .filter(|it| it.iter().any(is_revalidation))
                .count();
            assert_eq!(revalidations, if path == "/tagged" { 2 + round } else { 0 });
        }
    }
}
