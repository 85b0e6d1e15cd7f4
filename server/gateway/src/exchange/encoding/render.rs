//! Renders the responses that the gateway generates itself, as opposed to those that it passes through.

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION};
use http::{Method, Response, StatusCode};

use super::{xml, yaml};
use crate::base::json::{JsonShape, LazyJson};
use crate::base::memory_budget::UNCOUNTED_BYTES;
use crate::config::OutputEncoding;
use crate::exchange::GatewayBody;
use crate::exchange::offload::{self, MAX_INLINE_SCAN_BYTES, Workers};
use crate::protocol::header_values;
use crate::upstream::client::BackendCallError;

/// The writers of XML and YAML recurse, so each level costs stack.
pub const MAX_MARKUP_DEPTH: usize = 500;

const JSON: HeaderValue = HeaderValue::from_static("application/json; charset=utf-8");
pub const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");
const XML: HeaderValue = HeaderValue::from_static("application/xml");
const YAML: HeaderValue = HeaderValue::from_static("application/yaml; charset=utf-8");
const NEGOTIABLE_TYPES: [(&str, OutputEncoding); 4] = [
    ("application/json", OutputEncoding::Json),
    ("text/plain", OutputEncoding::Yaml),
    ("application/xml", OutputEncoding::Xml),
    ("application/x-yaml", OutputEncoding::Yaml),
];
const TEXT_WITHOUT_CHARSET: HeaderValue = HeaderValue::from_static("text/plain");

/// Whether [`data`] would take too long for the thread that serves the connection, so that [`offloaded`] must be used.
pub fn needs_worker(encoding: OutputEncoding, value: &LazyJson) -> bool {
    match (encoding, value) {
        (OutputEncoding::Xml | OutputEncoding::Yaml, _) => true,
        (OutputEncoding::Json, LazyJson::Raw(_)) => false,
        _ => value.is_longer_than(MAX_INLINE_SCAN_BYTES),
    }
}

/// Like [`data`], on a worker and within the buffer budget.
pub async fn offloaded(
    workers: &Workers,
    encoding: OutputEncoding,
    value: LazyJson,
    raw: Option<Bytes>,
) -> Result<Response<GatewayBody>, BackendCallError> {
    if !matches!(encoding, OutputEncoding::Xml | OutputEncoding::Yaml) {
        let render = move || Ok(data(encoding, value, raw));
        return workers.process_response(render).await;
    }
    let is_small = !value.is_longer_than(UNCOUNTED_BYTES);
    match is_small.then(|| offload::try_inline(|| markup(encoding, value.clone()))) {
        Some(Some(result)) => result,
        _ => {
            workers
                .process_response(move || markup(encoding, value))
                .await
        }
    }
}

fn markup(
    encoding: OutputEncoding,
    value: LazyJson,
) -> Result<Response<GatewayBody>, BackendCallError> {
    if JsonShape::measure(&value.to_counted_bytes()).depth > MAX_MARKUP_DEPTH {
        return Err(BackendCallError::ResponseTooDeep(MAX_MARKUP_DEPTH));
    }
    Ok(data(encoding, value, None))
}

/// Renders merged data in the endpoint's output encoding, with status 200. `raw` has the backend's original bytes if its text is
/// not valid UTF-8.
pub fn data(encoding: OutputEncoding, data: LazyJson, raw: Option<Bytes>) -> Response<GatewayBody> {
    let member = |name: &str| data.get_path([name]);
    match encoding {
        OutputEncoding::String => {
            let content = member("content");
            let raw = raw.filter(|raw| content.as_ref() == Some(&LazyJson::string_from_bytes(raw)));
            let text = content
                .as_ref()
                .and_then(LazyJson::as_str)
                .unwrap_or_default();
            let text = raw.unwrap_or_else(|| text.into_owned().into());
            with_content_type(StatusCode::OK, TEXT, text)
        }
        OutputEncoding::JsonCollection => {
            let collection = member("collection");
            let collection = collection.unwrap_or_else(|| LazyJson::Array(Vec::new()));
            json(StatusCode::OK, &collection)
        }
        OutputEncoding::Xml => with_content_type(StatusCode::OK, XML, xml::write(data)),
        OutputEncoding::Yaml => with_content_type(StatusCode::OK, YAML, yaml::write(data)),
        OutputEncoding::Json | OutputEncoding::NoOp | OutputEncoding::Negotiate => {
            json(StatusCode::OK, &data)
        }
    }
}

/// Chooses the output encoding by the first supported media type in the client's `Accept`. As in KrakenD, weights are ignored and
/// `application/yaml` is not recognised.
pub fn negotiate_encoding(headers: &HeaderMap) -> OutputEncoding {
    let accepted = header_values::first_text(headers, ACCEPT);
    let accepted = accepted.split(',');
    let accepted = accepted.map(|it| it.split(';').next().unwrap_or_default().trim());
    let accepted = accepted.filter(|it| !it.is_empty());
    let found = accepted.filter_map(|accepted| {
        let is_match = |offered: &str| match accepted.split_once('*') {
            Some((prefix, _)) => offered.starts_with(prefix),
            None => offered.starts_with(accepted),
        };
        NEGOTIABLE_TYPES
            .iter()
            .find(|(offered, _)| is_match(offered))
    });
    let mut found = found.map(|(_, encoding)| *encoding);
    found.next().unwrap_or(OutputEncoding::Json)
}

/// A redirect to a path, with the short page that Go's server writes for it.
pub fn redirect(
    status: StatusCode,
    location: HeaderValue,
    method: &Method,
) -> Response<GatewayBody> {
    let mut response = match (method, location.to_str()) {
        (&Method::HEAD, _) => with_content_type(status, HTML, ""),
        (&Method::GET, Ok(target)) => {
            let target = target
                .replace('&', "&amp;")
                .replace('"', "&#34;")
                .replace('\'', "&#39;");
            let target = target.replace('<', "&lt;").replace('>', "&gt;");
            let reason = status.canonical_reason().unwrap_or_default();
            with_content_type(
                status,
                HTML,
                format!("<a href=\"{target}\">{reason}</a>.\n\n"),
            )
        }
        _ => empty(status),
    };
    response.headers_mut().insert(LOCATION, location);
    response
}

/// A response with a JSON body.
pub fn json(status: StatusCode, value: &LazyJson) -> Response<GatewayBody> {
    let body = GatewayBody::already_counted(value.to_counted_bytes());
    with_body(status, JSON, body)
}

/// A plain-text response with one of the router's own messages, as for 404 and 405.
pub fn text(status: StatusCode, message: &'static str) -> Response<GatewayBody> {
    with_content_type(status, TEXT_WITHOUT_CHARSET, message)
}

/// A plain-text response that rejects the request outright. It has no `X-Krakend` headers.
pub fn rejection(status: StatusCode, message: impl Into<bytes::Bytes>) -> Response<GatewayBody> {
    with_content_type(status, TEXT, message)
}

/// A response with only a status, and no body.
pub fn empty(status: StatusCode) -> Response<GatewayBody> {
    let mut response = Response::new(GatewayBody::full(""));
    *response.status_mut() = status;
    response
}

fn with_content_type(
    status: StatusCode,
    content_type: HeaderValue,
    body: impl Into<bytes::Bytes>,
) -> Response<GatewayBody> {
    with_body(status, content_type, GatewayBody::full(body))
}

fn with_body(
    status: StatusCode,
    content_type: HeaderValue,
    body: GatewayBody,
) -> Response<GatewayBody> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}
