use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use crate::rt::Instant;

const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Reasons that are remembered; a group has few.
const MAX_REASONS: usize = 64;

/// Refusals between managers that the log has told of. Whoever is refused tries again several times a second, perhaps for days:
/// a disk was emptied, or an address leads to another manager.
#[derive(Debug, Default)]
pub(crate) struct RejectionLogThrottle(Mutex<VecDeque<(String, Instant)>>);

impl RejectionLogThrottle {
    /// Whether the log is to tell of this one: once a minute.
    pub(super) fn should_log(&self, reason: &str, now: Instant) -> bool {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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
        assert_eq!(throttle.0.lock().unwrap().len(), MAX_REASONS);
    }
}
