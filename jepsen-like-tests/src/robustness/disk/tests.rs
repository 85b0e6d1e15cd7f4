//! Tests which data survives a power loss on the simulated disk.

use std::ffi::OsStr;

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::image::{DiskError, DiskImage, ROOT_INODE};

fn name(text: &str) -> &OsStr {
    OsStr::new(text)
}

/// Creates a file with this content, without an fsync.
fn create_file(image: &mut DiskImage, directory: u64, text: &str, content: &[u8]) -> u64 {
    let created = image
        .create(directory, name(text), 0o600, false)
        .expect("made");
    image.write(created.number, 0, content).expect("written");
    created.number
}

fn sync(image: &mut DiskImage, number: u64) {
    let sync = image.begin_sync(number).expect("there").expect("a file");
    image.finish_sync(&sync).expect("powered");
}

/// Simulates a power loss. The seed is arbitrary, because the assertions must hold for any seed.
fn lose_power(image: &mut DiskImage) {
    image.discard_unsynced(&mut StdRng::seed_from_u64(1));
}

fn content(image: &DiskImage, text: &str) -> Option<Vec<u8>> {
    let found = image.lookup(ROOT_INODE, name(text)).ok()?;
    Some(image.read(found.number, 0, u32::MAX).ok()?.to_vec())
}

#[test]
fn what_was_fsynced_is_there_and_what_was_overwritten_since_is_not() {
    let mut image = DiskImage::default();
    let number = create_file(&mut image, ROOT_INODE, "a", b"hello");
    sync(&mut image, number);
    image.write(number, 0, b"j").expect("written");
    assert_eq!(content(&image, "a").as_deref(), Some(&b"jello"[..]));
    lose_power(&mut image);
    assert_eq!(content(&image, "a").as_deref(), Some(&b"hello"[..]));
}

#[test]
fn a_file_that_was_never_fsynced_is_gone() {
    let mut image = DiskImage::default();
    create_file(&mut image, ROOT_INODE, "a", b"hello");
    lose_power(&mut image);
    assert_eq!(content(&image, "a"), None);
}

#[test]
fn an_fsync_that_the_power_loss_overtakes_does_not_count() {
    let mut image = DiskImage::default();
    let number = create_file(&mut image, ROOT_INODE, "a", b"hello");
    let sync = image.begin_sync(number).expect("there").expect("a file");
    lose_power(&mut image);
    assert_eq!(image.finish_sync(&sync), Err(DiskError::NoPower));
    assert_eq!(content(&image, "a"), None);
}

#[test]
fn without_power_no_fsync_succeeds_until_it_is_back() {
    let mut image = DiskImage::default();
    let number = create_file(&mut image, ROOT_INODE, "a", b"hello");
    let pending = image.begin_sync(number).expect("there").expect("a file");
    image.cut_power();
    assert_eq!(image.finish_sync(&pending), Err(DiskError::NoPower));
    assert_eq!(image.sync_directory(ROOT_INODE), Err(DiskError::NoPower));
    lose_power(&mut image);
    assert_eq!(content(&image, "a"), None);
    let number = create_file(&mut image, ROOT_INODE, "a", b"hello");
    sync(&mut image, number);
    lose_power(&mut image);
    assert!(content(&image, "a").is_some());
}

#[test]
fn what_is_written_while_an_fsync_is_on_its_way_is_not_covered() {
    let mut image = DiskImage::default();
    let number = create_file(&mut image, ROOT_INODE, "a", b"hello");
    let sync = image.begin_sync(number).expect("there").expect("a file");
    image.write(number, 0, b"j").expect("written");
    image.finish_sync(&sync).expect("powered");
    lose_power(&mut image);
    assert_eq!(content(&image, "a").as_deref(), Some(&b"hello"[..]));
}

#[test]
fn a_rename_lasts_after_an_fsync_of_the_directory_only() {
    for synced in [false, true] {
        let mut image = DiskImage::default();
        let old = create_file(&mut image, ROOT_INODE, "a", b"old");
        sync(&mut image, old);
        let new = create_file(&mut image, ROOT_INODE, "b", b"new");
        sync(&mut image, new);
        image
            .rename((ROOT_INODE, name("b")), (ROOT_INODE, name("a")))
            .expect("renamed");
        if synced {
            image.sync_directory(ROOT_INODE).expect("a directory");
        }
        lose_power(&mut image);
        let expected: &[u8] = if synced { b"new" } else { b"old" };
        assert_eq!(content(&image, "a").as_deref(), Some(expected));
        assert_eq!(content(&image, "b").is_some(), !synced);
    }
}

#[test]
fn a_removal_lasts_after_an_fsync_of_the_directory_only() {
    for synced in [false, true] {
        let mut image = DiskImage::default();
        let number = create_file(&mut image, ROOT_INODE, "a", b"hello");
        sync(&mut image, number);
        image.remove(ROOT_INODE, name("a"), false).expect("removed");
        if synced {
            image.sync_directory(ROOT_INODE).expect("a directory");
        }
        lose_power(&mut image);
        assert_eq!(content(&image, "a").is_some(), !synced);
    }
}

#[test]
fn an_fsync_makes_the_new_directories_above_a_file_durable() {
    let mut image = DiskImage::default();
    let parent = image
        .create(ROOT_INODE, name("d"), 0o700, true)
        .expect("made")
        .number;
    let number = create_file(&mut image, parent, "a", b"hello");
    sync(&mut image, number);
    lose_power(&mut image);
    let parent = image.lookup(ROOT_INODE, name("d")).expect("there");
    assert!(image.lookup(parent.number, name("a")).is_ok());
}

#[test]
fn a_cut_file_is_whole_again_without_an_fsync() {
    let mut image = DiskImage::default();
    let number = create_file(&mut image, ROOT_INODE, "a", b"hello");
    sync(&mut image, number);
    image.set_size(number, 2).expect("cut");
    assert_eq!(content(&image, "a").as_deref(), Some(&b"he"[..]));
    let mut lost = image;
    lose_power(&mut lost);
    assert_eq!(content(&lost, "a").as_deref(), Some(&b"hello"[..]));
    lost.set_size(number, 2).expect("cut");
    sync(&mut lost, number);
    lose_power(&mut lost);
    assert_eq!(content(&lost, "a").as_deref(), Some(&b"he"[..]));
}

#[test]
fn only_a_prefix_of_an_unsynced_append_may_survive() {
    let mut lengths = std::collections::BTreeSet::new();
    for seed in 0..100 {
        let mut image = DiskImage::default();
        let number = create_file(&mut image, ROOT_INODE, "a", b"hello");
        sync(&mut image, number);
        image.write(number, 5, b" world").expect("written");
        image.discard_unsynced(&mut StdRng::seed_from_u64(seed));
        let remaining = content(&image, "a").expect("there");
        assert!(
            b"hello world".starts_with(remaining.as_slice()) && remaining.len() >= 5,
            "seed {seed}"
        );
        lengths.insert(remaining.len());
    }
    assert!(lengths.len() > 3 && lengths.contains(&5), "{lengths:?}");
}

#[test]
fn a_full_disk_says_so() {
    let mut image = DiskImage::default();
    let number = create_file(&mut image, ROOT_INODE, "a", b"hello");
    assert_eq!(image.write(number, 1 << 31, b"x"), Err(DiskError::Full));
}
