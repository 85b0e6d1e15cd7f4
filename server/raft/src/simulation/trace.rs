//! Records a simulation's events, for checking determinism and for debugging failures.

use std::time::Duration;

/// Maximum number of lines retained for debugging a failure.
const MAX_LINES: usize = 100_000;

/// A hash of all events of a run, and a readable log of the most recent ones.
#[derive(Debug, Default)]
pub(crate) struct EventTrace {
    hash: u64,
    /// Number of recorded events, such as task polls, messages and applied entries.
    pub events: u64,
    lines: std::collections::VecDeque<String>,
}

impl EventTrace {
    /// Mixes an event into the hash (FNV-1a on 64-bit words).
    pub(super) fn record(&mut self, event: &str, numbers: &[u64]) {
        self.events += 1;
        for byte in event.bytes() {
            self.mix(u64::from(byte));
        }
        for number in numbers {
            self.mix(*number);
        }
    }

    fn mix(&mut self, value: u64) {
        let mixed = (self.hash ^ value).wrapping_mul(0x0000_0100_0000_01b3);
        self.hash = mixed ^ (mixed >> 29);
    }

    pub(super) fn log(&mut self, now: Duration, event: &str, numbers: &[u64]) {
        if self.lines.len() == MAX_LINES {
            self.lines.pop_front();
        }
        self.lines
            .push_back(format!("{now:>12.6?} {event} {numbers:?}"));
    }

    /// Returns the hash of all events, which is the same for every run of a seed.
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the log lines of the most recent events, oldest first.
    pub(crate) fn lines(&self) -> impl Iterator<Item = &String> {
        self.lines.iter()
    }
}
