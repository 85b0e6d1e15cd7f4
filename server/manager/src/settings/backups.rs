//! Settings for scheduled backups.

use std::path::{Path, PathBuf};

use krakend_raft::{BackupRecipients, DEFAULT_BACKUP_DIR};
use krakend_settings::{parse_duration, parse_list};

use super::{PartialSettings, SettingsError};

/// Upper bound for the `backup_keep` setting.
const MAX_BACKUPS: usize = 10_000;
/// Stands for the recipients in errors, because one may be a secret key by mistake.
const HIDDEN_KEYS: &str = "…";

/// Where the leader writes backups, and how often.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupSettings {
    pub dir: PathBuf,
    /// Whether `dir` is the manager's own, in its data directory.
    pub is_beside_data: bool,
    pub interval_ms: u64,
    /// How many of the newest backups are retained.
    pub retain_count: usize,
    pub recipients: Option<BackupRecipients>,
}

pub(super) fn resolve(
    partial: &PartialSettings,
    data_dir: &Path,
) -> Result<BackupSettings, SettingsError> {
    let invalid = |key, value: String, reason: &str| SettingsError::Value {
        key,
        value,
        reason: reason.into(),
    };
    let interval = partial.backup_every.as_deref().unwrap_or("1h");
    let interval_s = parse_duration(interval)
        .map_err(|reason| invalid("backup_every", interval.into(), &reason.to_string()))?;
    if interval_s == 0 {
        return Err(invalid("backup_every", interval.into(), "use at least 1s"));
    }
    let retain_count = partial.backup_keep.unwrap_or(24);
    if !(1..=MAX_BACKUPS).contains(&retain_count) {
        let reason = format!("use 1 to {MAX_BACKUPS}");
        return Err(invalid("backup_keep", retain_count.to_string(), &reason));
    }
    // An empty list is an error, so that an unset variable does not turn encryption off.
    let recipients = partial.backup_recipients.as_ref().map(|keys| {
        BackupRecipients::new(parse_list(keys))
            .map_err(|error| invalid("backup_recipients", HIDDEN_KEYS.into(), &error.to_string()))
    });
    let dir = partial.backup_dir.clone();
    Ok(BackupSettings {
        recipients: recipients.transpose()?,
        is_beside_data: dir.is_none(),
        dir: dir.unwrap_or_else(|| data_dir.join(DEFAULT_BACKUP_DIR)),
        interval_ms: interval_s.saturating_mul(1000),
        retain_count,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<BackupSettings, SettingsError> {
        let partial = serde_yaml_ng::from_str(text).expect("settings");
        resolve(&partial, Path::new("/data"))
    }

    #[test]
    fn backups_are_hourly_and_beside_the_data_unless_set_otherwise() {
        let backups = load("name: x").expect("settings");
        assert!(backups.is_beside_data && backups.dir == Path::new("/data/backups"));
        assert_eq!((backups.interval_ms, backups.retain_count), (3_600_000, 24));
        let backups = load("backup_dir: /b\nbackup_every: 15m").expect("settings");
        assert!(!backups.is_beside_data && backups.dir == Path::new("/b"));
        assert_eq!(backups.interval_ms, 900_000);
        for (text, key) in [
            ("backup_dir: /b\nbackup_every: 1", "backup_every"),
            ("backup_dir: /b\nbackup_every: 0s", "backup_every"),
            ("backup_dir: /b\nbackup_keep: 0", "backup_keep"),
            (
                "backup_dir: /b\nbackup_recipients: AGE-SECRET-KEY-1X",
                "age-keygen -y",
            ),
        ] {
            let error = load(text).expect_err(text);
            assert!(error.to_string().contains(key), "{error}");
            assert!(!error.to_string().contains("SECRET"), "{error}");
        }
    }
}
