//! Tells clients that cancel requests by design, as in a search while typing, from clients that give up on a hanging endpoint.

use super::recent_counts::{FailureClass, RequestCounts};
use crate::Millis;
use crate::series::{MergedSeries, PackedWindow, SeriesName};

/// A client that leaves sooner may not have been waiting for a timeout.
const MIN_HANG_WAIT_MS: f64 = 1_000.0;
/// The newest minutes are summed until they have this many requests.
const MIN_REQUESTS: u64 = 60;
/// Clients with a short timeout leave early too, but in a hang fewer than this share of all requests succeed.
const MIN_SUCCESS_SHARE: f64 = 0.02;
/// In a hang, there are at least this many long requests for each abandoned one.
const MIN_LONG_REQUEST_RATIO: f64 = 0.75;

/// Whether the endpoint's clients leave early while those that wait are served. `windows` are the minutes, newest first.
pub(super) fn are_cancelled_by_design(
    name: SeriesName<'_>,
    windows: &[(Millis, PackedWindow)],
) -> bool {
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
    let short = latencies.cumulative(&[MIN_HANG_WAIT_MS])[0];
    let long = latencies.latency_count() - short;
    short > 0
        && (long as f64) < MIN_LONG_REQUEST_RATIO * counts.failed as f64
        && counts.successful() as f64 >= MIN_SUCCESS_SHARE * counts.total as f64
}
