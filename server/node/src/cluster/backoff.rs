//! Backoff between attempts to reach a manager.

use std::time::Duration;

const INITIAL_DELAY: Duration = Duration::from_millis(250);

/// Exponential backoff up to a limit. Jitter spreads out the retries of nodes that all lost their manager at the same time.
#[derive(Clone, Debug)]
pub struct RetryBackoff {
    next: Duration,
    limit: Duration,
}

impl RetryBackoff {
    pub fn new(limit: Duration) -> Self {
        Self {
            next: INITIAL_DELAY.min(limit),
            limit,
        }
    }

    /// Returns the next delay. `jitter` is a random number in 0..1 that scales the delay to between half and all of its length.
    pub fn next_delay(&mut self, jitter: f64) -> Duration {
        let full_delay = self.next;
        self.next = (full_delay * 2).min(self.limit);
        full_delay.mul_f64(0.5 + jitter.clamp(0.0, 1.0) / 2.0)
    }

    /// Returns to the initial delay after a successful attempt.
    pub fn reset(&mut self) {
        self.next = INITIAL_DELAY.min(self.limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_and_start_over_after_a_success() {
        let mut backoff = RetryBackoff::new(Duration::from_secs(1));
        let delays: Vec<_> = (0..4)
            .map(|_| backoff.next_delay(1.0).as_millis())
            .collect();
        assert_eq!(delays, [250, 500, 1000, 1000]);
        assert_eq!(backoff.next_delay(0.0).as_millis(), 500);
        backoff.reset();
        assert_eq!(backoff.next_delay(1.0).as_millis(), 250);
    }
}
