//! Tells clients that cancel requests by design, as in a search while typing, from clients that give up on a hanging endpoint.

use super::recent_counts::{FailureClass, RequestCounts};
use crate::Millis;
use crate::series::{MergedSeries, PackedWindow, SeriesName};

/// A client that leaves sooner may not have been waiting for a timeout.
const MIN_HANG_WAIT_MS: f64 = 1_000.0;
/// Hardly any client has a shorter timeout, so one that leaves sooner did not want a response.
const MIN_CLIENT_TIMEOUT_MS: f64 = 50.0;
/// The newest minutes are summed until they have this many requests.
const MIN_REQUESTS: u64 = 60;
/// Clients with a short timeout leave early too, but in a hang fewer than this share of all requests succeed.
const MIN_SUCCESS_SHARE: f64 = 0.02;
/// In a hang, there are at least this many long requests for each abandoned one.
const MIN_LONG_REQUEST_RATIO: f64 = 0.75;

/// An endpoint's newest requests, with the abandoned ones as failures.
pub(super) struct ClientWaits {
    counts: RequestCounts,
    latencies: MergedSeries,
}

impl ClientWaits {
    /// `windows` are the minutes, newest first.
    pub fn measure(name: SeriesName<'_>, windows: &[(Millis, PackedWindow)]) -> Self {
        let (mut counts, mut latencies) = (RequestCounts::default(), MergedSeries::default());
        for series in windows
            .iter()
            .filter_map(|it| it.1.find(name.0, name.1, name.2))
        {
            counts += RequestCounts::measure(&series, FailureClass::Abandoned);
            latencies.add(&series);
            if counts.total >= MIN_REQUESTS {
                break;
            }
        }
        Self { counts, latencies }
    }

    /// Whether enough requests took longer than this to account for the abandoned ones.
    fn exceed(&self, wait_ms: f64) -> bool {
        let longer = self.latencies.latency_count() - self.latencies.cumulative(&[wait_ms])[0];
        longer as f64 >= MIN_LONG_REQUEST_RATIO * self.counts.failed as f64
    }

    pub fn are_long(&self) -> bool {
        self.exceed(MIN_HANG_WAIT_MS)
    }

    /// Whether clients leave at once, or early while those that wait are served.
    pub fn are_cancelled_by_design(&self) -> bool {
        let is_served =
            self.counts.successful() as f64 >= MIN_SUCCESS_SHARE * self.counts.total as f64;
        let min_wait_ms = if is_served {
            MIN_HANG_WAIT_MS
        } else {
            MIN_CLIENT_TIMEOUT_MS
        };
        self.latencies.latency_count() > 0 && !self.exceed(min_wait_ms)
    }
}
