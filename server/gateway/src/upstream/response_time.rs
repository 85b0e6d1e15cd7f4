//! Distinguishes a host that hangs from a client that gives up early, by comparing the wait with the backend's recent response
//! times.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A response is overdue after this multiple of the recent peak, but never before `MIN_OVERDUE_TIME`, which allows for a garbage
/// collection pause.
const OVERDUE_FACTOR: u32 = 4;
const MIN_OVERDUE_TIME: Duration = Duration::from_millis(250);
/// Each faster response lowers the peak by `1 / DECAY_DIVISOR`, so that it halves in about 45 responses.
const DECAY_DIVISOR: u64 = 64;

/// The decaying peak of one backend's response times, over all its hosts.
#[derive(Debug, Default)]
pub struct PeakResponseTime {
    /// The peak in microseconds; 0 before the first response.
    peak_us: AtomicU64,
}

impl PeakResponseTime {
    pub fn record(&self, time: Duration) {
        // An update that a concurrent one overwrites is a lost sample, which does no harm.
        let peak_us = self.peak_us.load(Relaxed);
        let decayed_us = peak_us - peak_us / DECAY_DIVISOR;
        self.peak_us
            .store(decayed_us.max(time.as_micros() as u64).max(1), Relaxed);
    }

    /// The wait that is far longer than recent responses took. `None` for a backend that has never responded, such as a long
    /// poll.
    pub fn overdue_time(&self) -> Option<Duration> {
        let peak = Duration::from_micros(self.peak_us.load(Relaxed));
        (!peak.is_zero()).then(|| MIN_OVERDUE_TIME.max(peak * OVERDUE_FACTOR))
    }

    pub fn is_overdue(&self, waited: Duration) -> bool {
        self.overdue_time().is_some_and(|time| waited >= time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_overdue_only_well_beyond_the_slowest_recent_response() {
        let (time, ms) = (PeakResponseTime::default(), Duration::from_millis);
        assert!(!time.is_overdue(ms(60_000)));
        time.record(ms(1_000));
        time.record(ms(1));
        assert!(!time.is_overdue(ms(3_000)) && time.is_overdue(ms(4_000)));
        (0..500).for_each(|_| time.record(ms(1)));
        assert!(!time.is_overdue(ms(200)) && time.is_overdue(ms(250)));
    }
}
