//! Reads this machine's wall clock and boot clock.

use std::sync::LazyLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use krakend_domain::Millis;
use uuid::Uuid;

use crate::lease::ClockReading;

/// Returns the wall clock's time in milliseconds since the Unix epoch.
pub fn wall_ms() -> Millis {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a time as RFC 3339 in UTC, truncated to seconds.
pub fn rfc3339(ms: Millis) -> String {
    let ms = i64::try_from(ms).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(ms / 1000).map_or_else(|_| ms.to_string(), |at| at.to_string())
}

/// Reads both clocks. The boot clock comes from `/proc/uptime` (CLOCK_BOOTTIME), which keeps running during suspend and cannot be
/// set. If it is unavailable, each run of the process counts as a separate boot.
pub fn reading() -> ClockReading {
    match read_boot_clock() {
        Some((boot_id, boot_ms)) => ClockReading {
            boot_id,
            boot_ms,
            wall_ms: wall_ms(),
        },
        None => ClockReading {
            boot_id: FALLBACK_BOOT.0.to_string(),
            boot_ms: u64::try_from(FALLBACK_BOOT.1.elapsed().as_millis()).unwrap_or(u64::MAX),
            wall_ms: wall_ms(),
        },
    }
}

static FALLBACK_BOOT: LazyLock<(Uuid, Instant)> =
    LazyLock::new(|| (Uuid::new_v4(), Instant::now()));

fn read_boot_clock() -> Option<(String, Millis)> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let text = std::fs::read_to_string("/proc/uptime").ok()?;
    let seconds: f64 = text.split_whitespace().next()?.parse().ok()?;
    Some((id.trim().to_owned(), (seconds * 1000.0) as u64))
}
