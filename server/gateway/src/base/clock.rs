//! The wall clock, as samples and revocations store it.

use std::time::SystemTime;

pub(crate) fn wall_clock_ms() -> u64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |it| it.as_millis() as u64)
}
