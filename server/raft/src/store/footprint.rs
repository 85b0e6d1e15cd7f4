//! Tests the peak memory use of installing a snapshot. It is measured in a child process that runs this same test binary.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command as Process,
};

use bytes::Bytes;
use krakend_domain::{
    ClusterState, Command, Digest, FleetName, LogEntry, TokenRecord, TokenRole, VersionPublication,
};
use krakend_storage::{LogPosition, SnapshotFiles, SnapshotReader};
use openraft::storage::RaftStateMachine;
use uuid::Uuid;

use super::{AppliedState, SharedAppliedState, StateMachine, WriteBehind, build_snapshot};
use crate::codec;

const DIR_VAR: &str = "FOOTPRINT_TEST_DIR";
const INDEX_VAR: &str = "FOOTPRINT_TEST_INDEX";
const DOCUMENT_BYTES: usize = 256 * 1024;
const STATE_BYTES: usize = 128 * 1024 * 1024;
/// Memory allowed for caches, buffers and the binary. It is too small for a second copy of the state.
const MAX_OVERHEAD_BYTES: usize = 120 * 1024 * 1024;

pub(crate) fn publish(number: u64) -> Command {
    let digest = |number: u64| {
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&number.to_be_bytes());
        Digest(digest)
    };
    Command::Publish(VersionPublication {
        fleet: FleetName::default_fleet(),
        parent: (number > 1).then(|| digest(number - 1)),
        digest: digest(number),
        body: Bytes::from(number.to_be_bytes().repeat(DOCUMENT_BYTES / 8)),
        size_bytes: DOCUMENT_BYTES as u64,
        author: "admin".into(),
        message: String::new(),
    })
}

pub(crate) fn bootstrap() -> Command {
    let first_token = TokenRecord {
        id: Uuid::nil(),
        name: "admin".into(),
        role: TokenRole::Admin,
        sha256: Digest([0; 32]),
        created_by: "bootstrap".into(),
        expires_ms: None,
    };
    Command::Bootstrap {
        group_id: Uuid::nil(),
        first_token,
    }
}

/// Applies publications up to log index `last`, and writes a snapshot of the result.
fn write_snapshot(state: &mut ClusterState, last: u64, files: &SnapshotFiles) {
    let reached = state.events().next().map_or(0, |newest| newest.index);
    for index in reached + 1..=last {
        let command = match index {
            1 => bootstrap(),
            2 => Command::RaiseFeatureLevel {
                level: krakend_domain::FEATURE_LEVEL,
                by: "admin".into(),
            },
            index => publish(index - 2),
        };
        let entry = LogEntry {
            time_ms: 1,
            command,
        };
        state.apply(index, &entry).result.expect("applied");
    }
    let position = LogPosition {
        term: 1,
        index: last,
    };
    let current = AppliedState {
        state: state.clone(),
        last_applied: Some(codec::log_id(position)),
        ..AppliedState::default()
    };
    build_snapshot(&current, files).expect("written");
}

fn install_in_child_process(dir: &Path, index: u64) {
    let process = Process::new(std::env::current_exe().expect("a path"))
        .args(["--exact", "store::footprint::the_process_that_installs"])
        .args(["--ignored", "--nocapture"])
        .env(DIR_VAR, dir)
        .env(INDEX_VAR, index.to_string())
        // Return freed documents to the operating system immediately, so that only live memory is measured.
        .env("MALLOC_MMAP_THRESHOLD_", "65536")
        .output()
        .expect("started");
    let stdout = String::from_utf8_lossy(&process.stdout);
    let stderr = String::from_utf8_lossy(&process.stderr);
    println!("{stdout}");
    assert!(process.status.success(), "{stderr}");
}

#[test]
fn an_installation_takes_little_memory_beside_the_state() {
    let dir = tempfile::tempdir().expect("a directory");
    let files = SnapshotFiles::open(&dir.path().join("sent")).expect("opened");
    let mut state = ClusterState::default();
    let documents = (STATE_BYTES / DOCUMENT_BYTES) as u64;
    // Install first on an empty manager, and then on one that is slightly behind.
    for index in [documents, documents + 20] {
        write_snapshot(&mut state, index, &files);
        install_in_child_process(dir.path(), index);
    }
}

/// Not a test: the child process that [`install_in_child_process`] starts.
#[tokio::test]
#[ignore = "started by the test in this file"]
async fn the_process_that_installs() {
    let dir = PathBuf::from(std::env::var_os(DIR_VAR).expect("a directory"));
    let index: u64 = std::env::var(INDEX_VAR)
        .expect("given")
        .parse()
        .expect("one");
    let sent = SnapshotFiles::open(&dir.join("sent")).expect("opened");
    let file = sent.newest().expect("listed").expect("one");
    assert_eq!(file.position.index, index);
    let reader = SnapshotReader::open(&file.path).expect("opened");
    let meta = codec::decode_snapshot_meta(reader.meta()).expect("readable");

    let (store, current) = WriteBehind::load(&dir.join("state")).expect("opened");
    let previous_index = current.last_applied.map(|it| it.index);
    let shared = SharedAppliedState::new(current);
    let write_behind = WriteBehind::start(store, shared.clone()).expect("started");
    let files = SnapshotFiles::open(&dir.join("snapshots")).expect("opened");
    let mut machine = StateMachine::new(
        shared.clone(),
        write_behind.clone(),
        files,
        std::sync::Arc::new(|_| Ok(())),
    );
    let installed = machine.install_snapshot(&meta, file).await;
    installed.expect("installed");
    write_behind.close();
    assert_eq!(shared.applied_index(), index);
    let peak = peak_rss_bytes();
    println!(
        "from {previous_index:?} to {index}: at most {} MiB for a state of {} MiB",
        peak >> 20,
        STATE_BYTES >> 20
    );
    assert!(
        peak < STATE_BYTES + MAX_OVERHEAD_BYTES,
        "{} MiB",
        peak >> 20
    );
}

/// Returns the process's peak resident memory in bytes, including file mappings.
fn peak_rss_bytes() -> usize {
    let status = fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|it| it.trim().strip_suffix(" kB"));
    kib.and_then(|it| it.parse::<usize>().ok()).expect("a size") * 1024
}
