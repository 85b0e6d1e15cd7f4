//! The responses of the built-in routes.

use std::collections::BTreeMap;
use std::time::Duration;

use http::header::{ALLOW, HeaderValue};
use http::{Response, StatusCode};
use krakend_routing::escape;
use serde_json::json;

use crate::base::json::LazyJson;
use crate::config::BuiltinHandler;
use crate::exchange::encoding::render;
use crate::exchange::headers::{self, VersionHeaders};
use crate::exchange::{ClientRequest, GatewayBody};

/// The timeout for reading the body of a request to `/__debug/` or `/__echo/`.
const BODY_READ_TIMEOUT: Duration = Duration::from_secs(30);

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
