//! The kinds of work that are measured. Each has a configuration of its own.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::fixtures::Fixtures;
use super::keys::ISSUER;

pub const ROUTE_COUNT: usize = 3_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RequestMix {
    /// With an HS256 token and an `Origin`.
    Plain,
    Browser,
    Post20k,
    /// In turn, each with another of a thousand RS256 tokens.
    RepeatedTokens,
    UniqueTokens,
    EveryRoute,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Plain,
    /// Keep-alive connections with an ECDSA certificate.
    Tls,
    /// A full handshake with an RSA certificate for each request.
    NewTls,
}

pub struct Row {
    pub name: &'static str,
    pub endpoints: Vec<Value>,
    /// The service's `extra_config`.
    pub service: Value,
    pub backend: SocketAddr,
    pub requests: RequestMix,
    pub transport: Transport,
    /// Replaces `--connections`.
    pub connections: Option<u32>,
    /// The servers that can do this work, besides the embedded gateway and KrakenD.
    pub peers: &'static [&'static str],
    /// A member of the response, which shows that the work was done.
    pub expected_member: &'static str,
}

const HAPROXY: &[&str] = &["haproxy"];
const PROXIES: &[&str] = &["metered", "door", "ha-door", "haproxy"];
const PROXIES_AND_BARE: &[&str] = &["metered", "door", "ha-door", "haproxy", "bare"];

impl Row {
    /// The path of the first endpoint, with its parameter filled in.
    pub fn path(&self) -> String {
        let pattern = self.endpoints[0]["endpoint"].as_str().unwrap_or_default();
        pattern.replace("{id}", "0")
    }

    pub fn backend_path(&self) -> &str {
        self.endpoints[0]["backend"][0]["url_pattern"]
            .as_str()
            .unwrap_or_default()
    }

    pub fn has_rs256_tokens(&self) -> bool {
        matches!(
            self.requests,
            RequestMix::RepeatedTokens | RequestMix::UniqueTokens
        )
    }

    pub fn is_traced(&self) -> bool {
        self.service.get("telemetry/opentelemetry").is_some()
    }
}

fn decoded(url_pattern: &str) -> Value {
    json!({"endpoint": "/json", "backend": [{"url_pattern": url_pattern}]})
}

fn no_op(url_pattern: &str) -> Value {
    json!({"endpoint": "/no-op", "output_encoding": "no-op", "backend": [{"url_pattern": url_pattern, "encoding": "no-op"}]})
}

fn filtered(url_pattern: &str) -> Value {
    let backend = json!({"url_pattern": url_pattern, "allow": ["total", "page.next", "items"], "mapping": {"items": "products"}});
    json!({"endpoint": "/json", "backend": [backend]})
}

fn with(mut endpoint: Value, members: Value) -> Value {
    for (name, value) in members.as_object().into_iter().flatten() {
        endpoint[name] = value.clone();
    }
    endpoint
}

fn row(name: &'static str, endpoint: Value, fixtures: &Fixtures) -> Row {
    Row {
        name,
        endpoints: vec![endpoint],
        service: json!({}),
        backend: fixtures.nginx,
        requests: RequestMix::Plain,
        transport: Transport::Plain,
        connections: None,
        peers: &[],
        expected_member: "total",
    }
}

pub fn all(fixtures: &Fixtures) -> Vec<Row> {
    let mut rows = single_features(fixtures);
    rows.extend(realistic_messages(fixtures));
    rows.extend(realistic_checks(fixtures));
    rows.extend(realistic_sizes(fixtures));
    rows
}

fn single_features(fixtures: &Fixtures) -> Vec<Row> {
    let row = |name, endpoint| row(name, endpoint, fixtures);
    let with_extra = |extra: Value| with(decoded("/"), json!({"extra_config": extra}));
    let parts =
        ["a", "b", "c"].map(|group| json!({"url_pattern": format!("/{group}"), "group": group}));
    let limit = json!({"max_rate": 1e9, "client_max_rate": 1e9, "strategy": "ip"});
    let validator = json!({"alg": "HS256", "jwk_local_path": fixtures.dir.join("keys.json"), "disable_jwk_security": true});
    vec![
        Row {
            peers: PROXIES_AND_BARE,
            ..row("no-op", no_op("/"))
        },
        Row {
            peers: PROXIES,
            transport: Transport::Tls,
            ..row("tls", no_op("/"))
        },
        Row {
            peers: PROXIES_AND_BARE,
            ..row("json", decoded("/"))
        },
        Row {
            peers: &["bare"],
            expected_member: "c",
            ..row("merge", json!({"endpoint": "/merge", "backend": parts}))
        },
        Row {
            service: json!({"security/cors": {"allow_origins": ["http://example.com"], "allow_methods": ["GET"]}}),
            ..row("cors", decoded("/"))
        },
        row(
            "rate-limit",
            with_extra(json!({"qos/ratelimit/router": limit})),
        ),
        row("token", with_extra(json!({"auth/validator": validator}))),
        // Ours writes the format `json`, and KrakenD CE its router's shorter lines.
        Row {
            service: json!({"router": {}, "telemetry/logging": {"level": "CRITICAL", "stdout": true, "access_log_format": "json"}}),
            ..row("access-log", decoded("/"))
        },
    ]
}

fn realistic_messages(fixtures: &Fixtures) -> Vec<Row> {
    let row = |name, endpoint| row(name, endpoint, fixtures);
    let post = |name, endpoint| Row {
        backend: fixtures.sink,
        requests: RequestMix::Post20k,
        ..row(
            name,
            with(
                endpoint,
                json!({"method": "POST", "input_headers": ["Content-Type", "Content-Length"]}),
            ),
        )
    };
    let item = json!({"type": "object", "required": ["sku"], "properties": {"sku": {"type": "string"}, "price": {"type": "number"}}});
    let schema = json!({"type": "object", "required": ["items"], "properties": {"items": {"type": "array", "items": item}}});
    vec![
        Row {
            peers: PROXIES,
            ..row("no-op-1k", no_op("/1k.json"))
        },
        Row {
            peers: HAPROXY,
            requests: RequestMix::Browser,
            ..row(
                "browser",
                with(no_op("/1k.json"), json!({"input_headers": ["*"]})),
            )
        },
        Row {
            expected_member: "products",
            ..row("filter-20k", filtered("/20k.json"))
        },
        Row {
            expected_member: "products",
            connections: Some(8),
            ..row("filter-1m", filtered("/1m.json"))
        },
        Row {
            peers: HAPROXY,
            connections: Some(8),
            ..row("no-op-1m", no_op("/1m.json"))
        },
        Row {
            peers: HAPROXY,
            ..post("post-20k", no_op("/1k.json"))
        },
        post(
            "schema-20k",
            with(
                decoded("/1k.json"),
                json!({"extra_config": {"validation/json-schema": schema}}),
            ),
        ),
    ]
}

fn realistic_checks(fixtures: &Fixtures) -> Vec<Row> {
    let row = |name, endpoint| row(name, endpoint, fixtures);
    let validator = json!({
        "alg": "RS256", "jwk_url": format!("http://{}/keys.json", fixtures.nginx), "disable_jwk_security": true, "cache": true,
        "issuer": ISSUER, "audience": ["api"], "roles_key": "roles", "roles": ["buyer"], "propagate_claims": [["sub", "X-User"]],
    });
    let validated = with(
        decoded("/1k.json"),
        json!({"input_headers": ["X-User"], "extra_config": {"auth/validator": validator}}),
    );
    let script = json!({
        "pre": "request.load():headers('X-Tenant', 'a')",
        "post": "local data = response.load():data(); data:set('count', data:get('items'):len()); data:del('debug')",
        "allow_open_libs": true,
    });
    let collector = json!({"name": "bench", "host": "http://127.0.0.1", "port": fixtures.sink.port(), "use_http": true, "disable_metrics": true});
    vec![
        Row {
            peers: HAPROXY,
            requests: RequestMix::RepeatedTokens,
            ..row("rs256-1000", validated.clone())
        },
        Row {
            peers: HAPROXY,
            requests: RequestMix::UniqueTokens,
            ..row("rs256-unique", validated)
        },
        Row {
            expected_member: "count",
            ..row(
                "lua",
                with(
                    decoded("/1k.json"),
                    json!({"extra_config": {"modifier/lua-proxy": script}}),
                ),
            )
        },
        Row {
            service: json!({"telemetry/opentelemetry": {"trace_sample_rate": 1, "exporters": {"otlp": [collector]}}}),
            ..row("tracing", decoded("/1k.json"))
        },
    ]
}

fn realistic_sizes(fixtures: &Fixtures) -> Vec<Row> {
    let row = |name, endpoint| row(name, endpoint, fixtures);
    let routes = (0..ROUTE_COUNT).map(|index| {
        with(
            decoded("/1k.json"),
            json!({"endpoint": route_path(index, "{id}")}),
        )
    });
    vec![
        Row {
            peers: HAPROXY,
            transport: Transport::NewTls,
            connections: Some(8),
            ..row("handshakes", no_op("/1k.json"))
        },
        Row {
            endpoints: routes.collect(),
            requests: RequestMix::EveryRoute,
            ..row("routes-3000", Value::Null)
        },
        Row {
            peers: HAPROXY,
            connections: Some(5_000),
            ..row("connections-5000", no_op("/1k.json"))
        },
    ]
}

pub fn route_path(index: usize, id: &str) -> String {
    format!("/t{}/r{}/{id}", index / 30, index % 30)
}
