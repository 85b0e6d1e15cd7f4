//! The account of every request that was sent to a node.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::Serialize;

use crate::documents::ENDPOINTS;

/// Failures beyond this many are counted, not kept.
const MAX_STORED_FAILURES: usize = 200;

/// One answered request.
#[derive(Clone, Copy, Debug)]
pub struct LedgerEntry {
    /// When its answer was complete, UTC milliseconds.
    pub at_ms: u64,
    /// Index of the node.
    pub node: usize,
    /// Index in [`ENDPOINTS`].
    pub endpoint: usize,
    pub status: u16,
}

/// One request that did not end as it must.
#[derive(Clone, Debug, Serialize)]
pub struct FailedRequest {
    pub at: String,
    pub node: String,
    pub endpoint: &'static str,
    pub reason: String,
}

/// Shared by all that send requests.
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
    /// Notes an answer.
    pub fn record_response(&self, node: usize, endpoint: usize, status: u16) {
        let at_ms = now_ms();
        self.lock().entries.push(LedgerEntry {
            at_ms,
            node,
            endpoint,
            status,
        });
    }

    /// Notes a failure. One that has an answer is noted as answered as well: the node counted it.
    pub fn record_failure(&self, node: &str, endpoint: usize, reason: String) {
        let at = jiff::Timestamp::now().to_string();
        let mut state = self.lock();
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

    /// A connection that a stopping node did not accept: no request was on it.
    pub fn record_refused_connect(&self) {
        self.lock().refused_connects += 1;
    }

    /// A connection that the server closed between two requests.
    pub fn record_clean_reconnect(&self) {
        self.lock().clean_reconnects += 1;
    }

    /// Failed requests so far.
    pub fn failed_requests(&self) -> u64 {
        self.lock().failed
    }

    /// The first failures.
    pub fn failures(&self) -> Vec<FailedRequest> {
        self.lock().failures.clone()
    }

    /// See [`Ledger::refused_connect`].
    pub fn refused_connects(&self) -> u64 {
        self.lock().refused_connects
    }

    /// See [`Ledger::clean_reconnect`].
    pub fn clean_reconnects(&self) -> u64 {
        self.lock().clean_reconnects
    }

    /// Answered requests so far.
    pub fn completed_requests(&self) -> u64 {
        self.lock().entries.len() as u64
    }

    /// Every answered request.
    pub fn entries(&self) -> Vec<LedgerEntry> {
        self.lock().entries.clone()
    }

    fn lock(&self) -> MutexGuard<'_, LedgerState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// UTC milliseconds.
pub fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default()
}
