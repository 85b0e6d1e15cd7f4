//! Makes a WebSocket endpoint a no-op one, so that its handshake passes through the same layers as any request.

use super::linter::{ConfigLinter, ConfigObject};
use crate::config::model::{AllowList, BackendConfig, EndpointConfig, OutputEncoding};
use crate::features::websocket::{NAMESPACE, WebSocketOptions};

/// The headers that the backend needs for the handshake. They are forwarded regardless of `input_headers`.
const HANDSHAKE_HEADERS: [&str; 2] = ["Sec-WebSocket-Key", "Sec-WebSocket-Protocol"];

pub fn is_direct(endpoint: &EndpointConfig) -> bool {
    WebSocketOptions::for_endpoint(endpoint).is_some()
}

pub fn adapt_endpoint(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    endpoint: &mut EndpointConfig,
) {
    let Some(options) = WebSocketOptions::for_endpoint(endpoint) else {
        return;
    };
    if endpoint.method != "GET" {
        let message = format!(
            "an endpoint with {NAMESPACE:?} needs the method GET, with which clients open a socket"
        );
        linter.error_if_embedded("bad-method", object.nearest_pointer("method"), message);
    }
    endpoint.output_encoding = OutputEncoding::NoOp;
    let mut names = options.input_headers;
    match &endpoint.input_headers {
        AllowList::All => return,
        AllowList::Only(own) => names.extend_from_slice(own),
        AllowList::Unset => {}
    }
    names.extend(HANDSHAKE_HEADERS.map(str::to_owned));
    endpoint.input_headers = if names.iter().any(|it| it == "*") {
        AllowList::All
    } else {
        AllowList::Only(names)
    };
}

pub fn adapt_backend(backend: &mut BackendConfig) {
    if let AllowList::Only(names) = &mut backend.input_headers {
        names.extend(HANDSHAKE_HEADERS.map(str::to_owned));
    }
    if let Some(discovery) = &mut backend.discovery {
        use_http_scheme(&mut discovery.scheme);
    }
}

/// `ws` becomes `http`, and `wss` becomes `https`.
pub fn use_http_scheme(address: &mut String) {
    if matches!(address.split("://").next(), Some("ws" | "wss")) {
        address.replace_range(..2, "http");
    }
}
