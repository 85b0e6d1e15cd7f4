//! Generates the backend's responses. Most are typical of real applications, and some are edge cases that can break a gateway.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::Write as _;
use std::time::Duration;

use bytes::Bytes;
use flate2::write::GzEncoder;
use http::{HeaderValue, Response};
use http_body_util::Full;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::markup;

/// JSON values that a careless parser alters in a round trip.
const VALUES: [&str; 22] = [
    "12345678901234567890123",
    "10.50",
    "1e400",
    "1E3",
    "-0",
    "-0.0",
    "0.1",
    "18446744073709551616",
    "9007199254740993",
    "1.0",
    "true",
    "null",
    "\"\"",
    r#""M\u00fcller <b>&amp;</b> \u2028""#,
    r#""lone \ud800 half""#,
    r#""\ud83d\ude00 \/ \u0000""#,
    "\"\u{fc}ber \u{1f600}\"",
    "{}",
    "[]",
    "[[], [{}], [null]]",
    r#"{"a": {"b": {"c": 1}}}"#,
    r#"[{"a": 1, "b": 2}, {"a": 3}, 4]"#,
];

/// Response bodies that are not an ordinary JSON object.
const BODIES: [&[u8]; 16] = [
    b"",
    b"null",
    b"42",
    b"\"text\"",
    b"plain words",
    b"[]",
    b"{}",
    b" {\"a\": 1} ",
    b"{\"a\": 1}{\"b\": 2}",
    b"{\"a\": 1} trailing",
    b"{\"a\": ",
    b"{\"a\": 1, \"a\": 2, \"A\": 3}",
    b"{\"name\": \"M\xfcller\"}",
    b"\xef\xbb\xbf{\"a\": 1}",
    b"{\"a\": 01}",
    b"[1, {\"a\": 1}, null]",
];

/// Unusual header sets, which occasionally replace a response's default headers.
const ODD_HEADERS: [&[(&str, &str)]; 8] = [
    &[],
    &[("content-type", "text/html; charset=ISO-8859-1")],
    &[
        ("content-type", "application/json"),
        ("content-type", "text/plain"),
    ],
    &[
        ("x-krakend", "mine"),
        ("x-krakend-completed", "maybe"),
        ("server", "nginx"),
    ],
    &[
        ("access-control-allow-origin", "*"),
        ("vary", "Origin"),
        ("vary", "Accept"),
    ],
    &[
        ("content-encoding", "identity"),
        ("etag", "\"1\""),
        ("content-language", "de"),
    ],
    &[
        ("connection", "close"),
        ("keep-alive", "timeout=5"),
        ("x-a", ""),
    ],
    &[
        ("location", "/created/1"),
        ("content-type", "application/json"),
        ("allow", "GET"),
    ],
];

/// Generates backend responses deterministically from the path and the test round.
pub struct ResponseGenerator {
    pub field_names: Vec<String>,
}

pub struct MockResponse {
    pub status: u16,
    pub headers: Vec<(&'static str, HeaderValue)>,
    pub body: Vec<u8>,
    pub delay: Duration,
}

impl MockResponse {
    /// Creates a 200 response with this JSON body.
    pub fn json(body: String) -> MockResponse {
        let content_type = HeaderValue::from_static("application/json; charset=utf-8");
        MockResponse {
            status: 200,
            headers: vec![("content-type", content_type)],
            body: body.into_bytes(),
            delay: Duration::ZERO,
        }
    }

    pub fn response(self) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::from(self.body));
        *response.status_mut() = http::StatusCode::from_u16(self.status).unwrap();
        for (name, value) in self.headers {
            response.headers_mut().append(name, value);
        }
        response
    }
}

impl std::fmt::Display for MockResponse {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let headers = self.headers.iter().skip(1).map(|(name, _)| *name);
        let headers = headers.collect::<Vec<_>>().join(" ");
        let body = self.body.escape_ascii().to_string().replace("\\\"", "\"");
        let body: String = body.chars().take(400).collect();
        write!(out, "{} [{headers}] {body}", self.status)
    }
}

impl ResponseGenerator {
    pub fn generate(&self, path: &str, round: u64) -> MockResponse {
        let mut hasher = DefaultHasher::new();
        (path, round).hash(&mut hasher);
        let rng = &mut StdRng::seed_from_u64(hasher.finish());
        let mut response = MockResponse::json(self.object(rng, 0));
        // The target of a redirect never redirects again.
        if path.starts_with("/moved") {
            return response;
        }
        let markup = match path {
            _ if path.contains("xml") => Some(markup::document(rng, &self.field_names)),
            _ if path.contains("rss") => Some(markup::feed(rng)),
            _ => None,
        };
        if let Some(text) = markup {
            let content_type = HeaderValue::from_static("application/xml");
            response.headers = vec![("content-type", content_type)];
            response.body = text.into_bytes();
            return response;
        }
        if path.starts_with("/slow") && rng.random_bool(0.3) {
            response.delay = Duration::from_secs(2);
            return response;
        }
        match rng.random_range(0..100) {
            0..55 => {}
            55..62 => response.body = self.list(rng, 0).into_bytes(),
            62..77 => response.body = BODIES.choose(rng).unwrap().to_vec(),
            77..79 => response.body = nested_json(200),
            79..84 => {
                let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
                encoder.write_all(&response.body).unwrap();
                response.body = encoder.finish().unwrap();
                let gzip = HeaderValue::from_static("gzip");
                response.headers.push(("content-encoding", gzip));
            }
            84..94 => {
                response.status = *[201, 202, 204, 206, 304, 400, 401, 404, 429, 500, 503]
                    .choose(rng)
                    .unwrap();
                if matches!(response.status, 204 | 304) {
                    response.body.clear();
                }
            }
            94..98 => {
                response.status = *[301, 302, 303, 307, 308].choose(rng).unwrap();
                let location = HeaderValue::from_static("/moved?to=here");
                response.headers.push(("location", location));
            }
            98 => response.body = format!("{{\"a\": \"{}\"}}", "x".repeat(200_000)).into_bytes(),
            _ => response.delay = Duration::from_millis(60),
        }
        if rng.random_bool(0.1) {
            response.headers = ODD_HEADERS
                .choose(rng)
                .unwrap()
                .iter()
                .map(header)
                .collect();
        }
        if rng.random_bool(0.3) {
            response.headers.extend([
                ("set-cookie", HeaderValue::from_static("a=1; Path=/")),
                ("set-cookie", HeaderValue::from_static("b=2")),
                ("x-backend", HeaderValue::from_bytes(b"M\xfcller").unwrap()),
                ("cache-control", HeaderValue::from_static("no-store")),
            ]);
        }
        response
    }

    fn object(&self, rng: &mut StdRng, depth: usize) -> String {
        let mut members = Vec::new();
        for name in &self.field_names {
            if rng.random_bool(if depth == 0 { 0.6 } else { 0.25 }) {
                let value = self.value(rng, depth);
                members.push(format!("{}: {value}", serde_json::json!(name)));
            }
        }
        format!("{{{}}}", members.join(", "))
    }

    fn list(&self, rng: &mut StdRng, depth: usize) -> String {
        let items: Vec<_> = (0..rng.random_range(1..4))
            .map(|_| self.object(rng, depth + 1))
            .collect();
        format!("[{}]", items.join(","))
    }

    fn value(&self, rng: &mut StdRng, depth: usize) -> String {
        match rng.random_range(0..10) {
            0..2 if depth < 3 => self.object(rng, depth + 1),
            2 if depth < 2 => self.list(rng, depth + 1),
            3..6 => rng.random_range(0..1000).to_string(),
            _ => (*VALUES.choose(rng).unwrap()).to_owned(),
        }
    }
}

fn header(&(name, value): &(&'static str, &'static str)) -> (&'static str, HeaderValue) {
    (name, HeaderValue::from_static(value))
}

fn nested_json(levels: usize) -> Vec<u8> {
    format!("{}1{}", "{\"a\":[".repeat(levels), "]}".repeat(levels)).into_bytes()
}
