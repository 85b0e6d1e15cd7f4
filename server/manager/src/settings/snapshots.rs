//! Settings for Raft snapshots and log retention.

use std::{ops::RangeInclusive, time::Duration};

use krakend_raft::SnapshotSettings;
use krakend_settings::parse_duration;

use super::{PartialSettings, SettingsError};

/// 4 KiB to 64 GiB. A low threshold rewrites the whole state often, and a high one lets the log fill the disk.
const THRESHOLD_BYTES: RangeInclusive<u64> = 4_096..=68_719_476_736;
/// The snapshot interval may range from one second to a week.
const INTERVAL_S: RangeInclusive<u64> = 1..=604_800;
const TRAILING_LOGS: RangeInclusive<u64> = 1..=10_000_000;
/// Up to 64 GiB.
const TRAILING_BYTES: RangeInclusive<u64> = 0..=68_719_476_736;

/// Resolves when snapshots are written, and how many log entries are retained behind them.
pub(super) fn resolve(partial: &PartialSettings) -> Result<SnapshotSettings, SettingsError> {
    let default = SnapshotSettings::default();
    let interval = match &partial.raft_snapshot_interval {
        Some(text) => parse_interval(text)?,
        None => default.interval,
    };
    Ok(SnapshotSettings {
        threshold_bytes: check_range(
            "raft_snapshot_threshold_bytes",
            partial.raft_snapshot_threshold_bytes,
            THRESHOLD_BYTES,
        )?
        .unwrap_or(default.threshold_bytes),
        interval,
        keep_entries: check_range(
            "raft_trailing_logs",
            partial.raft_trailing_logs,
            TRAILING_LOGS,
        )?
        .unwrap_or(default.keep_entries),
        keep_bytes: check_range(
            "raft_trailing_bytes",
            partial.raft_trailing_bytes,
            TRAILING_BYTES,
        )?
        .unwrap_or(default.keep_bytes),
        poll_interval: default.poll_interval.min(interval),
    })
}

fn parse_interval(text: &str) -> Result<Duration, SettingsError> {
    let invalid = |reason: String| SettingsError::Value {
        key: "raft_snapshot_interval",
        value: text.into(),
        reason,
    };
    match parse_duration(text).map_err(|error| invalid(error.to_string()))? {
        seconds if INTERVAL_S.contains(&seconds) => Ok(Duration::from_secs(seconds)),
        _ => Err(invalid("use 1s to 7d".into())),
    }
}

fn check_range(
    key: &'static str,
    configured: Option<u64>,
    allowed: RangeInclusive<u64>,
) -> Result<Option<u64>, SettingsError> {
    match configured {
        Some(value) if !allowed.contains(&value) => Err(SettingsError::Value {
            key,
            value: value.to_string(),
            reason: format!("use {} to {}", allowed.start(), allowed.end()),
        }),
        configured => Ok(configured),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(text: &str) -> Result<SnapshotSettings, SettingsError> {
        resolve(&serde_yaml_ng::from_str(text).expect("settings"))
    }

    #[test]
    fn snapshots_are_written_after_64_mib_or_six_hours_unless_the_settings_say_otherwise() {
        let defaults = resolved("name: x").expect("settings");
        assert_eq!(defaults.threshold_bytes, 64 << 20);
        assert_eq!(defaults.interval, Duration::from_secs(6 * 3_600));
        assert_eq!(defaults.keep_bytes, 64 << 20);
        assert_eq!(defaults.keep_entries, 100_000);
        let text = "raft_snapshot_threshold_bytes: 8192\nraft_snapshot_interval: 2s\nraft_trailing_logs: 16";
        let frequent = resolved(text).expect("settings");
        assert_eq!(
            (frequent.threshold_bytes, frequent.keep_entries),
            (8_192, 16)
        );
        assert_eq!(frequent.interval, Duration::from_secs(2));
        assert!(frequent.poll_interval <= frequent.interval, "{frequent:?}");
    }

    #[test]
    fn snapshots_all_the_time_or_never_are_refused_by_name() {
        for (key, value) in [
            ("raft_snapshot_threshold_bytes", "0"),
            ("raft_snapshot_threshold_bytes", "99999999999999"),
            ("raft_snapshot_interval", "0s"),
            ("raft_snapshot_interval", "8d"),
            ("raft_snapshot_interval", "often"),
            ("raft_trailing_logs", "0"),
            ("raft_trailing_bytes", "99999999999999"),
        ] {
            let error = resolved(&format!("{key}: {value}")).expect_err(value);
            let text = error.to_string();
            assert!(text.contains(key) && text.contains(value), "{text}");
        }
    }
}
