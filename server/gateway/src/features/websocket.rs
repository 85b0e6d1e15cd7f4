//! `websocket`: the options of an endpoint that relays WebSockets. `engine/websocket` acts on them.

use std::time::Duration;

use serde_json::Value;

use super::{Diagnostics, OptionReader};
use crate::config::EndpointConfig;

pub const NAMESPACE: &str = "websocket";

const DIRECT: &str = "enable_direct_communication";
/// These options have no effect here: they tune the multiplexer of KrakenD Enterprise, or its buffers.
const IGNORED_OPTIONS: [&str; 9] = [
    "backoff_strategy",
    "connect_event",
    "disable_otel_metrics",
    "disconnect_event",
    "max_retries",
    "message_buffer_size",
    "read_buffer_size",
    "return_error_details",
    "write_buffer_size",
];

/// The options of a WebSocket endpoint. The defaults are those of KrakenD Enterprise.
#[derive(Clone, Debug)]
pub struct WebSocketOptions {
    /// The headers that are forwarded in addition to the endpoint's `input_headers`.
    pub input_headers: Vec<String>,
    /// The allowed subprotocols. If empty, all that the client offers are allowed.
    pub subprotocols: Vec<String>,
    /// Maximum size of a message from the client.
    pub max_message_bytes: u64,
    pub ping_period: Duration,
    /// How long the client may stay silent, without sending even a pong.
    pub client_timeout: Duration,
    /// How long the backend may stay silent, without sending even a pong.
    pub backend_timeout: Duration,
    pub write_timeout: Duration,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    if options[DIRECT] != true {
        let message = format!(
            "the embedded gateway does not multiplex WebSockets; set {DIRECT:?}: true for one backend connection for each client, or run this fleet on KrakenD Enterprise"
        );
        return diagnostics.unsupported("", message);
    }
    WebSocketOptions::parse(options, diagnostics);
}

impl WebSocketOptions {
    /// `None` unless the endpoint relays WebSockets.
    pub fn for_endpoint(endpoint: &EndpointConfig) -> Option<Self> {
        let options = endpoint
            .extra
            .get(NAMESPACE)
            .filter(|it| it[DIRECT] == true)?;
        Some(Self::parse(options, &mut Diagnostics::default()))
    }

    fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Self {
        let mut options = OptionReader::new(options, diagnostics);
        options.mark_known(DIRECT);
        IGNORED_OPTIONS.iter().for_each(|it| options.mark_known(it));
        let seconds = Duration::from_secs;
        let client_timeout = options.duration("pong_wait").unwrap_or(seconds(60));
        let backend_timeout = options.duration("timeout").unwrap_or(seconds(300));
        let ping_period = options.duration("ping_period").unwrap_or(seconds(54));
        let max_message_bytes = options.count("max_message_size", u64::from(u32::MAX));
        let parsed = Self {
            input_headers: options.strings("input_headers"),
            subprotocols: options.strings("subprotocols"),
            max_message_bytes: max_message_bytes.filter(|it| *it > 0).unwrap_or(512),
            // A healthy peer must get its ping in time to respond.
            ping_period: ping_period.min(client_timeout.min(backend_timeout) * 9 / 10),
            client_timeout,
            backend_timeout,
            write_timeout: options.duration("write_wait").unwrap_or(seconds(10)),
        };
        options.finish();
        parsed
    }
}
