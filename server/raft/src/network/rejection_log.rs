//! Throttles the log lines about rejected requests between managers.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;

use crate::rt::Instant;

const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of distinct reasons tracked. A real group produces only a few.
const MAX_REASONS: usize = 64;

/// Remembers which rejections between managers were logged recently. A rejected manager retries several times a second, possibly
/// for days, for example after a disk was wiped or when an address leads to the wrong manager.
#[derive(Debug, Default)]
pub(crate) struct RejectionLogThrottle(Mutex<VecDeque<(String, Instant)>>);

impl RejectionLogThrottle {
    /// Whether to log this rejection. Each reason is logged at most once a minute.
    pub(super) fn should_log(&self, reason: &str, now: Instant) -> bool {
        let mut logged = self.0.lock();
        logged.retain(|(_, at)| now.saturating_duration_since(*at) < LOG_INTERVAL);
        if logged.iter().any(|(known, _)| known == reason) {
            return false;
        }
        if logged.len() == MAX_REASONS {
            logged.pop_front();
        }
        logged.push_back((reason.to_owned(), now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rejection_is_logged_once_a_minute() {
        let (throttle, start) = (RejectionLogThrottle::default(), Instant::now());
        assert!(throttle.should_log("a wiped disk", start));
        assert!(throttle.should_log("a wrong address", start));
        for second in 0..60 {
            let now = start + Duration::from_secs(second);
            assert!(!throttle.should_log("a wiped disk", now), "{second}");
        }
        assert!(throttle.should_log("a wiped disk", start + LOG_INTERVAL));
        for number in 0..1_000 {
            throttle.should_log(&number.to_string(), start);
        }
        assert_eq!(throttle.0.lock().len(), MAX_REASONS);
    }
}
