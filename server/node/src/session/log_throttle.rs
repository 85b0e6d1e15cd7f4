//! Throttles repeated warnings with exponential backoff.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A repeated message is logged again after this interval, which then doubles each time.
const INITIAL_INTERVAL: Duration = Duration::from_secs(60);
const MAX_INTERVAL: Duration = Duration::from_secs(3600);
/// How many distinct messages are tracked. Beyond that the throttle is reset, so each is logged once more.
const MAX_TRACKED_MESSAGES: usize = 100;

/// Tracks logged messages, so that a persistent error does not flood the log, even if its text differs for each manager.
#[derive(Debug, Default)]
pub struct LogThrottle(HashMap<String, ThrottledMessage>);

#[derive(Debug)]
struct ThrottledMessage {
    logged_at: Instant,
    interval: Duration,
}

impl LogThrottle {
    /// Returns whether the message should be logged now, and if so records it as logged.
    pub fn should_log(&mut self, text: &str, now: Instant) -> bool {
        if let Some(entry) = self.0.get_mut(text) {
            if now.duration_since(entry.logged_at) < entry.interval {
                return false;
            }
            entry.logged_at = now;
            entry.interval = (entry.interval * 2).min(MAX_INTERVAL);
            return true;
        }
        if self.0.len() >= MAX_TRACKED_MESSAGES {
            self.0.clear();
        }
        let interval = INITIAL_INTERVAL;
        self.0.insert(
            text.to_owned(),
            ThrottledMessage {
                logged_at: now,
                interval,
            },
        );
        true
    }

    /// Resets the throttle after a recovery, so that the next error is logged at once.
    pub fn reset(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persistent_errors_about_three_managers_are_each_throttled() {
        let (mut throttle, start) = (LogThrottle::default(), Instant::now());
        let count_logged = |throttle: &mut LogThrottle, hours: std::ops::Range<u64>| {
            let seconds = hours.start * 3600..hours.end * 3600;
            let tries = seconds.filter(|second| {
                let text = format!("manager {} is not reached", second % 3);
                throttle.should_log(&text, start + Duration::from_secs(*second))
            });
            tries.count()
        };
        assert_eq!(count_logged(&mut throttle, 0..1), 18, "six times each");
        assert_eq!(count_logged(&mut throttle, 23..24), 3, "once each");
        throttle.reset();
        assert!(throttle.should_log("manager 0 is not reached", start));
    }
}
