//! Scheduled backups. The leader writes them into its own backup directory. The result is recorded in the replicated state, so
//! every manager can report it and a new leader continues the schedule.

use std::{
    fs,
    path::Path,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, ensure};
use krakend_api as api;
use krakend_domain::{BackupReport, BackupStatus, ClusterState, Command, Millis};
use krakend_raft::{BackupMeta, BackupSource, GroupHandle, peek_backup};
use krakend_storage::BackupFile;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    alarm::ActiveAlarm,
    clock,
    headroom::{DiskHeadroom, SpaceCheckedWriter},
    propose::propose,
    settings::{BackupSettings, ManagerConfig},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before a failed backup is retried. The backup interval applies instead if it is shorter.
const RETRY_DELAY_MS: Millis = 60_000;
const PREFIX: &str = "krakend-";
const SUFFIX: &str = ".backup";
/// Partial files left by a crash are removed at this age. A younger one may still be being written.
const MAX_PARTIAL_FILE_AGE: Duration = Duration::from_secs(3600);

/// Returns `krakend-<time of the newest entry>-<index>.backup`, so that sorting by name sorts by time.
pub fn file_name(meta: &BackupMeta) -> String {
    let time: String = clock::rfc3339(meta.time_ms)
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .collect();
    format!("{PREFIX}{time}-{:020}{SUFFIX}", meta.index)
}

/// Writes backups whenever this manager leads and one is due.
pub async fn run(
    manager: Arc<ManagerConfig>,
    group: GroupHandle,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let Some(settings) = manager.backups.clone() else {
        stop.cancelled().await;
        return Ok(());
    };
    loop {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = stop.cancelled() => return Ok(()),
        }
        if !group.leadership().borrow().is_me {
            continue;
        }
        let state = group.stale().state;
        let now_ms = clock::now_ms().max(state.meta().time_ms);
        if state.meta().group_id.is_some() && is_due(state.backup(), &settings, now_ms) {
            back_up(&group, &manager, &settings).await;
        }
    }
}

fn is_due(status: &BackupStatus, settings: &BackupSettings, now_ms: Millis) -> bool {
    let has_elapsed = |at_ms: Millis, delay_ms: Millis| now_ms >= at_ms.saturating_add(delay_ms);
    match (&status.failing, &status.last) {
        (Some(failing), _) => {
            has_elapsed(failing.last_ms, settings.interval_ms.min(RETRY_DELAY_MS))
        }
        (None, Some(last)) => has_elapsed(last.at_ms, settings.interval_ms),
        (None, None) => true,
    }
}

async fn back_up(group: &GroupHandle, manager: &ManagerConfig, settings: &BackupSettings) {
    let manager_id = group.identity().manager_id;
    let report = match write(group, manager, settings).await {
        Ok((meta, bytes)) => {
            let file = file_name(&meta);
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
            let reason = format!("{error:#}");
            tracing::warn!(
                "no backup was written to {}: {reason}",
                settings.dir.display()
            );
            BackupReport::Failed { manager_id, reason }
        }
    };
    if let Err(error) = propose(group, Command::ReportBackup(report)).await {
        tracing::warn!("cannot record the backup's result: {error}");
    }
}

async fn write(
    group: &GroupHandle,
    manager: &ManagerConfig,
    settings: &BackupSettings,
) -> anyhow::Result<(BackupMeta, u64)> {
    // The linearizable read stops a leader that was deposed without noticing from backing up stale state.
    group
        .linearizable(Instant::now() + READ_TIMEOUT)
        .await
        .context("reading the state")?;
    let snapshot = group.backup_source();
    let (dir, retain_count) = (settings.dir.clone(), settings.retain_count);
    let data_dir = manager.data_dir.clone();
    let reserve_bytes = manager.disk_reserve_bytes;
    let write_task = move || {
        // `write_file` reports a missing directory with a clearer message.
        let headroom = if dir.is_dir() {
            DiskHeadroom::if_same_disk(&data_dir, &dir, reserve_bytes)?
        } else {
            None
        };
        write_file(&dir, headroom, &snapshot, retain_count)
    };
    tokio::task::spawn_blocking(write_task).await?
}

fn write_file(
    dir: &Path,
    headroom: Option<DiskHeadroom>,
    snapshot: &BackupSource,
    retain_count: usize,
) -> anyhow::Result<(BackupMeta, u64)> {
    ensure!(
        dir.is_dir(),
        "{} is not a directory: create or mount it",
        dir.display()
    );
    let meta = snapshot.meta().context("the group is not initialised")?;
    remove_abandoned(dir)?;
    // Backups at the same log index have the same content, so overwriting is safe.
    let file = BackupFile::create(&dir.join(file_name(&meta)), true)?;
    let (out, written) = snapshot
        .write(
            std::io::BufWriter::new(SpaceCheckedWriter::new(file, headroom)),
            &meta,
        )
        .context("writing the backup")?;
    let file = out
        .into_inner()
        .map_err(std::io::IntoInnerError::into_error)
        .context("writing the backup")?;
    file.into_file().publish(true)?;
    let lineage = snapshot.lineage();
    let foreign = remove_oldest(dir, retain_count, &lineage)?;
    if let Some(newest) = foreign.last().filter(|_| lineage.len() == 1) {
        tracing::warn!(
            "{} holds backups of another group, which are never removed. If the managers have lost their data, restore the newest. Here that is {newest}, but compare the times in the names on every manager, because each wrote only while it led",
            dir.display()
        );
    }
    Ok((meta, written.bytes))
}

/// Returns the names of the backups in `dir`, oldest first. Other files are ignored.
fn list_backups(dir: &Path) -> std::io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.starts_with(PREFIX) && name.ends_with(SUFFIX) {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// Removes all but the newest `retain_count` backups, and returns those of groups outside `lineage`. These are never removed: if
/// the managers have lost their data, they are the only copy.
fn remove_oldest(dir: &Path, retain_count: usize, lineage: &[Uuid]) -> anyhow::Result<Vec<String>> {
    let names = list_backups(dir).with_context(|| format!("listing {}", dir.display()))?;
    let (foreign, names): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| {
        peek_backup(&dir.join(name)).is_ok_and(|it| !lineage.contains(&it.group_id))
    });
    let surplus = names.len().saturating_sub(retain_count);
    for name in &names[..surplus] {
        fs::remove_file(dir.join(name))
            .with_context(|| format!("removing the old backup {name}"))?;
    }
    Ok(foreign)
}

fn remove_abandoned(dir: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(dir).with_context(|| format!("listing {}", dir.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_partial = name.starts_with(PREFIX) && name.ends_with(".part");
        let modified = entry.metadata().and_then(|it| it.modified());
        let age = modified
            .ok()
            .and_then(|at| SystemTime::now().duration_since(at).ok());
        if is_partial && age.is_some_and(|age| age > MAX_PARTIAL_FILE_AGE) {
            fs::remove_file(entry.path()).with_context(|| format!("removing {name}"))?;
        }
    }
    Ok(())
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
        manager.backups.as_ref(),
        clock::now_ms().max(state.meta().time_ms),
    )
}

fn alarm_at(
    status: &BackupStatus,
    settings: Option<&BackupSettings>,
    now_ms: Millis,
) -> Option<ActiveAlarm> {
    if let Some(failing) = &status.failing {
        return Some(ActiveAlarm::new(
            "backup-failing",
            failing.since_ms,
            format!("backups are failing: {}", failing.reason),
        ));
    }
    let last = status.last.as_ref()?;
    let due_ms = last.at_ms + settings?.interval_ms.saturating_mul(2);
    (now_ms > due_ms.saturating_add(RETRY_DELAY_MS)).then(|| ActiveAlarm::new("backup-overdue", due_ms, format!(
            "the last backup is from {}: set `backup_dir` on every manager, because only the leader writes backups",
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
            interval_ms: HOUR,
            retain_count: 2,
        }
    }

    fn saved(at_ms: Millis) -> Option<SavedBackup> {
        Some(SavedBackup {
            manager_id: uuid::Uuid::nil(),
            file: "f".into(),
            index: 1,
            bytes: 1,
            at_ms,
        })
    }

    fn failing(last_ms: Millis) -> Option<FailedBackup> {
        Some(FailedBackup {
            manager_id: uuid::Uuid::nil(),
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
            assert_eq!(is_due(&status, &settings(), now), due, "{status:?}");
        }
    }

    #[test]
    fn failing_and_missing_backups_raise_an_alarm() {
        let now = 100 * HOUR;
        let kind = |last, failing, settings| {
            let found = alarm_at(&BackupStatus { last, failing }, settings, now);
            found.map(|alarm| alarm.to_api().kind)
        };
        let settings = settings();
        assert_eq!(kind(saved(now), None, Some(&settings)), None);
        assert_eq!(kind(saved(0), None, None), None, "none are expected");
        let overdue = kind(saved(now - 3 * HOUR), None, Some(&settings));
        assert_eq!(overdue.as_deref(), Some("backup-overdue"));
        let failed = kind(saved(now), failing(now), None);
        assert_eq!(failed.as_deref(), Some("backup-failing"));
    }

    #[test]
    fn only_the_newest_backups_stay_and_those_of_other_groups() {
        let dir = tempfile::tempdir().expect("a directory");
        let meta = |time_ms, index| BackupMeta {
            group_id: uuid::Uuid::nil(),
            epoch: 1,
            generation: 0,
            index,
            term: 1,
            time_ms,
            version: String::new(),
            managers: Vec::new(),
        };
        let names = [(999, 9), (1_000, 10), (1_800_000_000_000, 11)]
            .map(|(time, index)| file_name(&meta(time, index)));
        assert!(names.is_sorted(), "{names:?}");
        for name in names.iter().map(String::as_str).chain(["other.backup"]) {
            fs::write(dir.path().join(name), "").expect("written");
        }
        let write = |meta: BackupMeta| {
            let file = fs::File::create(dir.path().join(file_name(&meta))).expect("created");
            BackupSource::default().write(file, &meta).expect("written");
            file_name(&meta)
        };
        write(meta(2, 2));
        let foreign = [write(BackupMeta {
            group_id: Uuid::max(),
            ..meta(1, 1)
        })];
        let spared = remove_oldest(dir.path(), 2, &[Uuid::nil()]).expect("removed");
        assert_eq!(spared, foreign);
        let left = super::list_backups(dir.path()).expect("listed");
        assert_eq!(left, [&foreign[..], &names[1..]].concat());
        assert!(dir.path().join("other.backup").exists());
    }

    #[test]
    fn a_missing_directory_is_named_and_not_made() {
        let dir = tempfile::tempdir()
            .expect("a directory")
            .path()
            .join("gone");
        let snapshot = krakend_raft::BackupSource::default();
        let error = write_file(&dir, None, &snapshot, 1).expect_err("refused");
        assert!(error.to_string().contains("gone"), "{error}");
        assert!(!dir.exists());
    }
}
