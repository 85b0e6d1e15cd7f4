//! Settings for scheduled backups.

use std::path::PathBuf;

use krakend_raft::BackupRecipients;
use krakend_settings::{parse_duration, parse_list};

use super::{PartialSettings, SettingsError};

/// Upper bound for the `backup_keep` setting.
const MAX_BACKUPS: usize = 10_000;
/// Stands for the recipients in errors, because one may be a secret key by mistake.
const HIDDEN_KEYS: &str = "…";

/// Where the leader writes backups, and how often.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSettings {
    pub dir: PathBuf,
    pub interval_ms: u64,
    /// How many of the newest backups are retained.
    pub retain_count: usize,
    pub recipients: Option<BackupRecipients>,
}

/// Validates the backup settings. `None` if `backup_dir` is not set.
pub(super) fn resolve(partial: &PartialSettings) -> Result<Option<BackupSettings>, SettingsError> {
    let invalid = |key, value: String, reason: &str| SettingsError::Value {
        key,
        value,
        reason: reason.into(),
    };
    let Some(dir) = &partial.backup_dir else {
        let dependent = [
            ("backup_every", partial.backup_every.clone()),
            (
                "backup_recipients",
                partial
                    .backup_recipients
                    .as_ref()
                    .map(|_| HIDDEN_KEYS.into()),
            ),
            (
                "backup_keep",
                partial
                    .backup_keep
                    .map(|retain_count| retain_count.to_string()),
            ),
        ];
        return match dependent.into_iter().find_map(|(key, it)| Some((key, it?))) {
            Some((key, value)) => Err(invalid(key, value, "set `backup_dir` as well")),
            None => Ok(None),
        };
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
    Ok(Some(BackupSettings {
        recipients: recipients.transpose()?,
        dir: dir.clone(),
        interval_ms: interval_s.saturating_mul(1000),
        retain_count,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partial(text: &str) -> PartialSettings {
        serde_yaml_ng::from_str(text).expect("settings")
    }

    #[test]
    fn backups_need_a_directory_and_a_sensible_time() {
        let settings = resolve(&partial("backup_dir: /b\nbackup_every: 15m"));
        let backups = settings.expect("settings").expect("backups");
        assert_eq!((backups.interval_ms, backups.retain_count), (900_000, 24));
        assert_eq!(resolve(&partial("name: x")).expect("settings"), None);
        for (text, key) in [
            ("backup_every: 1h", "backup_dir"),
            ("backup_dir: /b\nbackup_every: 1", "backup_every"),
            ("backup_dir: /b\nbackup_every: 0s", "backup_every"),
            ("backup_dir: /b\nbackup_keep: 0", "backup_keep"),
            (
                "backup_dir: /b\nbackup_recipients: AGE-SECRET-KEY-1X",
                "age-keygen -y",
            ),
        ] {
            let error = resolve(&partial(text)).expect_err(text);
            assert!(error.to_string().contains(key), "{error}");
            assert!(!error.to_string().contains("SECRET"), "{error}");
        }
    }
}
