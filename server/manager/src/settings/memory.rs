//! The setting for the memory that a manager may use.

use super::{PartialSettings, SettingsError};

/// A manager needs this much before it has any state, so a lower setting is a mistake, such as a number of MiB.
const MIN_BYTES: u64 = 128 << 20;

/// Returns the configured limit, or the system's if that is lower.
pub(super) fn resolve(partial: &PartialSettings) -> Result<u64, SettingsError> {
    let system_bytes = krakend_allocator::memory_limit_bytes().unwrap_or(u64::MAX);
    match partial.memory_limit_bytes {
        Some(bytes) if bytes < MIN_BYTES => Err(SettingsError::Value {
            key: "memory_limit_bytes",
            value: bytes.to_string(),
            reason: format!("use a number of bytes, at least {MIN_BYTES} (128 MiB)"),
        }),
        Some(bytes) => Ok(bytes.min(system_bytes)),
        None => Ok(system_bytes),
    }
}
