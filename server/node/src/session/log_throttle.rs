use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The same trouble is told again after this long, then after twice as long each time.
const INITIAL_INTERVAL: Duration = Duration::from_secs(60);
const MAX_INTERVAL: Duration = Duration::from_secs(3600);
/// Texts that are remembered; beyond that all are forgotten, and told once more.
const MAX_TRACKED_MESSAGES: usize = 100;

/// Which troubles were told: one that lasts must not fill the log, also when it has a text for each manager.
#[derive(Debug, Default)]
pub struct LogThrottle(HashMap<String, ThrottledMessage>);

#[derive(Debug)]
struct ThrottledMessage {
    logged_at: Instant,
    interval: Duration,
}

impl LogThrottle {
    /// Whether this is to be told now; from then on it counts as told.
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

    /// All is well: what comes after it is news.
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
