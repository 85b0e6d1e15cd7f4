//! The router's redirects to the path that a request probably meant.

use http::header::{HeaderMap, HeaderValue};
use http::{Method, Response, StatusCode};
use krakend_routing::escape;

use crate::exchange::GatewayBody;
use crate::exchange::encoding::render;
use crate::features::SkipAccessLog;
use crate::protocol::header_values;

/// The redirect target for a path with a missing or superfluous trailing slash. It restores the prefix that a proxy has stripped
/// and reported in `X-Forwarded-Prefix`.
pub fn trailing_slash_target(path: &str, headers: &HeaderMap) -> String {
    let prefix = header_values::first_text(headers, "x-forwarded-prefix");
    let is_plain = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '/' | '-');
    let prefix: String = prefix.chars().filter(is_plain).collect();
    match path.strip_suffix('/') {
        Some(shorter) => format!("{prefix}{shorter}"),
        None => format!("{prefix}{path}/"),
    }
}

pub fn redirect(method: &Method, path: &str, query: Option<&str>) -> Response<GatewayBody> {
    let status = match *method {
        Method::GET => StatusCode::MOVED_PERMANENTLY,
        _ => StatusCode::TEMPORARY_REDIRECT,
    };
    // Clean the path, because a location with two leading slashes would redirect to another host.
    let mut location = String::with_capacity(path.len() + 16);
    escape::push_path(&mut location, &escape::clean_path(path));
    if let Some(query) = query {
        location.push('?');
        location.push_str(query);
    }
    let mut response = match HeaderValue::from_str(&location) {
        Ok(location) => render::redirect(status, location, method),
        Err(_) => render::empty(StatusCode::NOT_FOUND),
    };
    response.extensions_mut().insert(SkipAccessLog);
    response
}
