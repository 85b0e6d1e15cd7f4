//! Scheduled backups. The leader writes them into its own backup directory. The result is recorded in the replicated state, so
//! every manager can report it and a new leader continues the schedule.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_api as api;
use krakend_domain::{BackupReport, BackupStatus, ClusterState, Command, Millis, plural};
use krakend_raft::{BackupDirectory, BackupMeta, GroupHandle, StoredBackup};
use krakend_storage::directory_bytes;
use krakend_system::private_files;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    clock,
    propose::propose,
    settings::{BackupSettings, ManagerConfig},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before a failed backup is retried. The backup interval applies instead if it is shorter.
const RETRY_DELAY_MS: Millis = 60_000;
/// Backups beside the data take at most the disk's capacity divided by this, which leaves the state's budget nearly whole.
const DISK_SHARE_DIVISOR: u64 = 10;

/// Whether this manager's backup volume was too small at its last backup as leader.
#[derive(Debug, Default)]
pub struct BackupVolumeStatus(Mutex<Option<FullVolume>>);

/// A backup volume that holds fewer backups than `backup_keep`.
#[derive(Clone, Debug)]
pub struct FullVolume {
    pub since_ms: Millis,
    pub message: String,
}

impl BackupVolumeStatus {
    pub fn full_volume(&self) -> Option<FullVolume> {
        self.0.lock().clone()
    }

    fn record(&self, stored: &StoredBackup, settings: &BackupSettings) {
        let mut status = self.0.lock();
        let previous = status.take();
        // Beside the data, the disk decides how many are retained.
        if !stored.is_volume_full || settings.is_beside_data {
            return;
        }
        *status = Some(FullVolume {
            since_ms: previous.map_or_else(clock::now_ms, |previous| previous.since_ms),
            message: format!(
                "{} has space for only {} instead of {}, so older ones are deleted early: enlarge its volume, or lower `backup_keep`",
                settings.dir.display(),
                plural(stored.retained_count, "backup"),
                settings.retain_count
            ),
        });
    }
}

/// Writes backups whenever this manager leads and one is due.
pub async fn run(
    manager: Arc<ManagerConfig>,
    group: GroupHandle,
    volume: Arc<BackupVolumeStatus>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let settings = &manager.backups;
    let min_pause = Duration::from_millis(settings.interval_ms.min(RETRY_DELAY_MS));
    loop {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = stop.cancelled() => return Ok(()),
        }
        if !group.leadership().borrow().is_me {
            *volume.0.lock() = None;
            continue;
        }
        let is_disk_measured = group.disk().capacity_bytes().is_some();
        let own_id = group.identity().manager_id;
        let is_time = group.inspect(|state| {
            let is_member = |id| id == own_id || state.manager(id).is_some();
            let now_ms = clock::group_time_ms(state);
            is_disk_measured
                && is_worth_saving(state, settings)
                && is_due(state.backup(), settings, now_ms, is_member)
        });
        if is_time && !back_up(&group, &manager, settings, &volume).await {
            // The backup is still due, and repeating it at once would displace all older ones.
            stop.run_until_cancelled(tokio::time::sleep(min_pause))
                .await;
        }
    }
}

/// A backup of a new group's empty state would delay the first useful one by an interval.
fn is_worth_saving(state: &ClusterState, settings: &BackupSettings) -> bool {
    let mut fleets = state.fleets();
    let has_version = fleets.any(|fleet| state.versions(&fleet.name).next().is_some());
    state.meta().group_id.is_some() && (has_version || !settings.is_beside_data)
}

/// The last backup counts only while its manager is a member, because it may be deleted with that manager's data.
fn is_due(
    status: &BackupStatus,
    settings: &BackupSettings,
    now_ms: Millis,
    is_member: impl Fn(Uuid) -> bool,
) -> bool {
    let has_elapsed = |at_ms: Millis, delay_ms: Millis| now_ms >= at_ms.saturating_add(delay_ms);
    match (&status.failing, &status.last) {
        (Some(failing), _) => {
            has_elapsed(failing.last_ms, settings.interval_ms.min(RETRY_DELAY_MS))
        }
        (None, Some(last)) => {
            !is_member(last.manager_id) || has_elapsed(last.at_ms, settings.interval_ms)
        }
        (None, None) => true,
    }
}

/// Returns whether the group has recorded the result.
async fn back_up(
    group: &GroupHandle,
    manager: &ManagerConfig,
    settings: &BackupSettings,
    volume: &BackupVolumeStatus,
) -> bool {
    let manager_id = group.identity().manager_id;
    let report = match write(group, manager, settings).await {
        Ok((meta, stored)) => {
            volume.record(&stored, settings);
            let bytes = stored.bytes;
            let file = stored.file_name;
            tracing::info!(
                "wrote the backup {file}, {bytes} bytes, index {}",
                meta.index
            );
            BackupReport::Saved {
                manager_id,
                file,
                index: meta.index,
                bytes,
            }
        }
        Err(error) => {
            let reason = krakend_cli::format_error_chain(&error);
            tracing::warn!(
                "no backup was written to {}: {reason}",
                settings.dir.display()
            );
            BackupReport::Failed { manager_id, reason }
        }
    };
    let recorded = propose(group, Command::ReportBackup(report)).await;
    recorded
        .inspect_err(|error| tracing::warn!("cannot record the backup's result: {error}"))
        .is_ok()
}

async fn write(
    group: &GroupHandle,
    manager: &ManagerConfig,
    settings: &BackupSettings,
) -> anyhow::Result<(BackupMeta, StoredBackup)> {
    // The linearizable read stops a leader that was deposed without noticing from backing up stale state.
    group
        .linearizable(Instant::now() + READ_TIMEOUT)
        .await
        .context("reading the state")?;
    let source = group.backup_source();
    let meta = source.meta().context("the group is not initialised")?;
    let is_first_group = source.lineage().len() == 1;
    let mut max_bytes = None;
    if settings.is_beside_data {
        private_files::create_dir(&settings.dir).context("creating the directory")?;
        let data_bytes = group.disk().capacity_bytes();
        let data_bytes = data_bytes.context("the disk has not been measured yet")?;
        max_bytes = Some((data_bytes + directory_bytes(&settings.dir)) / DISK_SHARE_DIVISOR);
    }
    let directory = BackupDirectory {
        dir: settings.dir.clone(),
        max_bytes,
        retain_count: settings.retain_count,
        data_dir: manager.data_dir.clone(),
        reserve_bytes: manager.disk_reserve_bytes,
        recipients: settings.recipients.clone(),
    };
    let written_meta = meta.clone();
    let stored =
        tokio::task::spawn_blocking(move || directory.store(&source, &written_meta)).await??;
    if is_first_group && let Some(newest) = &stored.newest_foreign {
        warn_of_foreign_backups(&settings.dir, newest);
    }
    Ok((meta, stored))
}

fn warn_of_foreign_backups(dir: &Path, newest: &str) {
    tracing::warn!(
        "{} holds backups of another group, which are never removed. If the managers have lost their data, restore the newest. Here that is {newest}, but compare the times in the names on every manager, because each wrote only while it led",
        dir.display()
    );
}

/// The newest scheduled backup, for the status.
pub fn last_backup(state: &ClusterState) -> Option<api::LastBackup> {
    let last_backup = state.backup().last.as_ref()?;
    let manager = state.manager(last_backup.manager_id);
    Some(api::LastBackup {
        at: clock::rfc3339(last_backup.at_ms),
        manager: manager.map_or_else(|| last_backup.manager_id.to_string(), |it| it.name.clone()),
        file: last_backup.file.clone(),
        index: last_backup.index,
        bytes: last_backup.bytes,
    })
}

/// Returns an alarm if backups are failing, or are overdue according to this manager's settings.
pub fn alarm(manager: &ManagerConfig, state: &ClusterState) -> Option<ActiveAlarm> {
    alarm_at(
        state.backup(),
        &manager.backups,
        clock::group_time_ms(state),
    )
}

fn alarm_at(
    status: &BackupStatus,
    settings: &BackupSettings,
    now_ms: Millis,
) -> Option<ActiveAlarm> {
    if let Some(failing) = &status.failing {
        return Some(ActiveAlarm::new(
            AlarmKind::BackupFailing,
            failing.since_ms,
            format!("backups are failing: {}", failing.reason),
        ));
    }
    let last = status.last.as_ref()?;
    let due_ms = last.at_ms + settings.interval_ms.saturating_mul(2);
    (now_ms > due_ms.saturating_add(RETRY_DELAY_MS)).then(|| ActiveAlarm::new(AlarmKind::BackupOverdue, due_ms, format!(
            "the last backup is from {}: only the leader writes backups, so give every manager the same `backup_every`",
            clock::rfc3339(last.at_ms)
        )))
}

#[cfg(test)]
mod tests {
    use krakend_domain::{FailedBackup, SavedBackup};

    use super::*;

    const HOUR: Millis = 3_600_000;

    fn settings() -> BackupSettings {
        BackupSettings {
            dir: "/b".into(),
            is_beside_data: false,
            interval_ms: HOUR,
            retain_count: 2,
            recipients: None,
        }
    }

    fn saved(at_ms: Millis) -> Option<SavedBackup> {
        Some(SavedBackup {
            manager_id: Uuid::nil(),
            file: "f".into(),
            index: 1,
            bytes: 1,
            at_ms,
        })
    }

    fn failing(last_ms: Millis) -> Option<FailedBackup> {
        Some(FailedBackup {
            manager_id: Uuid::nil(),
            reason: "no room".into(),
            since_ms: 1,
            last_ms,
        })
    }

    #[test]
    fn a_backup_is_due_at_first_after_its_time_and_soon_after_a_failure() {
        let now = 100 * HOUR;
        for (last, failing, due) in [
            (None, None, true),
            (saved(now - HOUR + 1), None, false),
            (saved(now - HOUR), None, true),
            (
                saved(now - 9 * HOUR),
                failing(now - RETRY_DELAY_MS + 1),
                false,
            ),
            (saved(now - HOUR / 2), failing(now - RETRY_DELAY_MS), true),
        ] {
            let status = BackupStatus { last, failing };
            assert_eq!(
                is_due(&status, &settings(), now, |_| true),
                due,
                "{status:?}"
            );
        }
    }

    #[test]
    fn a_backup_is_due_at_once_when_the_manager_with_the_last_one_is_removed() {
        let status = BackupStatus {
            last: saved(HOUR),
            failing: None,
        };
        assert!(is_due(&status, &settings(), HOUR, |_| false));
    }

    #[test]
    fn failing_and_missing_backups_raise_an_alarm() {
        let now = 100 * HOUR;
        let kind = |last, failing| {
            let found = alarm_at(&BackupStatus { last, failing }, &settings(), now);
            found.map(|alarm| alarm.kind().to_owned())
        };
        assert_eq!(kind(saved(now), None), None);
        let overdue = kind(saved(now - 3 * HOUR), None);
        assert_eq!(overdue.as_deref(), Some("backup-overdue"));
        let failed = kind(saved(now), failing(now));
        assert_eq!(failed.as_deref(), Some("backup-failing"));
    }
}
