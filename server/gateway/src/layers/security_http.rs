//! `security/http`: which hosts are served, whether over TLS only, and what browsers are told to be careful with.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{
    CONTENT_SECURITY_POLICY, HOST, HeaderName, HeaderValue, REFERRER_POLICY,
    STRICT_TRANSPORT_SECURITY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS, X_XSS_PROTECTION,
};
use http::request::Parts;
use http::{HeaderMap, Response, StatusCode};
use krakend_template::translate_regex;
use regex::bytes::RegexSet;
use serde_json::Value;

use super::{Notes, Options, Place};
use crate::engine::headers::put_first;
use crate::engine::{Body, NextResponder, Responder, Visit, render};

struct Secure {
    rules: Rules,
    /// Whether the port itself has TLS.
    is_secure: bool,
    next: NextResponder,
}

#[derive(Default)]
struct Rules {
    hosts: Hosts,
    /// Those that name the host instead of `Host`, the first one counts.
    host_headers: Vec<HeaderName>,
    /// With the value that says that a proxy in front has TLS.
    secure_headers: Vec<(HeaderName, HeaderValue)>,
    redirects: bool,
    /// Where a redirect leads; empty for the host that was asked.
    redirect_host: String,
    strict_transport: Option<HeaderValue>,
    /// Also where clients came without TLS.
    always_strict: bool,
    /// With every answer.
    headers: Vec<(HeaderName, HeaderValue)>,
    /// The one with a number of its own for each answer in it.
    policy_with_nonce: Option<String>,
}

#[derive(Default)]
enum Hosts {
    #[default]
    All,
    Names(Vec<String>),
    Patterns(RegexSet),
}

pub fn check(options: &Value, notes: &mut Notes) {
    Rules::read(options, notes);
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    place: &Place<'_>,
) -> Result<NextResponder, String> {
    let mut notes = Notes::default();
    let rules = Rules::read(options, &mut notes);
    // With half of the rules it would protect less than it says.
    if let Some(error) = notes.found.into_iter().find(|note| note.is_error()) {
        return Err(error.message);
    }
    let is_secure = place.service.is_secure;
    Ok(Arc::new(Secure {
        rules,
        is_secure,
        next,
    }))
}

impl Rules {
    fn read(options: &Value, notes: &mut Notes) -> Self {
        let mut options = Options::new(options, notes);
        let is_development = options.flag("is_development");
        let mut rules = Rules::default();
        for name in options.texts("host_proxy_headers") {
            match name.parse::<HeaderName>() {
                Ok(name) => rules.host_headers.push(name),
                Err(_) => options.ignored(
                    "host_proxy_headers",
                    format!("{name:?} is not a valid header name"),
                ),
            }
        }
        for (name, value) in options.renames("ssl_proxy_headers") {
            match (name.parse::<HeaderName>(), value.parse::<HeaderValue>()) {
                (Ok(name), Ok(value)) => rules.secure_headers.push((name, value)),
                _ => options.ignored(
                    "ssl_proxy_headers",
                    format!("{name:?} is not a valid header name"),
                ),
            }
        }
        let hosts = options.texts("allowed_hosts");
        let are_patterns = options.flag("allowed_hosts_are_regex");
        if is_development && !hosts.is_empty() {
            let message = "is_development switches allowed_hosts off, so every host is served; remove it in production";
            options.doubt("is_development", message);
        } else if !hosts.is_empty() {
            rules.hosts = match are_patterns {
                false => Hosts::Names(hosts),
                true => match RegexSet::new(
                    hosts
                        .iter()
                        .map(|host| format!("^{}$", translate_regex(host))),
                ) {
                    Ok(patterns) => Hosts::Patterns(patterns),
                    Err(error) => {
                        options.error("allowed_hosts", format!("a pattern is invalid: {error}"));
                        Hosts::Names(Vec::new())
                    }
                },
            };
        }
        rules.redirects = options.flag("ssl_redirect") && !is_development;
        options
            .text("ssl_host")
            .clone_into(&mut rules.redirect_host);
        rules.read_headers(&mut options, is_development);
        options.end_with_restricting(&["allowed_hosts", "ssl_redirect"]);
        rules
    }

    fn read_headers(&mut self, options: &mut Options<'_>, is_development: bool) {
        let seconds = options.number("sts_seconds");
        let subdomains = match options.flag("sts_include_subdomains") {
            true => "; includeSubDomains",
            false => "",
        };
        if seconds != 0 && !is_development {
            let value = format!("max-age={seconds}{subdomains}");
            self.strict_transport = HeaderValue::from_str(&value).ok();
        }
        self.always_strict = options.flag("force_sts_header");
        let denies_frames = options.flag("frame_deny");
        let frames = match options.text("custom_frame_options_value") {
            "" if denies_frames => "DENY",
            custom => custom,
        };
        let either = |is_on: bool, value: &'static str| if is_on { value } else { "" };
        let sniffing = either(options.flag("content_type_nosniff"), "nosniff");
        let scripts = either(options.flag("browser_xss_filter"), "1; mode=block");
        let mut policy = options.text("content_security_policy");
        if policy.contains("$NONCE") {
            self.policy_with_nonce = Some(policy.to_owned());
            policy = "";
        }
        for (key, name, value) in [
            ("custom_frame_options_value", X_FRAME_OPTIONS, frames),
            ("content_type_nosniff", X_CONTENT_TYPE_OPTIONS, sniffing),
            ("browser_xss_filter", X_XSS_PROTECTION, scripts),
            ("content_security_policy", CONTENT_SECURITY_POLICY, policy),
            (
                "referrer_policy",
                REFERRER_POLICY,
                options.text("referrer_policy"),
            ),
        ] {
            // Go writes line breaks in a header as spaces.
            match value
                .replace(['\r', '\n'], " ")
                .trim()
                .parse::<HeaderValue>()
            {
                Ok(_) if value.is_empty() => {}
                Ok(value) => self.headers.push((name, value)),
                Err(_) => options.ignored(key, format!("{value:?} is not a valid header value")),
            }
        }
    }

    fn host<'r>(&self, client: &'r HeaderMap) -> &'r [u8] {
        let named = self.host_headers.iter().filter_map(|name| client.get(name));
        let named = named.chain(client.get(HOST)).find(|host| !host.is_empty());
        named.map(HeaderValue::as_bytes).unwrap_or_default()
    }

    fn serves(&self, host: &[u8]) -> bool {
        match &self.hosts {
            Hosts::All => true,
            Hosts::Names(names) => {
                let mut names = names.iter();
                names.any(|name| name.as_bytes().eq_ignore_ascii_case(host))
            }
            Hosts::Patterns(patterns) => patterns.is_match(host),
        }
    }

    /// The answer to a request that goes no further.
    fn refuse(&self, request: &Parts, is_secure: bool) -> Option<Response<Body>> {
        let host = self.host(&request.headers);
        if !self.serves(host) {
            return Some(bad_host());
        }
        if !self.redirects || is_secure {
            return None;
        }
        let host = match self.redirect_host.as_str() {
            "" => host,
            host => host.as_bytes(),
        };
        let target = request
            .uri
            .path_and_query()
            .map_or("/", |target| target.as_str());
        let location = [&b"https://"[..], host, target.as_bytes()].concat();
        Some(match HeaderValue::from_bytes(&location) {
            Ok(location) => {
                render::redirect(StatusCode::MOVED_PERMANENTLY, location, &request.method)
            }
            Err(_) => bad_host(),
        })
    }

    fn write(&self, headers: &mut HeaderMap, is_secure: bool) {
        for (name, value) in &self.headers {
            put_first(headers, name.clone(), value.clone());
        }
        if let Some(policy) = &self.policy_with_nonce {
            let nonce = format!("'nonce-{:032x}'", rand::random::<u128>());
            if let Ok(policy) = policy.replace("$NONCE", &nonce).parse() {
                put_first(headers, CONTENT_SECURITY_POLICY, policy);
            }
        }
        if let Some(value) = &self.strict_transport
            && (is_secure || self.always_strict)
        {
            put_first(headers, STRICT_TRANSPORT_SECURITY, value.clone());
        }
    }
}

fn bad_host() -> Response<Body> {
    let mut response = render::refusal(StatusCode::INTERNAL_SERVER_ERROR, "Bad Host\n");
    let nosniff = HeaderValue::from_static("nosniff");
    response
        .headers_mut()
        .insert(X_CONTENT_TYPE_OPTIONS, nosniff);
    response
}

impl Responder for Secure {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        self.answer(visit).boxed()
    }
}

impl Secure {
    async fn answer(&self, visit: Box<Visit>) -> Response<Body> {
        let request = &visit.parts;
        let mut told = self.rules.secure_headers.iter();
        let is_secure = self.is_secure
            || request.uri.scheme_str() == Some("https")
            || told.any(|(name, value)| request.headers.get(name) == Some(value));
        if let Some(refusal) = self.rules.refuse(request, is_secure) {
            return refusal;
        }
        let mut response = self.next.respond(visit).await;
        self.rules.write(response.headers_mut(), is_secure);
        response
    }
}
