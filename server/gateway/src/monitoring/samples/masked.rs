//! Counts the 5xx responses that reject a client, although their status says that a server failed.
//! With a real KrakenD only the sample knows, once it has been matched with the log.

use std::collections::HashMap;

use super::{FailureKind, RejectionReason, RequestSample};
use crate::monitoring::statistics::{EndpointStatistics, MAX_SERIES};

/// The 5xx responses of one endpoint that clients can cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MaskedRejections {
    /// The 503 responses of an exhausted rate limit.
    pub limited: u64,
    /// The 500 responses that replace a backend's 4xx.
    pub by_backend: u64,
}

/// By endpoint and method.
#[derive(Debug, Default)]
pub(super) struct MaskedRejectionCounter(HashMap<(String, String), MaskedRejections>);

impl MaskedRejectionCounter {
    pub fn count(&mut self, sample: &RequestSample) {
        let is_limited = sample.status == 503
            && matches!(
                sample.rejection,
                Some(RejectionReason::RateLimit | RejectionReason::Krakend)
            );
        let failed = sample.backends.iter().filter(|call| call.failure.is_some());
        let are_rejections = failed.map(|call| {
            call.failure == Some(FailureKind::Status) && matches!(call.status, Some(400..500))
        });
        let is_by_backend = sample.status == 500 && are_rejections.min() == Some(true);
        // Clients choose the method.
        if !(is_limited || is_by_backend) || self.0.len() > MAX_SERIES {
            return;
        }
        let counts = self
            .0
            .entry((sample.endpoint.clone(), sample.method.clone()))
            .or_default();
        counts.limited += u64::from(is_limited);
        counts.by_backend += u64::from(is_by_backend);
    }

    pub fn move_to(&mut self, endpoints: &mut [EndpointStatistics]) {
        let counts = std::mem::take(&mut self.0);
        if counts.is_empty() {
            return;
        }
        for endpoint in endpoints {
            let key = (endpoint.endpoint.clone(), endpoint.method.clone());
            endpoint.masked = counts.get(&key).copied().unwrap_or_default();
        }
    }
}
