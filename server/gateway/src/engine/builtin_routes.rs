//! The routes that the gateway serves itself, in addition to the configured endpoints: health, debug, echo and automatic OPTIONS.

use std::collections::BTreeMap;
use std::time::Duration;

use http::header::{ALLOW, HeaderValue};
use http::{Response, StatusCode};
use serde_json::json;

use crate::config::ServiceConfig;
use crate::encoding::render;
use crate::exchange::headers::{self, VersionHeaders};
use crate::exchange::{ClientRequest, GatewayBody, escape};
use crate::json::LazyJson;

/// The methods that gin's `Any` registers, in the same order.
const ALL_METHODS: [&str; 9] = [
    "GET", "POST", "PUT", "PATCH", "HEAD", "OPTIONS", "DELETE", "CONNECT", "TRACE",
];
/// The timeout for reading the body of a request to `/__debug/` or `/__echo/`.
const BODY_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A route that the gateway serves itself.
#[derive(Clone, Debug)]
pub struct BuiltinRoute {
    pub method: &'static str,
    /// The path, in the syntax of a configured endpoint.
    pub path: String,
    /// The path, in the syntax of the route table.
    pub route: String,
    pub handler: BuiltinHandler,
}

/// Determines the response of a built-in route.
#[derive(Clone, Debug)]
pub enum BuiltinHandler {
    Health,
    /// Logs the request.
    Debug,
    /// Returns a description of the request to the client.
    Echo,
    /// Responds with this `Allow` header, which lists the path's methods (`auto_options`).
    AutoOptions(HeaderValue),
}

/// The built-in routes of a configuration, in the order in which KrakenD registers them: the first list before the endpoints, and
/// the second after them.
pub fn from_config(config: &ServiceConfig) -> (Vec<BuiltinRoute>, Vec<BuiltinRoute>) {
    let router = &config.router;
    let health = router.health_path.iter().map(|path| BuiltinRoute {
        method: "GET",
        path: path.clone(),
        route: path.clone(),
        handler: BuiltinHandler::Health,
    });
    let for_all_methods = |is_enabled: bool, path: &'static str, handler: BuiltinHandler| {
        let methods = ALL_METHODS.into_iter().filter(move |_| is_enabled);
        methods.map(move |method| BuiltinRoute {
            method,
            path: path.to_owned(),
            route: path.to_owned(),
            handler: handler.clone(),
        })
    };
    let before_endpoints = health
        .chain(for_all_methods(
            router.has_debug,
            "/__debug/*",
            BuiltinHandler::Debug,
        ))
        .chain(for_all_methods(
            router.has_echo,
            "/__echo/*",
            BuiltinHandler::Echo,
        ));
    let mut methods: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for endpoint in config
        .endpoints
        .iter()
        .filter(|it| router.auto_options && !it.is_catch_all())
    {
        let path_methods = methods
            .entry((&endpoint.endpoint, &endpoint.route))
            .or_default();
        path_methods.push(&endpoint.method);
    }
    let after_endpoints = methods
        .into_iter()
        .filter_map(|((path, route), mut methods)| {
            methods.sort_unstable();
            Some(BuiltinRoute {
                method: "OPTIONS",
                path: path.to_owned(),
                route: route.to_owned(),
                handler: BuiltinHandler::AutoOptions(
                    HeaderValue::from_str(&methods.join(", ")).ok()?,
                ),
            })
        });
    (before_endpoints.collect(), after_endpoints.collect())
}

impl BuiltinHandler {
    pub async fn respond(
        &self,
        request: Box<ClientRequest>,
        version: &VersionHeaders,
    ) -> Response<GatewayBody> {
        match self {
            // `RequestRouter` responds to health checks itself, before any service-level layer, so they do not normally get here.
            BuiltinHandler::Health => health(false),
            BuiltinHandler::AutoOptions(methods) => {
                let mut response = render::empty(StatusCode::OK);
                let headers = response.headers_mut();
                headers.insert(ALLOW, methods.clone());
                headers::set_version(headers, version);
                response
            }
            BuiltinHandler::Debug => {
                let mut dump = RequestDump::read(request).await;
                for secret in ["Authorization", "Cookie"] {
                    dump.headers.remove(secret);
                }
                tracing::debug!(
                    method = %dump.method, url = %dump.uri, headers = ?dump.headers, body = %dump.body,
                    "a request to /__debug/"
                );
                render::json(
                    StatusCode::OK,
                    &LazyJson::from_serializable(&json!({"message": "pong"})),
                )
            }
            BuiltinHandler::Echo => {
                let dump = RequestDump::read(request).await;
                render::json(StatusCode::OK, &LazyJson::Raw(dump.to_json().into()))
            }
        }
    }
}

/// The response of the health path: 200, or 503 while the gateway is draining.
pub fn health(draining: bool) -> Response<GatewayBody> {
    let now = httpdate::fmt_http_date(std::time::SystemTime::now());
    let (status, body) = if draining {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            json!({"status": "draining"}),
        )
    } else {
        (
            StatusCode::OK,
            json!({"status": "ok", "agents": {}, "now": now}),
        )
    };
    render::json(status, &LazyJson::from_serializable(&body)).map(GatewayBody::uncounted)
}

type ValuesByName = BTreeMap<String, Vec<String>>;

/// A request in readable form, for `/__debug/` and `/__echo/`.
struct RequestDump {
    method: String,
    uri: String,
    host: String,
    path: String,
    query: ValuesByName,
    headers: ValuesByName,
    body: String,
}

impl RequestDump {
    async fn read(mut request: Box<ClientRequest>) -> Self {
        let deadline = tokio::time::Instant::now() + BODY_READ_TIMEOUT;
        let body = request.body.read(deadline).await.unwrap_or_default();
        let uri = &request.parts.uri;
        let mut query = ValuesByName::new();
        for (name, value) in escape::query_pairs(uri.query().unwrap_or_default()) {
            query.entry(name).or_default().push(value);
        }
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        let mut headers = ValuesByName::new();
        for (name, value) in &request.parts.headers {
            let values = headers.entry(headers::canonical_name(name.as_str()));
            values.or_default().push(text(value));
        }
        let host = headers.remove("Host").and_then(|mut hosts| hosts.pop());
        RequestDump {
            method: request.parts.method.to_string(),
            path: escape::to_lossy_string(&escape::decode(uri.path()).unwrap_or_default()),
            uri: uri.to_string(),
            host: host.unwrap_or_default(),
            query,
            headers,
            body: String::from_utf8_lossy(&body).into_owned(),
        }
    }

    /// Serialises the request with the members in KrakenD's order, which is not alphabetical.
    fn to_json(&self) -> String {
        let mut query = String::new();
        for (name, value) in self
            .query
            .iter()
            .flat_map(|(name, values)| values.iter().map(move |value| (name, value)))
        {
            if !query.is_empty() {
                query.push('&');
            }
            escape::push_query(&mut query, name);
            query.push('=');
            escape::push_query(&mut query, value);
        }
        let readable_query = self.query.iter().map(|(name, values)| {
            let values = values.iter().map(|value| escape::to_lossy_string(value));
            (escape::to_lossy_string(name), values.collect())
        });
        let readable_query: ValuesByName = readable_query.collect();
        let details = json!({"fragment": "", "host": self.host, "path": self.path, "query": query, "user": ""});
        let members = [
            ("req_uri", LazyJson::string(&self.uri)),
            ("req_uri_details", LazyJson::from_serializable(&details)),
            ("req_method", LazyJson::string(&self.method)),
            (
                "req_querystring",
                LazyJson::from_serializable(&readable_query),
            ),
            ("req_body", LazyJson::string(&self.body)),
            ("req_headers", LazyJson::from_serializable(&self.headers)),
        ];
        let members = members.map(|(name, value)| {
            format!("\"{name}\":{}", String::from_utf8_lossy(&value.to_bytes()))
        });
        format!("{{{}}}", members.join(","))
    }
}
