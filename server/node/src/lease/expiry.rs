//! Determines why a lease expired, and whether a wrong wall clock was responsible.

use krakend_domain::Millis;
use serde::{Deserialize, Serialize};

use super::{ClockReading, LeaseMeter};

/// The reason why a lease expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaseExpiryCause {
    /// The lease's duration has certainly elapsed.
    Time,
    /// The lease's duration has elapsed only if the wall clock was right about the machine's downtime.
    WallClock,
}

impl LeaseExpiryCause {
    /// Determines why a lease of this duration has expired.
    pub fn of(meter: &LeaseMeter, duration_ms: Millis) -> Self {
        if meter.charged_ms.saturating_sub(meter.by_wall_ms) < duration_ms {
            Self::WallClock
        } else {
            Self::Time
        }
    }
}

/// Whether the wall clock that made a lease expire was correct, judged by a manager's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockVerdict {
    /// The machine really was off for long enough to use up the lease.
    Correct,
    /// The wall clock was ahead by this much at boot. Otherwise the lease would still be valid.
    SetForward { ahead_ms: Millis },
}

impl ClockVerdict {
    /// Compares the reading `now` with `group_ms`, the group's time at the same instant.
    pub fn of(
        meter: &LeaseMeter,
        duration_ms: Millis,
        now: &ClockReading,
        group_ms: Millis,
    ) -> Self {
        // Subtract the adjustments since the boot, to get the offset that the clock had at boot.
        let ahead_ms = (now.wall_ms as i64 - group_ms as i64).saturating_sub(meter.moved_ms);
        let ahead_ms = ahead_ms.max(0) as u64;
        let overcharged_ms = ahead_ms.min(meter.by_wall_ms);
        if meter.charged_ms.saturating_sub(overcharged_ms) < duration_ms {
            Self::SetForward { ahead_ms }
        } else {
            Self::Correct
        }
    }
}
