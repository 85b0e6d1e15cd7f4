//! The WebSocket handshake (RFC 6455). It goes to the backend like any no-op request; after its 101, `relay` joins the connections.

mod relay;

use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt as _;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Response, StatusCode, Version};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use crate::access::RevocationWatch;
use crate::exchange::encoding::render;
use crate::exchange::{ClientRequest, GatewayBody, ProxyResponse};
use crate::features::PrefixedLog;
use crate::features::websocket::WebSocketOptions;
use crate::protocol::header_values::{has_token, items};
use crate::protocol::upgrade::OnUpgrade;
use crate::upstream::client::BackendCallError;

const WEBSOCKET: HeaderValue = HeaderValue::from_static("websocket");
const VERSION: HeaderValue = HeaderValue::from_static("13");

static OPEN_WEBSOCKETS: AtomicU64 = AtomicU64::new(0);

/// The number of WebSockets that this process is relaying.
pub fn open_websockets() -> u64 {
    OPEN_WEBSOCKETS.load(Ordering::Relaxed)
}

/// Counts one WebSocket in [`open_websockets`] until it is dropped.
struct OpenWebSocketGuard;

impl OpenWebSocketGuard {
    fn new() -> Self {
        OPEN_WEBSOCKETS.fetch_add(1, Ordering::Relaxed);
        Self
    }
}

impl Drop for OpenWebSocketGuard {
    fn drop(&mut self) {
        OPEN_WEBSOCKETS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A client's valid request to open a WebSocket.
pub struct WebSocketHandshake {
    /// The `Sec-WebSocket-Accept` that the backend must send.
    accept_key: String,
    options: WebSocketOptions,
}

impl WebSocketHandshake {
    /// Returns `None` for a plain request, which is passed on like any other: socket.io polls the
    /// same path before it upgrades. Removes the subprotocols that are not allowed from a handshake.
    pub fn from_request(
        request: &mut ClientRequest,
        options: &WebSocketOptions,
    ) -> Result<Option<Box<Self>>, InvalidHandshakeError> {
        let headers = &mut request.parts.headers;
        let Some(key) = headers.get(header::SEC_WEBSOCKET_KEY) else {
            if has_token(headers, header::UPGRADE, "websocket") {
                return Err(InvalidHandshakeError);
            }
            return Ok(None);
        };
        let is_valid = request.parts.version == Version::HTTP_11
            && request.body.is_none()
            && has_token(headers, header::CONNECTION, "upgrade")
            && has_token(headers, header::UPGRADE, "websocket")
            && headers.get(header::SEC_WEBSOCKET_VERSION) == Some(&VERSION);
        if !is_valid {
            return Err(InvalidHandshakeError);
        }
        let accept_key = derive_accept_key(key.as_bytes());
        if !options.subprotocols.is_empty() {
            let offered = items(headers, header::SEC_WEBSOCKET_PROTOCOL, b',');
            let allowed = offered.filter(|it| {
                options
                    .subprotocols
                    .iter()
                    .any(|name| name.as_bytes() == *it)
            });
            let allowed = HeaderValue::from_bytes(&allowed.collect::<Vec<_>>().join(&b", "[..]));
            headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
            if let Some(allowed) = allowed.ok().filter(|it| !it.is_empty()) {
                headers.insert(header::SEC_WEBSOCKET_PROTOCOL, allowed);
            }
        }
        Ok(Some(Box::new(Self {
            accept_key,
            options: options.clone(),
        })))
    }

    /// Takes the connection out of a backend's 101, and returns the task that relays it once the client has the response.
    pub fn accept(
        self,
        response: &mut ProxyResponse,
        revocation: Option<Box<RevocationWatch>>,
        log: PrefixedLog,
    ) -> Result<OnUpgrade, BackendCallError> {
        let is_accepted = response
            .headers
            .get(header::SEC_WEBSOCKET_ACCEPT)
            .is_some_and(|it| *it == self.accept_key);
        let backend = response.body.take().and_then(GatewayBody::into_upgraded);
        let backend = backend
            .filter(|_| is_accepted)
            .ok_or(BackendCallError::BadHandshake)?;
        response.headers.insert(header::UPGRADE, WEBSOCKET);
        let open = OpenWebSocketGuard::new();
        Ok(OnUpgrade::new(move |client, shutdown| {
            let relaying = async move {
                let _open = open;
                relay::run(client, backend, &self.options, shutdown, revocation, &log).await;
            };
            relaying.boxed()
        }))
    }
}

/// A request has only some of a handshake's headers, or another version of a protocol.
pub struct InvalidHandshakeError;

impl InvalidHandshakeError {
    pub fn response(&self) -> Response<GatewayBody> {
        let message = "this endpoint takes WebSocket connections, of version 13 over HTTP/1.1";
        let mut response = render::rejection(StatusCode::UPGRADE_REQUIRED, message);
        response
            .headers_mut()
            .insert(header::SEC_WEBSOCKET_VERSION, VERSION);
        response
    }
}

/// Turns a backend request into a WebSocket handshake. It offers no compression, which would hide the size of messages.
pub fn request_upgrade(headers: &mut HeaderMap) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, WEBSOCKET);
    headers.insert(header::SEC_WEBSOCKET_VERSION, VERSION);
    headers.remove(header::SEC_WEBSOCKET_EXTENSIONS);
}
