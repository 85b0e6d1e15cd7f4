use std::{ops::RangeInclusive, time::Duration};

use krakend_raft::SnapshotSettings;
use krakend_settings::parse_duration;

use super::{Partial, SettingsError};

/// 4 KiB to 64 GiB: each snapshot writes the whole state, and all that is logged in between lies on the disk.
const THRESHOLD_BYTES: RangeInclusive<u64> = 4_096..=68_719_476_736;
/// One second to a week.
const INTERVAL_S: RangeInclusive<u64> = 1..=604_800;
const TRAILING_LOGS: RangeInclusive<u64> = 1..=10_000_000;

/// When snapshots are written, and how much log stays behind them.
pub(super) fn resolve(partial: &Partial) -> Result<SnapshotSettings, SettingsError> {
    let default = SnapshotSettings::default();
    let every = match &partial.raft_snapshot_interval {
        Some(text) => interval(text)?,
        None => default.interval,
    };
    Ok(SnapshotSettings {
        threshold_bytes: within(
            "raft_snapshot_threshold_bytes",
            partial.raft_snapshot_threshold_bytes,
            THRESHOLD_BYTES,
        )?
        .unwrap_or(default.threshold_bytes),
        interval: every,
        keep_entries: within(
            "raft_trailing_logs",
            partial.raft_trailing_logs,
            TRAILING_LOGS,
        )?
        .unwrap_or(default.keep_entries),
        poll_interval: default.poll_interval.min(every),
    })
}

fn interval(text: &str) -> Result<Duration, SettingsError> {
    let wrong = |reason: String| SettingsError::Value {
        key: "raft_snapshot_interval",
        value: text.into(),
        reason,
    };
    match parse_duration(text).map_err(wrong)? {
        seconds if INTERVAL_S.contains(&seconds) => Ok(Duration::from_secs(seconds)),
        _ => Err(wrong("use 1s to 7d".into())),
    }
}

fn within(
    key: &'static str,
    given: Option<u64>,
    allowed: RangeInclusive<u64>,
) -> Result<Option<u64>, SettingsError> {
    match given {
        Some(value) if !allowed.contains(&value) => Err(SettingsError::Value {
            key,
            value: value.to_string(),
            reason: format!("use {} to {}", allowed.start(), allowed.end()),
        }),
        given => Ok(given),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(text: &str) -> Result<SnapshotSettings, SettingsError> {
        resolve(&serde_yaml_ng::from_str(text).expect("settings"))
    }

    #[test]
    fn snapshots_are_written_after_64_mib_or_ten_minutes_unless_the_settings_say_otherwise() {
        let usual = resolved("name: x").expect("settings");
        assert_eq!(usual.threshold_bytes, 64 << 20);
        assert_eq!(usual.interval, Duration::from_secs(600));
        assert_eq!(usual.keep_entries, 100_000);
        let text = "raft_snapshot_threshold_bytes: 8192\nraft_snapshot_interval: 2s\nraft_trailing_logs: 16";
        let often = resolved(text).expect("settings");
        assert_eq!((often.threshold_bytes, often.keep_entries), (8_192, 16));
        assert_eq!(often.interval, Duration::from_secs(2));
        assert!(often.poll_interval <= often.interval, "{often:?}");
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
        ] {
            let error = resolved(&format!("{key}: {value}")).expect_err(value);
            let text = error.to_string();
            assert!(text.contains(key) && text.contains(value), "{text}");
        }
    }
}
