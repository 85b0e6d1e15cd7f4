//! Matches the requests that failed in a real KrakenD with the backend errors in its log.
//!
//! A log line names the endpoint but not the request, and is read independently of the response. So a sample waits briefly, and
//! then takes its endpoint's errors that were logged closest to its end.

use std::collections::{HashMap, VecDeque};

use super::FailureCause as _;
use super::trace::MAX_CALLS_PER_SAMPLE;
use super::types::{BackendCall, RequestSample};

/// The maximum distance between a response and its log line.
const MATCH_WINDOW_MS: u64 = 250;
/// The errors of one request's backends are logged within this time.
const SAME_REQUEST_MS: u64 = 2;
const MAX_WAITING_SAMPLES: usize = 256;
const MAX_ERRORS_PER_ENDPOINT: usize = 32;

/// A backend error from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedFailure {
    /// The failed call.
    pub call: BackendCall,
    /// Whether KrakenD logs the same text when it rejects the client's body. Such an error counts only if it is matched with a
    /// request that failed.
    pub is_ambiguous: bool,
}

/// A sample with the errors from the log.
#[derive(Debug, PartialEq)]
pub(super) struct MatchedSample {
    pub sample: RequestSample,
    /// The ambiguous errors that this request has confirmed.
    pub confirmed: Vec<BackendCall>,
}

#[derive(Debug, Default)]
pub(super) struct LogMatcher {
    /// Oldest first.
    waiting: VecDeque<RequestSample>,
    /// Each endpoint's newest errors with the times at which they were read.
    errors: HashMap<String, VecDeque<(u64, LoggedFailure)>>,
}

impl LogMatcher {
    pub fn add_sample(&mut self, sample: RequestSample) {
        self.waiting.push_back(sample);
    }

    pub fn add_error(&mut self, endpoint: &str, failure: LoggedFailure, now_ms: u64) {
        let errors = self.errors.entry(endpoint.to_owned()).or_default();
        if errors.len() == MAX_ERRORS_PER_ENDPOINT {
            errors.pop_front();
        }
        errors.push_back((now_ms, failure));
    }

    /// Returns the next sample that has waited long enough, with its errors.
    pub fn pop_matched(&mut self, now_ms: u64) -> Option<MatchedSample> {
        let has_waited = self.waiting.front()?.time_ms.abs_diff(now_ms) > MATCH_WINDOW_MS;
        if !has_waited && self.waiting.len() <= MAX_WAITING_SAMPLES {
            return None;
        }
        let mut sample = self.waiting.pop_front()?;
        let errors = self.errors.get(&sample.endpoint).into_iter().flatten();
        let times = errors
            .clone()
            .map(|it| it.0)
            .filter(|it| it.abs_diff(sample.time_ms) <= MATCH_WINDOW_MS);
        let closest_ms = times.min_by_key(|it| it.abs_diff(sample.time_ms));
        let mut confirmed = Vec::new();
        for (_, LoggedFailure { call, is_ambiguous }) in
            errors.filter(|it| closest_ms.is_some_and(|ms| ms.abs_diff(it.0) <= SAME_REQUEST_MS))
        {
            let is_new = sample.backends.iter().all(|it| it.key() != call.key());
            if is_new && sample.backends.len() < MAX_CALLS_PER_SAMPLE {
                sample.backends.push(call.clone());
                confirmed.extend(is_ambiguous.then(|| call.clone()));
            }
        }
        Some(MatchedSample { sample, confirmed })
    }

    /// Forgets the errors that no request can match any more.
    pub fn expire(&mut self, now_ms: u64) {
        self.errors.retain(|_, errors| {
            errors
                .back()
                .is_some_and(|it| it.0.abs_diff(now_ms) <= 2 * MATCH_WINDOW_MS)
        });
    }
}
