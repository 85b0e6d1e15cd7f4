//! A sliding time window over a cumulative value.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// Stores periodic checkpoints of a cumulative value, so that its growth within the window can be computed.
#[derive(Debug)]
pub struct SlidingWindow<T> {
    length: Duration,
    checkpoints: VecDeque<(Instant, T)>,
}

impl<T> SlidingWindow<T> {
    /// The window covers `length`, and up to a tenth more. Its first checkpoint is `value` at `start`.
    pub fn new(length: Duration, start: Instant, value: T) -> Self {
        Self {
            length,
            checkpoints: VecDeque::from([(start, value)]),
        }
    }

    /// Stores the current value, unless the last checkpoint is recent.
    pub fn record(&mut self, now: Instant, value: impl FnOnce() -> T) {
        let age = |at: &Instant| now.saturating_duration_since(*at);
        let newest = self.checkpoints.back().map(|(at, _)| age(at));
        if newest.is_none_or(|it| it >= self.length / 10) {
            self.checkpoints.push_back((now, value()));
        }
        // Drop the oldest checkpoint once the next one covers the whole window.
        while self
            .checkpoints
            .get(1)
            .is_some_and(|(at, _)| age(at) >= self.length)
        {
            self.checkpoints.pop_front();
        }
    }

    /// Returns the start of the window and the value at that time.
    pub fn oldest(&self) -> Option<&(Instant, T)> {
        self.checkpoints.front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_reaches_back_as_far_as_it_should_and_keeps_few_marks() {
        let start = Instant::now();
        let at = |s| start + Duration::from_secs(s);
        let mut window = SlidingWindow::new(Duration::from_secs(600), start, 0);
        for second in 1..=5_000 {
            window.record(at(second), || second);
            let (begin, value) = *window.oldest().expect("a mark");
            assert_eq!(begin, at(value));
            let span = second - value;
            assert!(second < 600 || (600..=660).contains(&span), "{span}");
            assert!(window.checkpoints.len() <= 12);
        }
    }
}
