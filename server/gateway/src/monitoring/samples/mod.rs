//! Samples of failed and slow requests, and counts of backend failures and of the gateway's own rejections. All stay in this process's memory.
//!
//! A sample contains no body, no query and no header other than the request and trace ids.

mod buffer;
mod failure_counter;
mod log_matcher;
mod masked;
mod observer;
mod rejection;
mod search;
mod trace;
mod types;

#[cfg(test)]
mod tests;

pub use failure_counter::{FailureCause, FailureCount};
pub use log_matcher::LoggedFailure;
pub(crate) use observer::{FinishedRequest, RequestObserver};
pub use rejection::{Rejection, RejectionReason};
pub use search::{SampleArchive, SampleQuery, SampleSearchResult};
pub use trace::{BackendErrorSource, RequestTrace};
pub(crate) use trace::{RequestOutcome, ServerWait};
pub(crate) use types::printable;
pub use types::{BackendCall, FailureKind, RequestSample};

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use buffer::SampleBuffer;
use log_matcher::{LogMatcher, MatchedSample};
use masked::MaskedRejectionCounter;
pub use masked::MaskedRejections;
use parking_lot::Mutex;

use crate::base::clock::wall_clock_ms;

/// Samples and failure counts are deleted after a day.
pub const RETENTION_MS: u64 = 24 * 3_600_000;
/// The limit for the details of a backend's error.
pub(crate) const MAX_ERROR_BYTES: usize = 256;

/// How much of a request is kept. Backend failures are counted in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleDetail {
    /// Like `Full`, without a limit on the backend calls, for a trial gateway's only request.
    Trial,
    /// Everything, including the path and the client's address.
    Full,
    /// The endpoint's pattern instead of the path, and no address.
    Routes,
    /// No samples.
    Off,
}

/// The settings of a [`RequestSampler`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SampleOptions {
    /// How much of a request is kept.
    pub detail: SampleDetail,
    /// A request that takes at least this long is sampled even if it succeeds.
    pub slow_threshold: Duration,
}

/// Keeps the samples of one gateway. It does nothing until it is enabled.
#[derive(Debug, Default)]
pub struct RequestSampler {
    options: OnceLock<SampleOptions>,
    started_ms: OnceLock<u64>,
    version: AtomicU64,
    input_round: AtomicU64,
    state: Mutex<SamplerState>,
}

#[derive(Debug, Default)]
struct SamplerState {
    buffer: SampleBuffer,
    matcher: LogMatcher,
    masked: MaskedRejectionCounter,
    /// Whether samples are discarded once they have been matched with the log.
    is_off: bool,
    /// The failures since the start, indexed by kind.
    totals: [u64; FailureKind::ALL.len()],
}

impl RequestSampler {
    /// Starts sampling. Only the first call has an effect.
    pub fn enable(&self, options: SampleOptions) {
        self.options.get_or_init(|| options);
        self.started_ms.get_or_init(wall_clock_ms);
    }

    /// Sets the number of the fleet's version that serves new requests.
    pub fn set_version(&self, number: u64) {
        self.version.store(number, Ordering::Relaxed);
    }

    fn version(&self) -> u64 {
        self.version.load(Ordering::Relaxed)
    }

    /// Lets each endpoint sample the names of its next request.
    pub fn begin_input_round(&self) {
        self.input_round.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn input_round(&self) -> u64 {
        self.input_round.load(Ordering::Relaxed)
    }

    pub(super) fn is_off(&self) -> bool {
        self.options
            .get()
            .is_none_or(|it| it.detail == SampleDetail::Off)
    }

    /// Counts the sample's failed calls or its rejection, and keeps the sample if the request failed or was slow.
    fn record(&self, mut sample: RequestSample, waits_for_log: bool) {
        let now_ms = sample.time_ms;
        let mut state = self.state.lock();
        for call in &sample.backends {
            state.count_failure(&sample.endpoint, call, now_ms);
        }
        if let Some(reason) = sample.rejection {
            let status = sample.status;
            (state.buffer.rejections).count(
                &sample.endpoint,
                &Rejection { status, reason },
                now_ms,
            );
        }
        state.is_off = self.is_off();
        if self
            .options
            .get()
            .is_none_or(|options| options.detail != SampleDetail::Trial)
        {
            sample.backends.truncate(trace::MAX_CALLS_PER_SAMPLE);
        }
        sample.backends.shrink_to_fit();
        if waits_for_log {
            state.matcher.add_sample(sample);
            state.store_matched(now_ms);
        } else {
            state.store(sample);
        }
    }

    /// Counts a backend error from a real KrakenD's log, and adds it to the sample of the request that ended at the same time.
    pub fn record_logged_failure(&self, endpoint: &str, mut failure: LoggedFailure) {
        if self.options.get().is_none() {
            return;
        }
        let call = &mut failure.call;
        for text in [&mut call.host, &mut call.url_pattern, &mut call.error] {
            *text = printable(text, MAX_ERROR_BYTES);
        }
        let (now_ms, mut state) = (wall_clock_ms(), self.state.lock());
        state.store_matched(now_ms);
        if !failure.is_ambiguous {
            state.count_failure(endpoint, &failure.call, now_ms);
        }
        state.matcher.add_error(endpoint, failure, now_ms);
    }

    /// Deletes what is older than the retention time. Must be called periodically.
    pub fn expire(&self) {
        let (now_ms, mut state) = (wall_clock_ms(), self.state.lock());
        state.store_matched(now_ms);
        state.matcher.expire(now_ms);
        state.buffer.expire(now_ms);
    }

    /// Returns the matching samples and failure counts.
    pub fn search(&self, query: &SampleQuery) -> SampleSearchResult {
        let (now_ms, mut state) = (wall_clock_ms(), self.state.lock());
        state.store_matched(now_ms);
        SampleSearchResult {
            is_off: self.is_off(),
            started_ms: self.started_ms.get().copied(),
            ..state.buffer.search(query, now_ms)
        }
    }

    /// Returns as much as fits into one message, for a node that is stopping.
    pub fn archive(&self) -> SampleArchive {
        let mut state = self.state.lock();
        state.store_matched(u64::MAX);
        SampleArchive {
            started_ms: self.started_ms.get().copied(),
            ..state.buffer.archive()
        }
    }

    /// Adds the masked rejections since the last call to their endpoints' statistics.
    pub(crate) fn move_masked_rejections(
        &self,
        endpoints: &mut [crate::monitoring::statistics::EndpointStatistics],
    ) {
        let mut state = self.state.lock();
        state.store_matched(wall_clock_ms());
        state.masked.move_to(endpoints);
    }

    /// Returns the number of failed backend calls of each kind since the start.
    pub fn failure_totals(&self) -> impl Iterator<Item = (FailureKind, u64)> + use<> {
        FailureKind::ALL.into_iter().zip(self.state.lock().totals)
    }
}

impl SamplerState {
    fn count_failure(&mut self, endpoint: &str, call: &BackendCall, now_ms: u64) {
        if let Some(kind) = call.failure {
            self.totals[kind as usize] += 1;
            self.buffer.failures.count(endpoint, call, now_ms);
        }
    }

    fn store(&mut self, sample: RequestSample) {
        self.masked.count(&sample);
        if !self.is_off && (sample.is_failed() || sample.is_slow) {
            self.buffer.insert(sample);
        }
    }

    fn store_matched(&mut self, now_ms: u64) {
        while let Some(MatchedSample { sample, confirmed }) = self.matcher.pop_matched(now_ms) {
            for call in &confirmed {
                self.count_failure(&sample.endpoint, call, sample.time_ms);
            }
            self.store(sample);
        }
    }
}
