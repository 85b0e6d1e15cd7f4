//! Measures how much of a lease is used up, across restarts, reboots and clock adjustments.

use krakend_domain::Millis;
use serde::{Deserialize, Serialize};

/// The maximum interval between two writes of the charged time.
const MAX_PERSIST_INTERVAL_MS: Millis = 60_000;
/// A short lease is persisted this many times, so that the interval charged for each start uses up only a small part of it.
const WRITES_PER_LEASE: Millis = 100;
const MIN_PERSIST_INTERVAL_MS: Millis = 50;

/// The interval at which the charged time is persisted: a minute, or a hundredth of a lease shorter than 100 minutes. Each
/// process start is charged one interval, because it is unknown how long the previous process ran after its last write.
pub fn persist_interval_ms(duration_ms: Millis) -> Millis {
    (duration_ms / WRITES_PER_LEASE).clamp(MIN_PERSIST_INTERVAL_MS, MAX_PERSIST_INTERVAL_MS)
}

/// A simultaneous reading of a machine's clocks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading {
    /// An identifier that changes with every boot.
    pub boot_id: String,
    /// Milliseconds since the boot, including time in suspend.
    pub boot_ms: Millis,
    /// The wall clock, in milliseconds since the Unix epoch. It may be wrong.
    pub wall_ms: Millis,
}

/// Charges time against a lease. It performs no I/O, and turns clock readings into a total that only grows.
///
/// Within one boot only the boot clock counts, because it cannot be set and keeps running during suspend. Across a reboot only
/// the wall clock is available, and its difference counts if it is positive. The meter cannot detect downtime if the wall clock
/// was set back by the same amount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseMeter {
    /// The total time charged against the lease.
    pub charged_ms: Millis,
    /// The part of `charged_ms` that is based on the wall clock alone.
    pub by_wall_ms: Millis,
    /// The total adjustment of the wall clock since the first reading in this boot. Positive means forward.
    pub moved_ms: i64,
    pub last: ClockReading,
}

impl LeaseMeter {
    /// Creates the meter for a lease that is already `age_ms` old.
    pub fn new(age_ms: Millis, now: ClockReading) -> Self {
        Self {
            charged_ms: age_ms,
            by_wall_ms: 0,
            moved_ms: 0,
            last: now,
        }
    }

    /// Charges the time since the last reading. Returns true if the machine has rebooted meanwhile.
    pub fn charge(&mut self, now: ClockReading) -> bool {
        let wall_ms = now.wall_ms as i64 - self.last.wall_ms as i64;
        // A boot clock that went backwards is treated as a different clock, because containers and virtual machines can be given
        // their own.
        let is_same_boot = now.boot_id == self.last.boot_id && now.boot_ms >= self.last.boot_ms;
        if is_same_boot {
            let elapsed_ms = now.boot_ms - self.last.boot_ms;
            self.charged_ms = self.charged_ms.saturating_add(elapsed_ms);
            self.moved_ms = self.moved_ms.saturating_add(wall_ms - elapsed_ms as i64);
        } else {
            // After a reboot at least the uptime has elapsed, whatever the wall clock shows.
            let certain_ms = if now.boot_id == self.last.boot_id {
                0
            } else {
                now.boot_ms
            };
            let elapsed_ms = certain_ms.max(wall_ms.max(0) as u64);
            self.charged_ms = self.charged_ms.saturating_add(elapsed_ms);
            self.by_wall_ms = self.by_wall_ms.saturating_add(elapsed_ms - certain_ms);
            self.moved_ms = 0;
        }
        self.last = now;
        !is_same_boot
    }

    /// Charges a process start: the elapsed time, plus `unwritten_ms` that the previous process may not have persisted. Returns
    /// true after a reboot.
    pub fn charge_startup(&mut self, now: ClockReading, unwritten_ms: Millis) -> bool {
        let rebooted = self.charge(now);
        self.charged_ms = self.charged_ms.saturating_add(unwritten_ms);
        rebooted
    }

    pub fn remaining_ms(&self, duration_ms: Millis) -> Millis {
        duration_ms.saturating_sub(self.charged_ms)
    }
}
