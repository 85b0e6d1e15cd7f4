//! Serves the dashboard's files, which are embedded in the binary at build time.

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    extract::State,
    http::{HeaderMap, HeaderValue, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use include_dir::{Dir, include_dir};

use crate::http::{
    ApiContext,
    middleware::{
        compression::accepts_gzip, plain_http::is_https, security_headers::CONTENT_SECURITY_POLICY,
    },
    problem::ApiError,
};

static DASHBOARD: Dir<'_> = include_dir!("$DASHBOARD_DIR");

const NOT_BUILT_MESSAGE: &str = "This manager was built without the dashboard (`--no-default-features`). The API is under /v1.\n";

/// The text in `index.html` that each response replaces with a new nonce.
const NONCE_PLACEHOLDER: &str = "__STYLE_NONCE__";

pub async fn serve(State(api): State<Arc<ApiContext>>, uri: Uri, headers: HeaderMap) -> Response {
    let path = uri.path().trim_start_matches('/');
    if path.starts_with("v1/") {
        return ApiError::not_found("there is no such path: /v1/openapi.json lists them")
            .into_response();
    }
    if is_file(path) {
        return serve_asset(path, &headers);
    }
    let Some(page) = DASHBOARD.get_file("index.html") else {
        return (StatusCode::OK, NOT_BUILT_MESSAGE).into_response();
    };
    let nonce = format!("{:032x}", rand::random::<u128>());
    let page = String::from_utf8_lossy(page.contents()).replace(NONCE_PLACEHOLDER, &nonce);
    let mut response = file_response("index.html", page.into());
    if let Some(policy) = dashboard_csp(&api, &headers, &nonce) {
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    }
    response
}

/// The path of a page may end in a user's name for something, such as `access/keys/acme.com`.
fn is_file(path: &str) -> bool {
    match path.split_once('/') {
        Some((directory, _)) => directory == "assets",
        None => path.contains('.') && path != "index.html",
    }
}

/// The Content Security Policy of the dashboard's page. It allows connections to the other managers, so that the page can probe
/// them and fail over when its own manager is down. The nonce allows the style element that the text editor creates.
fn dashboard_csp(api: &ApiContext, headers: &HeaderMap, nonce: &str) -> Option<HeaderValue> {
    let scheme = if is_https(headers) { "https" } else { "http" };
    let members = api.group.status().members.into_iter();
    let sources = members.filter_map(|member| csp_source(scheme, &member.node.http_address));
    let sources: BTreeSet<_> = sources.collect();
    let sources: String = sources.into_iter().collect();
    let policy = CONTENT_SECURITY_POLICY
        .replace(
            "connect-src 'self'",
            &format!("connect-src 'self'{sources}"),
        )
        .replace(
            "style-src 'self'",
            &format!("style-src 'self' 'nonce-{nonce}'"),
        );
    HeaderValue::from_str(&policy).ok()
}

/// Formats an address as a Content Security Policy source. CSP cannot express an IPv6 address, so in that case the source allows
/// any host on that port.
fn csp_source(scheme: &str, address: &str) -> Option<String> {
    let host = match address.rsplit_once(':') {
        Some((host, port)) if host.starts_with('[') => format!("*:{port}"),
        _ => address.to_owned(),
    };
    is_safe_csp_source(address).then(|| format!(" {scheme}://{host}"))
}

/// Whether `address` (`host:port`) is free of characters that have a special meaning in a Content Security Policy.
fn is_safe_csp_source(address: &str) -> bool {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || ".-:[]".contains(c);
    !address.is_empty() && address.chars().all(is_safe)
}

fn serve_asset(name: &str, headers: &HeaderMap) -> Response {
    if accepts_gzip(headers)
        && let Some(file) = DASHBOARD.get_file(format!("{name}.gz"))
    {
        let mut response = file_response(name, file.contents().into());
        let encoding = header::HeaderValue::from_static("gzip");
        response
            .headers_mut()
            .insert(header::CONTENT_ENCODING, encoding);
        return response;
    }
    match DASHBOARD.get_file(name) {
        Some(file) => file_response(name, file.contents().into()),
        None => ApiError::not_found("there is no such file").into_response(),
    }
}

fn file_response(name: &str, data: Bytes) -> Response {
    let content_type = match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("wasm") => "application/wasm",
        Some("woff2") => "font/woff2",
        Some("svg") => "image/svg+xml",
        Some("json") => "application/json",
        _ => "application/octet-stream",
    };
    // Every file except `index.html` has a content hash in its name, so it can be cached indefinitely.
    let cache = match name {
        "index.html" => "no-cache",
        _ => "public, max-age=31536000, immutable",
    };
    (
        [
            (header::CONTENT_TYPE, content_type),
            (header::CACHE_CONTROL, cache),
            (header::VARY, "Accept-Encoding"),
        ],
        data,
    )
        .into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_whose_name_has_a_dot_is_no_file() {
        assert!(!is_file("access/keys/acme.com"));
        assert!(is_file("assets/app-02c425fe22.js") && is_file("favicon.ico"));
    }

    #[test]
    fn an_address_cannot_add_to_the_policy() {
        assert!(is_safe_csp_source("manager-1.example.org:9897"));
        assert!(is_safe_csp_source("[fd00::1]:9897"));
        for address in [
            "",
            "a:1; script-src *",
            "a:1 *",
            "'unsafe-inline'",
            "a:1,b:2",
        ] {
            assert!(!is_safe_csp_source(address), "{address:?}");
        }
    }

    #[test]
    fn a_manager_at_an_ipv6_address_may_be_asked() {
        let source_for = |address| csp_source("http", address);
        assert_eq!(source_for("a:1").as_deref(), Some(" http://a:1"));
        assert_eq!(
            source_for("[fd00::1]:9897").as_deref(),
            Some(" http://*:9897")
        );
        assert_eq!(source_for("[fd00::1]:1 *"), None);
    }

    #[test]
    fn the_policy_has_the_directives_that_the_page_extends() {
        assert!(CONTENT_SECURITY_POLICY.contains("style-src 'self';"));
        assert!(CONTENT_SECURITY_POLICY.contains("connect-src 'self';"));
    }

    #[test]
    fn browsers_keep_what_has_a_hash_in_its_name_and_ask_for_the_page_each_time() {
        let cached =
            |name: &str| file_response(name, Bytes::new()).headers()["cache-control"].clone();
        assert_eq!(cached("index.html"), "no-cache");
        for name in ["assets/app-02c425fe22.js", "assets/app-417f9e886a.css"] {
            assert_eq!(cached(name), "public, max-age=31536000, immutable");
        }
    }
}
