//! Generates requests to the endpoints of a configuration, both ordinary and unusual ones.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::Value;

use crate::tokens;
use crate::wire::{self, RawRequest};

const SEGMENTS: [&str; 16] = [
    "7",
    "7",
    "ada",
    "a%20b",
    "a+b",
    "a%2Fb",
    "M%FCller",
    "M%C3%BCller",
    "a%3Fb",
    "a%23b",
    "%2525",
    "..",
    "a;b,c=d",
    "A~b!$'()*",
    "%zz",
    "%00",
];
const QUERIES: [&str; 18] = [
    "q=1",
    "q=1&z=2&a=3",
    "a=2&a=1&q=b%20c",
    "q=b+c&a=%2B",
    "n=M%FCller",
    "n=M%C3%BCller&page=",
    "q",
    "&&q=1&",
    "q=%zz&a=1",
    "a=1;b=2",
    "a[]=1&a[x]=2",
    "q=a=b&page=%26",
    "Q=1",
    "q=%3Cb%3E'%22",
    "",
    "?q=1",
    "q=a/b:c@d,e;f",
    "=x&q=%00",
];
const HEADERS: [(&str, &str); 33] = [
    ("X-A", "1"),
    ("X-A", "2"),
    ("x-b", "two, three"),
    ("X-Empty", ""),
    ("Accept", "application/xml"),
    ("Accept", "application/json"),
    ("Accept", "text/plain"),
    ("Accept-Encoding", "gzip, br"),
    ("Accept-Language", "de"),
    ("Authorization", "Basic YTpi"),
    ("Cookie", "a=1; b=2"),
    ("Origin", "https://app.test"),
    ("Origin", "https://eu.shop.test"),
    ("Origin", "null"),
    ("User-Agent", "tester/1"),
    ("User-Agent", "Some crawler"),
    ("User-Agent", "Bad"),
    ("X-Forwarded-For", "10.1.2.3, 10.0.0.1"),
    ("X-Real-Ip", "10.9.9.9"),
    ("X-Forwarded-Host", "elsewhere.test"),
    ("Via", "1.1 proxy"),
    ("Range", "bytes=0-3"),
    (
        "Accept",
        "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8",
    ),
    ("Accept", "application/x-yaml"),
    ("X-A", "  M\u{fc}ller\t"),
    ("X-Forwarded-Proto", "https"),
    ("X-Forwarded-Prefix", "/api//v1"),
    ("Content-Type", "text/plain"),
    ("Cookie", "c=\"3\"; d"),
    ("If-None-Match", "\"1\""),
    ("TE", "trailers"),
    ("Keep-Alive", "timeout=5"),
    ("Forwarded", "for=10.3.3.3"),
];
const BODIES: [(&str, &str); 7] = [
    ("application/json", r#"{"a": 1, "b": [10.50]}"#),
    ("application/json", r#"{"a": "text"}"#),
    ("application/json; charset=utf-8", r#"{"a": "#),
    ("application/x-www-form-urlencoded", "a=1&b=x+y"),
    ("text/plain", "some words"),
    ("application/json", ""),
    ("application/octet-stream", "\u{0}\u{1}"),
];

/// Generates a request to an endpoint. Sometimes the path or method is a near miss.
pub fn random_request(rng: &mut StdRng, endpoint: &Value) -> RawRequest {
    let text = |key: &str| endpoint[key].as_str().unwrap_or_default();
    let mut method = match text("method") {
        "" => "GET".to_owned(),
        method => method.to_uppercase(),
    };
    let mut request = RawRequest {
        target: path(rng, text("endpoint")),
        ..RawRequest::default()
    };
    if rng.random_bool(0.1) {
        method = (*[
            "HEAD", "OPTIONS", "GET", "POST", "PUT", "DELETE", "PROPFIND",
        ]
        .choose(rng)
        .unwrap())
        .to_owned();
    }
    if rng.random_bool(0.5) {
        request.target = format!("{}?{}", request.target, QUERIES.choose(rng).unwrap());
    }
    for (name, value) in HEADERS {
        // Few clients repeat a header, and none repeats `User-Agent` or `Origin`.
        let is_single = ["User-Agent", "Origin"].contains(&name);
        let is_present = request.headers.iter().any(|(other, _)| other == name);
        if rng.random_bool(0.12) && !(is_single && is_present) {
            request.headers.push((name.to_owned(), value.to_owned()));
        }
    }
    if let Some(token) = tokens::authorization(rng, endpoint) {
        request.headers.retain(|(name, _)| name != "Authorization");
        request.headers.push(("Authorization".to_owned(), token));
    }
    if method == "OPTIONS" && rng.random_bool(0.7) {
        let preflight_method = ("Access-Control-Request-Method", text("method"));
        request
            .headers
            .push((preflight_method.0.to_owned(), preflight_method.1.to_owned()));
        if rng.random_bool(0.5) {
            let preflight_headers = ("Access-Control-Request-Headers", "x-a");
            request.headers.push((
                preflight_headers.0.to_owned(),
                preflight_headers.1.to_owned(),
            ));
        }
    }
    if matches!(method.as_str(), "POST" | "PUT" | "PATCH") || rng.random_bool(0.03) {
        let (content_type, body) = BODIES.choose(rng).unwrap();
        let content_type = ("Content-Type".to_owned(), (*content_type).to_owned());
        request.headers.retain(|(name, _)| name != "Content-Type");
        request.headers.push(content_type);
        request.body = (*body).to_owned();
        match rng.random_range(0..20) {
            0 => request.headers.push(wire::chunked_header()),
            1 => {
                let expect_continue = ("Expect".to_owned(), "100-continue".to_owned());
                request.headers.push(expect_continue);
            }
            2 => request.headers.retain(|(name, _)| name != "Content-Type"),
            _ => {}
        }
    }
    request.method = method;
    request
}

fn path(rng: &mut StdRng, pattern: &str) -> String {
    let segments = pattern.split('/').map(|segment| {
        let mut filled = String::new();
        let mut rest = segment;
        while let Some((before, after)) = rest.split_once('{') {
            let value = if rng.random_bool(0.6) {
                "7"
            } else {
                SEGMENTS.choose(rng).unwrap()
            };
            filled.push_str(before);
            filled.push_str(value);
            rest = after.split_once('}').map_or("", |(_, rest)| rest);
        }
        filled + rest
    });
    let path = segments.collect::<Vec<_>>().join("/");
    match rng.random_range(0..40) {
        0 => format!("{path}/"),
        1 => format!("/{path}"),
        2 => path.to_uppercase(),
        3 => format!("{path}/more"),
        4 => path.replacen('/', "/./", 1),
        5 => path.replacen('/', "/x/../", 1),
        6 => path.replacen("e", "%65", 1),
        _ => path,
    }
}
