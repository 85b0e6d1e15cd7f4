//! Records every request that was sent to a node.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;

use crate::documents::ENDPOINTS;

/// Failures beyond this limit are counted but not stored.
const MAX_STORED_FAILURES: usize = 200;

/// A request that received a response.
#[derive(Clone, Copy, Debug)]
pub struct LedgerEntry {
    /// When the response was complete, in Unix milliseconds.
    pub at_ms: u64,
    /// Index of the node.
    pub node: usize,
    /// Index in [`ENDPOINTS`].
    pub endpoint: usize,
    pub status: u16,
}

/// A request that did not get the expected response.
#[derive(Clone, Debug, Serialize)]
pub struct FailedRequest {
    pub at: String,
    pub node: String,
    pub endpoint: &'static str,
    pub reason: String,
}

/// The record of all requests, shared by every sender.
#[derive(Clone, Debug, Default)]
pub struct RequestLedger(Arc<Mutex<LedgerState>>);

#[derive(Debug, Default)]
struct LedgerState {
    entries: Vec<LedgerEntry>,
    failed: u64,
    failures: Vec<FailedRequest>,
    refused_connects: u64,
    clean_reconnects: u64,
}

impl RequestLedger {
    /// Records that a request received a response.
    pub fn record_response(&self, node: usize, endpoint: usize, status: u16) {
        let at_ms = now_ms();
        self.0.lock().entries.push(LedgerEntry {
            at_ms,
            node,
            endpoint,
            status,
        });
    }

    /// Records a failed request. If it received a response, the caller records that too, because the node counted the request.
    pub fn record_failure(&self, node: &str, endpoint: usize, reason: String) {
        let at = jiff::Timestamp::now().to_string();
        let mut state = self.0.lock();
        state.failed += 1;
        if state.failures.len() < MAX_STORED_FAILURES {
            state.failures.push(FailedRequest {
                at,
                node: node.to_owned(),
                endpoint: ENDPOINTS[endpoint].pattern,
                reason,
            });
        }
    }

    /// Records a connection that a stopping node refused. No request was sent on it.
    pub fn record_refused_connect(&self) {
        self.0.lock().refused_connects += 1;
    }

    /// Records a connection that the server closed between two requests.
    pub fn record_clean_reconnect(&self) {
        self.0.lock().clean_reconnects += 1;
    }

    /// Returns the number of failed requests so far.
    pub fn failed_requests(&self) -> u64 {
        self.0.lock().failed
    }

    /// Returns the earliest failures, up to `MAX_STORED_FAILURES`.
    pub fn failures(&self) -> Vec<FailedRequest> {
        self.0.lock().failures.clone()
    }

    /// Returns the number of connections that stopping nodes refused.
    pub fn refused_connects(&self) -> u64 {
        self.0.lock().refused_connects
    }

    /// Returns the number of connections that servers closed between two requests.
    pub fn clean_reconnects(&self) -> u64 {
        self.0.lock().clean_reconnects
    }

    /// Returns the number of requests that have received a response.
    pub fn completed_requests(&self) -> u64 {
        self.0.lock().entries.len() as u64
    }

    /// Returns every request that has received a response.
    pub fn entries(&self) -> Vec<LedgerEntry> {
        self.0.lock().entries.clone()
    }
}

/// Returns the current time in Unix milliseconds.
pub fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default()
}
