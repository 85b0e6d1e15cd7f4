//! `security/cors`: which pages of other origins may read the answers.
//!
//! It stands in front of the router, so that everything has its headers, and answers browsers that ask before they send.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use serde_json::Value;

use super::{NamedLog, Notes, Options, Place};
use crate::config::nanoseconds;
use crate::engine::headers::{canonical, put_first};
use crate::engine::{Body, NextResponder, Responder, Visit, render};
use crate::header_values;

const ASKS_PRIVATE: HeaderName = HeaderName::from_static("access-control-request-private-network");
const ALLOWS_PRIVATE: HeaderName = HeaderName::from_static("access-control-allow-private-network");
const TRUE: HeaderValue = HeaderValue::from_static("true");
/// As many empty elements a list may have (RFC 9110, 5.6.1.2, asks for a reasonable number).
const MAX_EMPTY: usize = 16;

struct Cors {
    rules: Rules,
    log: NamedLog,
    next: NextResponder,
}

#[derive(Debug, PartialEq)]
struct Rules {
    origins: Vec<Origin>,
    methods: Vec<String>,
    /// In lower case and sorted; `None` for all.
    headers: Option<Vec<String>>,
    exposed: Option<HeaderValue>,
    max_age: Option<HeaderValue>,
    credentials: bool,
    private_network: bool,
    /// Whether the router answers browsers that ask, too.
    passes_on: bool,
    status: StatusCode,
    is_told: bool,
}

/// In lower case.
#[derive(Debug, PartialEq)]
enum Origin {
    Any,
    One(String),
    /// What stands before and after the `*`.
    Between(String, String),
}

impl Origin {
    fn of(text: &str) -> Self {
        let text = text.to_lowercase();
        match text.split_once('*') {
            Some(("", "")) => Origin::Any,
            Some((begin, end)) => Origin::Between(begin.to_owned(), end.to_owned()),
            None => Origin::One(text),
        }
    }

    fn is(&self, origin: &str) -> bool {
        match self {
            Origin::Any => true,
            Origin::One(one) => one == origin,
            Origin::Between(begin, end) => {
                let rest = origin.strip_prefix(begin.as_str());
                rest.is_some_and(|rest| rest.ends_with(end.as_str()))
            }
        }
    }
}

pub fn check(options: &Value, notes: &mut Notes) {
    Rules::read(options, notes);
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    place: &Place<'_>,
) -> Result<NextResponder, String> {
    if !options.is_object() {
        return Ok(next);
    }
    let rules = Rules::read(options, &mut Notes::default());
    let log = NamedLog::new(place.log, "[CORS]");
    Ok(Arc::new(Cors { rules, log, next }))
}

impl Rules {
    fn read(options: &Value, notes: &mut Notes) -> Self {
        if !options["max_age"].is_string() && !options["max_age"].is_null() {
            notes.error(
                "/max_age",
                "KrakenD crashes at startup unless max_age is a string; use a value like \"12h\"",
            );
        }
        let mut options = Options::new(options, notes);
        let (origins, methods) = (
            options.texts("allow_origins"),
            options.texts("allow_methods"),
        );
        let mut headers = options.texts("allow_headers");
        let exposed = options.texts("expose_headers");
        let exposed: Vec<String> = exposed.iter().map(|name| canonical(name)).collect();
        let seconds = match options.text("max_age") {
            "" => 0,
            age => match nanoseconds(age) {
                Ok(age) => age / 1_000_000_000,
                Err(why) => {
                    options.ignored("max_age", why);
                    0
                }
            },
        };
        let max_age = (seconds != 0).then(|| HeaderValue::from(seconds.max(0)));
        let status = match options.number("options_success_status") {
            0 => Some(StatusCode::NO_CONTENT),
            status => u16::try_from(status)
                .ok()
                .and_then(|it| StatusCode::from_u16(it).ok()),
        };
        if status.is_none() {
            let message = "options_success_status is not an HTTP status; use a value like 204";
            options.error("options_success_status", message);
        }
        let any_header = headers.is_empty() || headers.iter().any(|name| name == "*");
        headers = headers.iter().map(|name| name.to_lowercase()).collect();
        headers.sort_unstable();
        headers.dedup();
        let rules = Rules {
            origins: match origins.is_empty() || origins.iter().any(|origin| origin == "*") {
                true => vec![Origin::Any],
                false => origins.iter().map(|origin| Origin::of(origin)).collect(),
            },
            methods: match methods.is_empty() {
                true => ["GET", "POST", "HEAD"].map(str::to_owned).into(),
                false => methods,
            },
            headers: (!any_header).then_some(headers),
            exposed: HeaderValue::from_str(&exposed.join(", "))
                .ok()
                .filter(|value| !value.is_empty()),
            max_age,
            credentials: options.flag("allow_credentials"),
            private_network: options.flag("allow_private_network"),
            passes_on: options.flag("options_passthrough"),
            status: status.unwrap_or(StatusCode::NO_CONTENT),
            is_told: options.flag("debug"),
        };
        options.end_with_restricting(&["allow_origins"]);
        rules
    }

    /// The origin as it is allowed, or why it is not.
    fn allowed(&self, client: &HeaderMap, method: &str) -> Result<HeaderValue, &'static str> {
        let origin = client.get(ORIGIN).filter(|origin| !origin.is_empty());
        let origin = origin.ok_or("the request has no origin")?;
        if self.origins.first() == Some(&Origin::Any) {
            return match self.takes(method) {
                true => Ok(HeaderValue::from_static("*")),
                false => Err("the method is not allowed"),
            };
        }
        let text = header_values::text(origin).to_lowercase();
        if !self.origins.iter().any(|allowed| allowed.is(&text)) {
            return Err("the origin is not allowed");
        }
        match self.takes(method) {
            true => Ok(origin.clone()),
            false => Err("the method is not allowed"),
        }
    }

    fn takes(&self, method: &str) -> bool {
        method == "OPTIONS" || self.methods.iter().any(|allowed| allowed == method)
    }

    /// Whether a browser may send these headers. Browsers write them in lower case, sorted, and each once.
    fn takes_headers(&self, client: &HeaderMap) -> bool {
        let Some(allowed) = &self.headers else {
            return true;
        };
        let (mut next, mut empty) = (0, 0);
        for line in client.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
            let Ok(line) = line.to_str() else {
                return false;
            };
            for element in line.split(',') {
                let name = element.strip_prefix([' ', '\t']).unwrap_or(element);
                let name = name.strip_suffix([' ', '\t']).unwrap_or(name);
                if name.is_empty() {
                    empty += 1;
                    if empty > MAX_EMPTY {
                        return false;
                    }
                    continue;
                }
                match allowed.iter().skip(next).position(|it| it == name) {
                    Some(at) => next += at + 1,
                    None => return false,
                }
            }
        }
        true
    }

    /// What a browser hears that asks before it sends.
    fn preflight(&self, client: &HeaderMap, log: &NamedLog) -> HeaderMap {
        let mut own = HeaderMap::new();
        let vary = match self.private_network {
            true => {
                "Origin, Access-Control-Request-Method, Access-Control-Request-Headers, Access-Control-Request-Private-Network"
            }
            false => "Origin, Access-Control-Request-Method, Access-Control-Request-Headers",
        };
        own.insert(VARY, HeaderValue::from_static(vary));
        let method = client.get(ACCESS_CONTROL_REQUEST_METHOD);
        let text = method.and_then(|method| method.to_str().ok());
        let origin = self.allowed(client, text.unwrap_or_default());
        let origin = origin.and_then(|origin| match self.takes_headers(client) {
            true => Ok(origin),
            false => Err("a header is not allowed"),
        });
        let (Ok(origin), Some(method)) = (&origin, method) else {
            self.tell(client, origin.err(), log);
            return own;
        };
        own.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        own.insert(ACCESS_CONTROL_ALLOW_METHODS, method.clone());
        let headers = client.get_all(ACCESS_CONTROL_REQUEST_HEADERS);
        if headers.iter().next().is_some_and(|first| !first.is_empty()) {
            for line in headers {
                own.append(ACCESS_CONTROL_ALLOW_HEADERS, line.clone());
            }
        }
        if self.credentials {
            own.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, TRUE);
        }
        if self.private_network && client.get(ASKS_PRIVATE).is_some_and(|asks| asks == "true") {
            own.insert(ALLOWS_PRIVATE, TRUE);
        }
        if let Some(age) = &self.max_age {
            own.insert(ACCESS_CONTROL_MAX_AGE, age.clone());
        }
        own
    }

    /// What goes with any other answer.
    fn actual(&self, client: &HeaderMap, method: &Method, log: &NamedLog) -> HeaderMap {
        let mut own = HeaderMap::new();
        own.insert(VARY, HeaderValue::from_static("Origin"));
        match self.allowed(client, method.as_str()) {
            Err(why) => self.tell(client, Some(why), log),
            Ok(origin) => {
                own.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
                if let Some(exposed) = &self.exposed {
                    own.insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed.clone());
                }
                if self.credentials {
                    own.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, TRUE);
                }
            }
        }
        own
    }

    /// Tells why a page may not read an answer, for `debug`.
    fn tell(&self, client: &HeaderMap, why: Option<&str>, log: &NamedLog) {
        if self.is_told
            && let Some(why) = why
        {
            let origin = client.get(ORIGIN);
            log.debug(format_args!("no headers for {origin:?}: {why}"));
        }
    }
}

impl Responder for Cors {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        self.answer(visit).boxed()
    }
}

impl Cors {
    async fn answer(&self, visit: Box<Visit>) -> Response<Body> {
        let parts = &visit.parts;
        let asked = parts.headers.get(ACCESS_CONTROL_REQUEST_METHOD);
        let is_preflight =
            parts.method == Method::OPTIONS && asked.is_some_and(|method| !method.is_empty());
        let own = match is_preflight {
            true => self.rules.preflight(&parts.headers, &self.log),
            false => self.rules.actual(&parts.headers, &parts.method, &self.log),
        };
        let mut response = match is_preflight && !self.rules.passes_on {
            true => render::empty(self.rules.status),
            false => self.next.respond(visit).await,
        };
        for (name, value) in &own {
            put_first(response.headers_mut(), name.clone(), value.clone());
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn origins_match_as_they_are_written() {
        let rules = Rules::read(
            &json!({"allow_origins": ["http://*.a.com", "HTTPS://b.com"]}),
            &mut Notes::default(),
        );
        for (origin, allowed) in [
            ("http://x.a.com", true),
            ("http://X.y.A.com", true),
            ("http://.a.com", true),
            ("http://a.com", false),
            ("https://b.com", true),
            ("https://b.com.evil.org", false),
            ("null", false),
            ("", false),
        ] {
            let mut client = HeaderMap::new();
            client.insert(ORIGIN, HeaderValue::from_static(origin));
            assert_eq!(rules.allowed(&client, "GET").is_ok(), allowed, "{origin}");
        }
    }

    #[test]
    fn headers_are_taken_as_browsers_list_them() {
        let rules = Rules::read(
            &json!({"allow_headers": ["X-B", "x-a", "x-c"]}),
            &mut Notes::default(),
        );
        for (lines, allowed) in [
            (&["x-a, x-c"][..], true),
            (&["x-a", "x-b"], true),
            (&["", "x-a,,x-b"], true),
            (&["x-b,x-a"], false),
            (&["x-a,x-a"], false),
            (&["X-A"], false),
            (&["x-a,  x-b"], false),
            (&["x-d"], false),
        ] {
            let mut client = HeaderMap::new();
            for line in lines {
                client.append(
                    ACCESS_CONTROL_REQUEST_HEADERS,
                    HeaderValue::from_static(line),
                );
            }
            assert_eq!(rules.takes_headers(&client), allowed, "{lines:?}");
        }
    }

    #[test]
    fn what_would_let_everybody_in_by_mistake_is_a_warning() {
        for (options, warnings) in [
            (json!({"allow_origins": "http://a.com"}), 1),
            (json!({"allow_credentials": "true", "max_age": "12"}), 2),
            (
                json!({"allow_origins": [], "max_age": "12h", "debug": true}),
                0,
            ),
        ] {
            let mut notes = Notes::default();
            check(&options, &mut notes);
            assert!(notes.refused().is_ok(), "{options}");
            assert_eq!(notes.found.len(), warnings, "{options}");
        }
    }
}
