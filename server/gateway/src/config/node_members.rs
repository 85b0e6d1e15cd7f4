//! Root members that a node appends to a document, so that both gateways get its decisions together
//! with the version. KrakenD takes them for comments.

/// The node's setting `trusted_proxies`, as a list of networks.
pub const TRUSTED_PROXIES: &str = "@node_trusted_proxies";
/// The name under which a node reports that setting among its overrides.
pub const PROXIES_SETTING: &str = "KRAKEND_NODE_TRUSTED_PROXIES";
/// The indexes of the endpoints that respond with 503, because a protection has no effect.
pub const CLOSED_ENDPOINTS: &str = "@node_closed_endpoints";
/// The body of that response.
pub const CLOSED_MESSAGE: &str =
    "this endpoint is closed, because one of its protections has no effect; see the gateway's log";
