//! Lets the access log see every request that ends, not only the failed and slow ones.

use std::fmt::Debug;
use std::net::IpAddr;
use std::time::Duration;

use http::{HeaderValue, Method};
use serde_json::{Map, Value};

/// Belongs to one request.
pub(crate) trait RequestObserver: Debug + Send + Sync {
    /// Whether the trace must retain a copy of the token's claims.
    fn needs_claims(&self) -> bool;
    fn on_finish(&self, request: &FinishedRequest<'_>);
}

pub(crate) struct FinishedRequest<'r> {
    pub method: &'r Method,
    /// As the client encoded it.
    pub path: &'r str,
    /// It may contain credentials.
    pub query: Option<&'r str>,
    pub client: IpAddr,
    /// The endpoint's label in the statistics. `None` if the request has no endpoint.
    pub route: Option<&'r str>,
    /// The status that the client received, or the one in the statistics if it received none.
    pub status: u16,
    pub latency: Duration,
    pub bytes_sent: u64,
    /// The host of the call that explains a failure, or else of the last call.
    pub backend: Option<&'r str>,
    /// The name of a rejection's reason, or of a failed call's kind.
    pub cause: Option<&'r str>,
    pub version: Option<u64>,
    pub request_id: Option<&'r HeaderValue>,
    pub trace_id: Option<&'r str>,
    pub key_name: Option<&'r str>,
    pub claims: Option<&'r Map<String, Value>>,
}
