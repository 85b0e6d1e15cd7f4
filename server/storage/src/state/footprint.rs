//! Tests how much memory opening a store needs, by measuring the peak RSS of a child process that runs this test binary.

use std::{env, process::Command};

use super::*;

const DIR_ENV_VAR: &str = "STATE_FOOTPRINT_TEST_DIR";
const RECORD_BYTES: usize = 1024;
const STORE_BYTES: usize = 192 * 1024 * 1024;
/// Enough memory for sled's cache, the record index and the binary, but not for all the records.
const MAX_PEAK_RSS_BYTES: usize = 128 * 1024 * 1024;

#[test]
fn opening_a_store_takes_less_memory_than_its_records() {
    let dir = tempfile::tempdir().unwrap();
    let (store, ()) = StateStore::open(dir.path(), |_, _| Ok(())).unwrap();
    let numbers = 0..(STORE_BYTES / RECORD_BYTES) as u32;
    let records = numbers.map(|n| (n.to_be_bytes().to_vec(), vec![n as u8; RECORD_BYTES]));
    store.replace(b"1", records, |_| None).unwrap();
    store.inner.lock().engine.close().unwrap();
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", "state::footprint::the_process_that_opens"])
        .args(["--ignored", "--nocapture"])
        .env(DIR_ENV_VAR, dir.path())
        .output()
        .unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
}

/// Not a test by itself: the test above runs this function in a child process.
#[test]
#[ignore = "started by the test in this file"]
fn the_process_that_opens() {
    let dir = PathBuf::from(env::var_os(DIR_ENV_VAR).expect("a directory"));
    let opened = StateStore::open(&dir, |_, records| {
        Ok(records.map(|(_, value)| value.len()).sum::<usize>())
    });
    let (_store, bytes) = opened.unwrap();
    assert_eq!(bytes, STORE_BYTES);
    let peak = peak_rss_bytes();
    println!("at most {} MiB for {} MiB", peak >> 20, STORE_BYTES >> 20);
    assert!(peak < MAX_PEAK_RSS_BYTES, "{} MiB", peak >> 20);
}

/// Returns the peak resident set size in bytes, including file mappings.
fn peak_rss_bytes() -> usize {
    let status = fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|it| it.trim().strip_suffix(" kB"));
    kib.and_then(|it| it.parse::<usize>().ok()).expect("a size") * 1024
}
