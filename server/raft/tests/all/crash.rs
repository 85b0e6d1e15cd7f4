//! Crashes at every failpoint on the write paths, and checks that no acknowledged write is lost and that the state equals a
//! replay of the snapshot and log.
//!
//! The crashing process is a child that runs this same test binary. It writes, and records which writes were acknowledged. The
//! parent then opens the remaining data.

use std::{
    fs,
    io::Write,
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{Command, Stdio},
};

use crate::support::*;
use krakend_domain::{Digest, FleetName, VersionPublication};
use krakend_raft::{GroupHandle, failpoint};

const DIR_VAR: &str = "CRASH_TEST_DIR";
const FAILPOINT_VAR: &str = "CRASH_TEST_PLACE";
const NTH_VAR: &str = "CRASH_TEST_NTH";
const SIGABRT: i32 = 6;
/// Enough writes to reach every failpoint.
const WRITES: u64 = 3_000;

fn is_install_failpoint(point: &str) -> bool {
    point.starts_with("install")
}

/// Returns on which hits of a failpoint to crash: the first, and a later one where possible. A short run hits some failpoints
/// only once or twice.
fn hits_to_test(point: &str) -> &'static [u64] {
    match point {
        "log-append" | "log-appended" | "log-synced" | "apply" | "applied" => &[1, 40],
        "state-write" | "state-written" => &[1, 4],
        // Crash after the old records are deleted, and between the batches of new records.
        "install-part" => &[1, 2, 3],
        _ => &[1],
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_anywhere_loses_nothing_that_was_acknowledged() {
    for point in failpoint::NAMES {
        for nth in hits_to_test(point) {
            let dir = tempfile::tempdir().unwrap();
            crash_child_at(dir.path(), point, *nth);
            let acknowledged = last_acknowledged(dir.path());
            println!("{point}, time {nth}: {acknowledged:?} was acknowledged");
            if is_install_failpoint(point) {
                verify_group_restart(dir.path(), point, acknowledged).await;
            } else {
                verify_single_restart(dir.path(), point, acknowledged).await;
            }
        }
    }
}

fn crash_child_at(dir: &Path, point: &str, nth: u64) {
    let status = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "crash::the_process_that_dies",
            "--ignored",
            "--nocapture",
        ])
        .env(DIR_VAR, dir)
        .env(FAILPOINT_VAR, point)
        .env(NTH_VAR, nth.to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .unwrap();
    assert_eq!(
        status.signal(),
        Some(SIGABRT),
        "{point} was not come to: {status}"
    );
}

fn last_acknowledged(dir: &Path) -> Option<u64> {
    let text = fs::read_to_string(dir.join("acknowledged")).unwrap_or_default();
    text.lines().last().map(|line| line.parse().unwrap())
}

/// Not a test: the child process that [`crash_child_at`] starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "started by the test in this file"]
async fn the_process_that_dies() {
    let dir = std::path::PathBuf::from(std::env::var_os(DIR_VAR).expect("a directory"));
    let point = std::env::var(FAILPOINT_VAR).unwrap();
    failpoint::arm(&point, std::env::var(NTH_VAR).unwrap().parse().unwrap());
    let count = if is_install_failpoint(&point) { 3 } else { 1 };
    let mut managers = start_group_in(&dir, count, frequent_snapshots()).await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    if point == "install-part" {
        publish_large_versions(&handle).await;
    }
    let stopped = (leader + 1) % count;
    if count == 3 {
        managers[stopped].crash().await;
    }
    let mut ack_file = fs::File::create(dir.join("acknowledged")).unwrap();
    for n in 1..=WRITES {
        propose(&handle, write(n)).await;
        writeln!(ack_file, "{n}").unwrap();
        if count == 3 && handle.status().purged > Some(20) {
            managers[stopped].start().await;
            tokio::time::sleep(TEST_TIMEOUT).await;
        }
    }
}

/// Publishes enough data that installing a snapshot takes more than two batches.
async fn publish_large_versions(handle: &GroupHandle) {
    for number in 1..=6_u8 {
        let publication = VersionPublication {
            fleet: FleetName::default_fleet(),
            parent: (number > 1).then(|| Digest([number - 1; 32])),
            digest: Digest([number; 32]),
            body: vec![number; 2 << 20].into(),
            size_bytes: 2 << 20,
            author: "admin".into(),
            message: String::new(),
        };
        propose(handle, krakend_domain::Command::Publish(publication)).await;
    }
}

async fn verify_single_restart(dir: &Path, point: &str, acknowledged: Option<u64>) {
    let mut manager = TestManager::in_dir(&dir.join("0")).await;
    manager.snapshots = frequent_snapshots();
    let handle = manager.start().await;
    // If the crash happened before the group was formed, this start forms it.
    tokio::time::timeout(TEST_TIMEOUT, handle.form(&[], 1))
        .await
        .unwrap_or_else(|_| panic!("{point}: the group is formed"))
        .unwrap();
    let view = handle.linearizable(test_deadline()).await.unwrap();
    let actual = register_value(&view.state);
    assert!(
        actual >= acknowledged,
        "{point}: {actual:?} of {acknowledged:?}"
    );
    manager.crash().await;
    fs::remove_dir_all(dir.join("0/data/state")).unwrap();
    let handle = manager.start().await;
    let replayed = handle.linearizable(test_deadline()).await.unwrap();
    let (stored, replayed): (Vec<_>, Vec<_>) = (
        view.state.records().collect(),
        replayed.state.records().collect(),
    );
    assert_eq!(
        stored, replayed,
        "{point}: the state is what a replay gives"
    );
    let next = actual.unwrap_or(0) + 1;
    if view.state.meta().group_id.is_none() {
        propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    }
    propose(&handle, write(next)).await;
    assert_eq!(register_value(&handle.stale().state), Some(next));
    manager.crash().await;
}

async fn verify_group_restart(dir: &Path, point: &str, acknowledged: Option<u64>) {
    let mut managers = Vec::new();
    for n in 0..3 {
        let mut manager = TestManager::in_dir(&dir.join(n.to_string())).await;
        manager.snapshots = frequent_snapshots();
        manager.start().await;
        managers.push(manager);
    }
    wait_for_leader(&managers).await;
    let mut states = Vec::new();
    for manager in &managers {
        let view = manager
            .handle()
            .linearizable(test_deadline())
            .await
            .unwrap();
        let actual = register_value(&view.state);
        assert!(
            actual >= acknowledged,
            "{point}: {actual:?} of {acknowledged:?}"
        );
        states.push(view.state.records().collect::<Vec<_>>());
    }
    assert!(states.iter().all(|it| *it == states[0]), "{point}");
    stop_all(managers).await;
}
