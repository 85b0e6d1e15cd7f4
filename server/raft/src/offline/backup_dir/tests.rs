//! Tests which backups the directory retains.

use super::*;
use crate::store::{AppliedState, footprint, small_disk::SmallDisk};
use krakend_domain::LogEntry;

fn directory(dir: &Path, retain_count: usize) -> BackupDirectory {
    BackupDirectory {
        dir: dir.into(),
        retain_count,
        max_bytes: None,
        data_dir: "/proc".into(),
        reserve_bytes: None,
        recipients: None,
    }
}

fn meta(index: u64) -> BackupMeta {
    BackupMeta {
        group_id: Uuid::nil(),
        epoch: 1,
        generation: 0,
        index,
        term: 1,
        time_ms: 1_800_000_000_000 + index,
        version: String::new(),
        managers: Vec::new(),
    }
}

/// A state of the nil group whose backup takes about this many KiB.
fn source(kibibytes: usize) -> BackupSource {
    let mut noise = crate::simulation::SeededRng::new(1);
    let mut publish = footprint::publish(1);
    if let krakend_domain::Command::Publish(publication) = &mut publish {
        publication.body = (0..kibibytes * 1024).map(|_| noise.next() as u8).collect();
    }
    let mut applied = AppliedState::default();
    for (index, command) in [(1, footprint::bootstrap()), (2, publish)] {
        let entry = LogEntry {
            time_ms: 1,
            command,
        };
        applied.state.apply(index, &entry).result.unwrap();
    }
    BackupSource::new(applied)
}

fn own_indexes(directory: &BackupDirectory) -> Vec<u64> {
    let own = directory.list(&[Uuid::nil()]).unwrap().own;
    let index_of = |name: &String| peek_backup(&directory.dir.join(name)).unwrap().index;
    own.iter().map(index_of).collect()
}

fn store_foreign(directory: &BackupDirectory) -> String {
    let foreign = BackupMeta {
        group_id: Uuid::max(),
        ..meta(0)
    };
    directory.write(&source(1), &foreign).unwrap();
    backup_file_name(&foreign)
}

#[test]
fn names_keep_their_released_form() {
    let name = backup_file_name(&meta(7));
    assert_eq!(
        name,
        "krakend-20270115T080000007Z-00000000000000000007.backup"
    );
}

#[test]
fn only_the_newest_backups_stay_and_those_of_other_groups() {
    let dir = tempfile::tempdir().unwrap();
    let directory = directory(dir.path(), 2);
    fs::write(dir.path().join("other.backup"), "").unwrap();
    let foreign = store_foreign(&directory);
    for index in 1..=4 {
        let stored = directory.store(&source(1), &meta(index)).unwrap();
        assert_eq!(stored.newest_foreign.as_ref(), Some(&foreign));
        assert!(!stored.is_volume_full);
    }
    assert_eq!(own_indexes(&directory), [3, 4]);
    assert!(dir.path().join("other.backup").exists());
}

#[test]
fn a_missing_directory_is_named_and_not_made() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("gone");
    let error = directory(&missing, 1)
        .store(&source(1), &meta(1))
        .unwrap_err();
    assert!(error.to_string().contains("gone"), "{error}");
    assert!(!missing.exists());
}

#[test]
fn a_full_volume_frees_old_backups_but_never_the_newest_intact_one() {
    let Some(disk) = SmallDisk::mount(2) else {
        eprintln!("skipped: mounting a small disk needs root");
        return;
    };
    let directory = directory(disk.path(), 24);
    let foreign = store_foreign(&directory);
    let full: Vec<bool> = (1..=6)
        .map(|index| directory.store(&source(420), &meta(index)).unwrap())
        .map(|stored| stored.is_volume_full)
        .collect();
    assert_eq!(full, [false, false, false, true, true, true]);
    assert_eq!(own_indexes(&directory), [3, 4, 5, 6]);

    // The state has more than doubled, so the estimate is too low.
    directory.store(&source(1_000), &meta(7)).unwrap();
    assert_eq!(own_indexes(&directory), [5, 6, 7]);

    let newest = disk.path().join(backup_file_name(&meta(7)));
    let newest = fs::File::options().write(true).open(newest).unwrap();
    newest.set_len(900 * 1024).unwrap();
    let error = directory.store(&source(1_800), &meta(8)).unwrap_err();
    assert!(error.is_out_of_space(), "{error}");
    assert_eq!(own_indexes(&directory), [6]);
    assert!(disk.path().join(foreign).exists());
}

#[test]
fn encrypted_backups_share_the_retention_and_another_group_s_are_spared() {
    let dir = tempfile::tempdir().unwrap();
    let key = age::pq::Identity::generate().to_public().to_string();
    let encrypting = BackupDirectory {
        recipients: Some(BackupRecipients::new(vec![key]).unwrap()),
        ..directory(dir.path(), 2)
    };
    let foreign = BackupMeta {
        group_id: Uuid::from_u128(77),
        ..meta(1)
    };
    let foreign = encrypting.store(&source(1), &foreign).unwrap().file_name;
    directory(dir.path(), 2)
        .store(&source(1), &meta(2))
        .unwrap();
    let stored = [3, 4, 5].map(|index| {
        encrypting
            .store(&source(1), &meta(index))
            .unwrap()
            .file_name
    });
    let mut names = encrypting.file_names().unwrap();
    names.sort();
    assert_eq!(names, [foreign, stored[1].clone(), stored[2].clone()]);
    let error = verify_backup(&dir.path().join(&stored[2])).unwrap_err();
    assert!(error.to_string().contains("is encrypted"), "{error}");
}

#[test]
fn a_size_limit_retains_the_newest_that_fit_and_at_least_two() {
    let dir = tempfile::tempdir().unwrap();
    let limited = BackupDirectory {
        max_bytes: Some(350 * 1024),
        ..directory(dir.path(), 24)
    };
    for index in 1..=5 {
        limited.store(&source(100), &meta(index)).unwrap();
    }
    assert_eq!(own_indexes(&limited), [3, 4, 5]);
    limited.store(&source(400), &meta(6)).unwrap();
    assert_eq!(own_indexes(&limited), [5, 6]);
}
