use std::time::Duration;

/// Lines that are kept for whoever looks at a failure.
const MAX_LINES: usize = 100_000;

/// What happened, as one number, and the newest of it in words.
#[derive(Debug, Default)]
pub(crate) struct EventTrace {
    hash: u64,
    /// Everything that was run, sent, written or applied.
    pub events: u64,
    lines: std::collections::VecDeque<String>,
}

impl EventTrace {
    /// Takes an event into the hash (FNV-1a, word by word).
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

    /// The same seed gives the same number.
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// The newest events in words, oldest first.
    pub(crate) fn lines(&self) -> impl Iterator<Item = &String> {
        self.lines.iter()
    }
}
