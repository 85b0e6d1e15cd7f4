//! `security/http`: restricts the allowed hosts, redirects to HTTPS, and adds browser security headers.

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

use crate::exchange::encoding::render;
use crate::exchange::headers::prepend;
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::{BuildContext, Diagnostics, LayerBuildError, OptionReader};
use crate::monitoring::samples::RejectionReason;

struct HttpSecurityLayer {
    rules: HttpSecurityRules,
    /// Whether the gateway's own listener uses TLS.
    is_secure: bool,
    next: NextResponder,
}

#[derive(Default)]
struct HttpSecurityRules {
    hosts: AllowedHosts,
    /// Headers that override `Host`. The first one that is present wins.
    host_headers: Vec<HeaderName>,
    /// Headers and values which indicate that a proxy in front of the gateway terminated TLS.
    ssl_proxy_headers: Vec<(HeaderName, HeaderValue)>,
    redirects_to_https: bool,
    /// The host of HTTPS redirects. If empty, the request's host is used.
    redirect_host: String,
    hsts: Option<HeaderValue>,
    /// Whether the HSTS header is also sent to clients that connected without TLS.
    force_hsts: bool,
    /// The headers that are added to every response.
    headers: Vec<(HeaderName, HeaderValue)>,
    /// A content security policy with `$NONCE`, which is replaced by a fresh nonce in each response.
    policy_with_nonce: Option<String>,
}

#[derive(Default)]
enum AllowedHosts {
    #[default]
    All,
    Names(Vec<String>),
    Patterns(RegexSet),
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    HttpSecurityRules::parse(options, diagnostics);
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let rules = HttpSecurityRules::parse(options, &mut diagnostics);
    // Fail on any error, because applying only some rules would protect less than the configuration promises.
    if let Some(error) = diagnostics
        .entries
        .into_iter()
        .find(|diagnostic| diagnostic.is_error())
    {
        return Err(LayerBuildError::InvalidOptions(error.message));
    }
    let is_secure = context.service.is_secure;
    Ok(Arc::new(HttpSecurityLayer {
        rules,
        is_secure,
        next,
    }))
}

impl HttpSecurityRules {
    fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Self {
        let mut options = OptionReader::new(options, diagnostics);
        let is_development = options.flag("is_development");
        let mut rules = HttpSecurityRules::default();
        for name in options.strings("host_proxy_headers") {
            match name.parse::<HeaderName>() {
                Ok(name) => rules.host_headers.push(name),
                Err(_) => options.ignored(
                    "host_proxy_headers",
                    format!("{name:?} is not a valid header name"),
                ),
            }
        }
        for (name, value) in options.string_pairs("ssl_proxy_headers") {
            match (name.parse::<HeaderName>(), value.parse::<HeaderValue>()) {
                (Ok(name), Ok(value)) => rules.ssl_proxy_headers.push((name, value)),
                _ => options.ignored(
                    "ssl_proxy_headers",
                    format!("{name:?} is not a valid header name"),
                ),
            }
        }
        let hosts = options.strings("allowed_hosts");
        let are_patterns = options.flag("allowed_hosts_are_regex");
        if is_development && !hosts.is_empty() {
            let message = "is_development switches allowed_hosts off, so every host is served; remove it in production";
            options.suspicious("is_development", message);
        } else if !hosts.is_empty() {
            rules.hosts = if are_patterns {
                match RegexSet::new(
                    hosts
                        .iter()
                        .map(|host| format!("^{}$", translate_regex(host))),
                ) {
                    Ok(patterns) => AllowedHosts::Patterns(patterns),
                    Err(error) => {
                        options.error("allowed_hosts", format!("a pattern is invalid: {error}"));
                        AllowedHosts::Names(Vec::new())
                    }
                }
            } else {
                AllowedHosts::Names(hosts)
            };
        }
        rules.redirects_to_https = options.flag("ssl_redirect") && !is_development;
        options
            .string("ssl_host")
            .clone_into(&mut rules.redirect_host);
        rules.parse_headers(&mut options, is_development);
        options.finish_with_restricting(&["allowed_hosts", "ssl_redirect"]);
        rules
    }

    fn parse_headers(&mut self, options: &mut OptionReader<'_, '_>, is_development: bool) {
        let seconds = options.integer("sts_seconds");
        let subdomains = if options.flag("sts_include_subdomains") {
            "; includeSubDomains"
        } else {
            ""
        };
        if seconds != 0 && !is_development {
            let value = format!("max-age={seconds}{subdomains}");
            self.hsts = HeaderValue::from_str(&value).ok();
        }
        self.force_hsts = options.flag("force_sts_header");
        let denies_frames = options.flag("frame_deny");
        let frames = match options.string("custom_frame_options_value") {
            "" if denies_frames => "DENY",
            custom => custom,
        };
        let value_if = |is_on: bool, value: &'static str| if is_on { value } else { "" };
        let sniffing = value_if(options.flag("content_type_nosniff"), "nosniff");
        let xss_protection = value_if(options.flag("browser_xss_filter"), "1; mode=block");
        let mut policy = options.string("content_security_policy");
        if policy.contains("$NONCE") {
            self.policy_with_nonce = Some(policy.to_owned());
            policy = "";
        }
        for (key, name, value) in [
            ("custom_frame_options_value", X_FRAME_OPTIONS, frames),
            ("content_type_nosniff", X_CONTENT_TYPE_OPTIONS, sniffing),
            ("browser_xss_filter", X_XSS_PROTECTION, xss_protection),
            ("content_security_policy", CONTENT_SECURITY_POLICY, policy),
            (
                "referrer_policy",
                REFERRER_POLICY,
                options.string("referrer_policy"),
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

    fn host<'r>(&self, request_headers: &'r HeaderMap) -> &'r [u8] {
        let candidates = self
            .host_headers
            .iter()
            .filter_map(|name| request_headers.get(name));
        let candidates = candidates
            .chain(request_headers.get(HOST))
            .find(|host| !host.is_empty());
        candidates.map(HeaderValue::as_bytes).unwrap_or_default()
    }

    fn allows_host(&self, host: &[u8]) -> bool {
        match &self.hosts {
            AllowedHosts::All => true,
            AllowedHosts::Names(names) => {
                let mut names = names.iter();
                names.any(|name| name.as_bytes().eq_ignore_ascii_case(host))
            }
            AllowedHosts::Patterns(patterns) => patterns.is_match(host),
        }
    }

    /// Returns the error for a disallowed host or the redirect to HTTPS, or `None` if the request may proceed.
    fn reject_or_redirect(
        &self,
        request: &Parts,
        is_secure: bool,
    ) -> Option<Response<GatewayBody>> {
        let host = self.host(&request.headers);
        if !self.allows_host(host) {
            return Some(bad_host());
        }
        if !self.redirects_to_https || is_secure {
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

    fn add_headers(&self, headers: &mut HeaderMap, is_secure: bool) {
        for (name, value) in &self.headers {
            prepend(headers, name.clone(), value.clone());
        }
        if let Some(policy) = &self.policy_with_nonce {
            let nonce = format!("'nonce-{:032x}'", rand::random::<u128>());
            if let Ok(policy) = policy.replace("$NONCE", &nonce).parse() {
                prepend(headers, CONTENT_SECURITY_POLICY, policy);
            }
        }
        if let Some(value) = &self.hsts
            && (is_secure || self.force_hsts)
        {
            prepend(headers, STRICT_TRANSPORT_SECURITY, value.clone());
        }
    }
}

fn bad_host() -> Response<GatewayBody> {
    let mut response = render::rejection(StatusCode::INTERNAL_SERVER_ERROR, "Bad Host\n");
    let nosniff = HeaderValue::from_static("nosniff");
    response
        .headers_mut()
        .insert(X_CONTENT_TYPE_OPTIONS, nosniff);
    RejectionReason::Host.mark(response)
}

impl Responder for HttpSecurityLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        self.handle(request).boxed()
    }
}

impl HttpSecurityLayer {
    async fn handle(&self, request: Box<ClientRequest>) -> Response<GatewayBody> {
        let parts = &request.parts;
        let mut proxy_headers = self.rules.ssl_proxy_headers.iter();
        let is_secure = self.is_secure
            || parts.uri.scheme_str() == Some("https")
            || proxy_headers.any(|(name, value)| parts.headers.get(name) == Some(value));
        if let Some(rejection) = self.rules.reject_or_redirect(parts, is_secure) {
            return rejection;
        }
        let mut response = self.next.respond(request).await;
        self.rules.add_headers(response.headers_mut(), is_secure);
        response
    }
}
