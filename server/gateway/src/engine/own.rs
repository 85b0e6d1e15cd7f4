//! What the router answers by itself, beside the endpoints of the configuration.

use std::collections::BTreeMap;
use std::time::Duration;

use http::header::{ALLOW, HeaderValue};
use http::{Response, StatusCode};
use serde_json::json;

use super::body::Body;
use super::exchange::Visit;
use super::headers::VersionHeaders;
use super::{escape, headers, render};
use crate::config::ServiceConfig;
use crate::json::Json;

/// Every method that gin's router means by "any", in its order.
const ANY: [&str; 9] = [
    "GET", "POST", "PUT", "PATCH", "HEAD", "OPTIONS", "DELETE", "CONNECT", "TRACE",
];
/// For the body of a request to `/__debug/` or `/__echo/`.
const READ_WITHIN: Duration = Duration::from_secs(30);

/// One of them.
#[derive(Clone, Debug)]
pub struct Own {
    pub method: &'static str,
    /// As an endpoint's path.
    pub path: String,
    /// In the syntax of the route table.
    pub route: String,
    pub kind: Kind,
}

/// What is answered.
#[derive(Clone, Debug)]
pub enum Kind {
    Health,
    /// Logs the request.
    Debug,
    /// Sends it back.
    Echo,
    /// The methods that a path has (`auto_options`).
    Methods(HeaderValue),
}

/// All that a configuration has, in the order in which KrakenD's router gets them: the last ones come after the endpoints.
pub fn of(config: &ServiceConfig) -> (Vec<Own>, Vec<Own>) {
    let router = &config.router;
    let health = router.health_path.iter().map(|path| Own {
        method: "GET",
        path: path.clone(),
        route: path.clone(),
        kind: Kind::Health,
    });
    let any = |is_on: bool, path: &'static str, kind: Kind| {
        let methods = ANY.into_iter().filter(move |_| is_on);
        methods.map(move |method| Own {
            method,
            path: path.to_owned(),
            route: path.to_owned(),
            kind: kind.clone(),
        })
    };
    let first = health
        .chain(any(router.has_debug, "/__debug/*", Kind::Debug))
        .chain(any(router.has_echo, "/__echo/*", Kind::Echo));
    let mut methods: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for endpoint in config
        .endpoints
        .iter()
        .filter(|it| router.auto_options && !it.is_catch_all())
    {
        let of_path = methods
            .entry((&endpoint.endpoint, &endpoint.route))
            .or_default();
        of_path.push(&endpoint.method);
    }
    let last = methods
        .into_iter()
        .filter_map(|((path, route), mut methods)| {
            methods.sort_unstable();
            Some(Own {
                method: "OPTIONS",
                path: path.to_owned(),
                route: route.to_owned(),
                kind: Kind::Methods(HeaderValue::from_str(&methods.join(", ")).ok()?),
            })
        });
    (first.collect(), last.collect())
}

impl Kind {
    pub async fn answer(&self, visit: Box<Visit>, version: &VersionHeaders) -> Response<Body> {
        match self {
            // Without the visit, and before anything that guards endpoints: see the gateway.
            Kind::Health => health(false),
            Kind::Methods(methods) => {
                let mut response = render::empty(StatusCode::OK);
                let headers = response.headers_mut();
                headers.insert(ALLOW, methods.clone());
                headers::name(headers, version);
                response
            }
            Kind::Debug => {
                let mut told = Told::read(visit).await;
                for secret in ["Authorization", "Cookie"] {
                    told.headers.remove(secret);
                }
                tracing::debug!(
                    method = %told.method, url = %told.uri, headers = ?told.headers, body = %told.body,
                    "a request to /__debug/"
                );
                render::json(StatusCode::OK, &Json::of(&json!({"message": "pong"})))
            }
            Kind::Echo => {
                let told = Told::read(visit).await;
                render::json(StatusCode::OK, &Json::Text(told.written().into()))
            }
        }
    }
}

/// Whether this gateway wants requests.
pub fn health(draining: bool) -> Response<Body> {
    let now = httpdate::fmt_http_date(std::time::SystemTime::now());
    let (status, told) = match draining {
        true => (
            StatusCode::SERVICE_UNAVAILABLE,
            json!({"status": "draining"}),
        ),
        false => (
            StatusCode::OK,
            json!({"status": "ok", "agents": {}, "now": now}),
        ),
    };
    render::json(status, &Json::of(&told)).map(Body::uncounted)
}

type Values = BTreeMap<String, Vec<String>>;

/// A request as a client may read it.
struct Told {
    method: String,
    uri: String,
    host: String,
    path: String,
    query: Values,
    headers: Values,
    body: String,
}

impl Told {
    async fn read(mut visit: Box<Visit>) -> Self {
        let deadline = tokio::time::Instant::now() + READ_WITHIN;
        let body = visit.body.read(deadline).await.unwrap_or_default();
        let uri = &visit.parts.uri;
        let mut query = Values::new();
        for (name, value) in escape::pairs(uri.query().unwrap_or_default()) {
            query.entry(name).or_default().push(value);
        }
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        let mut headers = Values::new();
        for (name, value) in &visit.parts.headers {
            let values = headers.entry(headers::canonical(name.as_str()));
            values.or_default().push(text(value));
        }
        let host = headers.remove("Host").and_then(|mut hosts| hosts.pop());
        Told {
            method: visit.parts.method.to_string(),
            path: escape::shown(&escape::decode(uri.path()).unwrap_or_default()),
            uri: uri.to_string(),
            host: host.unwrap_or_default(),
            query,
            headers,
            body: String::from_utf8_lossy(&body).into_owned(),
        }
    }

    /// In KrakenD's order, which is not that of the alphabet.
    fn written(&self) -> String {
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
        let shown = self.query.iter().map(|(name, values)| {
            let values = values.iter().map(|value| escape::shown(value));
            (escape::shown(name), values.collect())
        });
        let shown: Values = shown.collect();
        let details = json!({"fragment": "", "host": self.host, "path": self.path, "query": query, "user": ""});
        let members = [
            ("req_uri", Json::string(&self.uri)),
            ("req_uri_details", Json::of(&details)),
            ("req_method", Json::string(&self.method)),
            ("req_querystring", Json::of(&shown)),
            ("req_body", Json::string(&self.body)),
            ("req_headers", Json::of(&self.headers)),
        ];
        let members = members.map(|(name, value)| {
            format!("\"{name}\":{}", String::from_utf8_lossy(&value.to_bytes()))
        });
        format!("{{{}}}", members.join(","))
    }
}
