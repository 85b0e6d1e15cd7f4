//! Tests the handling of nearly full and stalled disks.

use std::{
    fs,
    io::Write,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::support::wait_until;
use crate::support::{small_disk::SmallDisk, *};
use krakend_domain::{
    Command, Digest, FleetName, GatewayKind, NodeId, NodeRegistration, SampleStreamId,
    VersionPublication,
};
use krakend_raft::{
    AlarmKind, DiskSettings, DiskSpace, GroupHandle, ProposeError, SnapshotSettings,
};
use uuid::Uuid;

const MIB: u64 = 1024 * 1024;

async fn eventually<T, F: Future<Output = Option<T>>>(
    description: &str,
    mut attempt: impl FnMut() -> F,
) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        if let Some(attempt) = attempt().await {
            return attempt;
        }
        assert!(Instant::now() < deadline, "{description}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub fn is_low(handle: &GroupHandle) -> bool {
    let alarms = handle.alarms();
    alarms.iter().any(|it| it.kind == AlarmKind::DiskLow)
}

/// Returns settings for a fake 1 GiB disk whose free space the test controls.
pub fn fake_disk(available: &Arc<AtomicU64>) -> DiskSettings {
    let available = available.clone();
    DiskSettings {
        reserve_bytes: Some(100 * MIB),
        poll_interval: Duration::from_millis(20),
        probe: Arc::new(move |_: &Path| {
            Ok(DiskSpace {
                total: 1024 * MIB,
                available: available.load(Ordering::SeqCst),
            })
        }),
        ..DiskSettings::default()
    }
}

fn create_fleet() -> Command {
    create_fleet_named("second")
}

fn create_fleet_named(name: &str) -> Command {
    Command::CreateFleet {
        name: name.parse().unwrap(),
        by: "test".into(),
    }
}

/// Checks that a node can register and leave on a low disk. Only its statistics are rejected, which the node can buffer.
async fn register_and_remove_node(handle: &GroupHandle) {
    let node_id = NodeId(Uuid::from_u128(3));
    let until_ms = now_ms() + 3_600_000;
    let register = Command::RegisterNode(NodeRegistration {
        node_id,
        store_id: Uuid::from_u128(4),
        fleet: "default".parse().unwrap(),
        name: "node".into(),
        gateway_address: String::new(),
        gossip_address: String::new(),
        gateway: GatewayKind::Embedded,
        gateway_version: String::new(),
        version: String::new(),
        lease_until_ms: until_ms,
    });
    propose(handle, register).await;
    let record = Command::RecordStatistics {
        node_id,
        stream: SampleStreamId(Uuid::from_u128(5)),
        samples: Vec::new(),
    };
    let error = handle.propose(record, test_deadline()).await.unwrap_err();
    assert!(matches!(error, ProposeError::ReadOnly { .. }), "{error}");
    let leave = Command::LeaveNode {
        node_id,
        hold_seat: false,
    };
    propose(handle, leave).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn below_the_reserve_only_what_keeps_the_group_alive_is_written() {
    let available = Arc::new(AtomicU64::new(500 * MIB));
    let mut manager = TestManager::new().await;
    manager.disk = fake_disk(&available);
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    let group_id = handle.group_id().unwrap();
    propose(&handle, bootstrap(group_id)).await;
    let reserve = manager.data_dir().join("reserve");
    wait_until("room is taken beforehand", || reserve.exists()).await;
    wait_until("the look tells what it found", || {
        handle.disk().available_bytes == Some(500 * MIB)
    })
    .await;
    available.store(99 * MIB, Ordering::SeqCst);
    wait_until("alarm raised", || is_low(&handle)).await;
    let error = handle
        .propose(create_fleet(), test_deadline())
        .await
        .unwrap_err();
    assert!(matches!(error, ProposeError::ReadOnly { .. }), "{error}");
    assert!(error.to_string().contains("free some space"), "{error}");
    propose(&handle, Command::Tick).await;
    propose(&handle, write(1)).await;
    register_and_remove_node(&handle).await;
    let view = handle.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(1), "reads go on");
    assert!(reserve.exists());
    available.store(MIB, Ordering::SeqCst);
    wait_until("the room that was taken is given back", || {
        !reserve.exists()
    })
    .await;
    available.store(105 * MIB, Ordering::SeqCst);
    wait_until("the alarm says how much room there is", || {
        let alarms = handle.alarms();
        alarms.iter().any(|it| it.message.starts_with("105 MiB"))
    })
    .await;
    let error = handle
        .propose(create_fleet(), test_deadline())
        .await
        .unwrap_err();
    let text = error.to_string();
    assert!(
        text.contains("read-only"),
        "a little more room is not enough: {text}"
    );
    available.store(500 * MIB, Ordering::SeqCst);
    wait_until("the alarm is over by itself", || !is_low(&handle)).await;
    propose(&handle, create_fleet()).await;
    wait_until("room is taken again", || reserve.exists()).await;
    manager.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_follower_without_room_stops_nobody_and_a_majority_without_room_does() {
    let disks = Arc::new(Mutex::new(Vec::new()));
    let managers = start_group_with(3, |manager| {
        let available = Arc::new(AtomicU64::new(500 * MIB));
        manager.disk = fake_disk(&available);
        disks.lock().push(available);
    })
    .await;
    let disks = std::mem::take(&mut *disks.lock());
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
    disks[one].store(MIB, Ordering::SeqCst);
    wait_until("the follower's own alarm", || {
        is_low(&managers[one].handle())
    })
    .await;
    propose(&handle, create_fleet_named("third")).await;
    disks[other].store(MIB, Ordering::SeqCst);
    let error = eventually("the leader refuses", || async {
        let error = handle.propose(create_fleet(), test_deadline()).await.err();
        error.filter(|it| matches!(it, ProposeError::ReadOnly { .. }))
    })
    .await;
    let text = error.to_string();
    for low in [one, other] {
        let name = format!("manager-{}", managers[low].address);
        assert!(text.contains(&name), "{name} is not in: {text}");
    }
    propose(&handle, Command::Tick).await;
    disks[one].store(500 * MIB, Ordering::SeqCst);
    eventually("the leader takes writes again", || async {
        handle
            .propose(create_fleet_named("fourth"), test_deadline())
            .await
            .ok()
    })
    .await;
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_does_not_answer_hands_over_and_stops() {
    let mut managers = Vec::new();
    for _ in 0..3 {
        let mut manager = TestManager::new().await;
        manager.disk.stall_after = Duration::from_secs(2);
        manager.disk.poll_interval = Duration::from_millis(50);
        managers.push(manager);
    }
    let mut managers = form_group(managers).await;
    let leader = wait_for_leader(&managers).await;
    let stalled = managers[leader].handle();
    propose(&stalled, bootstrap(stalled.group_id().unwrap())).await;
    managers[leader].fault.stall(true);
    let me = stalled.identity().manager_id;
    // The write triggers an fsync. Whether it is acknowledged does not matter here.
    let writing = tokio::spawn({
        let stalled = stalled.clone();
        async move { drop(stalled.propose(write(1), test_deadline()).await) }
    });
    let reason = tokio::time::timeout(TEST_TIMEOUT, stalled.fatal())
        .await
        .expect("it says that it has to stop");
    assert!(reason.contains("has not answered for"), "{reason}");
    let other = managers[(leader + 1) % 3].handle();
    wait_until("another manager leads", || {
        other.stale().leader.is_some_and(|it| it != me)
    })
    .await;
    propose(&other, write(2)).await;
    managers[leader].fault.stall(false);
    managers[leader].crash().await;
    writing.abort();
    let restarted = managers[leader].start().await;
    let view = restarted.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(2));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_room_and_an_answering_disk_raises_no_alarm() {
    let managers = start_group(3, SnapshotSettings::default()).await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    for manager in &managers {
        let alarms = manager.handle().alarms();
        assert!(alarms.is_empty(), "{alarms:?}");
    }
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_others_have_filled_leaves_room_for_what_must_be_written() {
    let Some(disk) = SmallDisk::mount(32) else {
        eprintln!("skipped: mounting a small disk needs root");
        return;
    };
    let mut manager = TestManager::in_dir(disk.path()).await;
    manager.disk.reserve_bytes = Some(8 * MIB);
    manager.disk.poll_interval = Duration::from_millis(20);
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let reserve = manager.data_dir().join("reserve");
    wait_until("room is taken beforehand", || {
        fs::metadata(&reserve).is_ok_and(|it| it.len() == 2 * MIB)
    })
    .await;
    disk.fill();
    wait_until("the room is given back", || {
        is_low(&handle) && !reserve.exists()
    })
    .await;
    let error = handle
        .propose(create_fleet(), test_deadline())
        .await
        .unwrap_err();
    assert!(matches!(error, ProposeError::ReadOnly { .. }), "{error}");
    for _ in 0..20 {
        propose(&handle, Command::Tick).await;
    }
    // Essential writes still succeed after a restart, which has to persist a vote.
    manager.crash().await;
    let handle = manager.start().await;
    handle.linearizable(test_deadline()).await.unwrap();
    wait_until("it is low again", || is_low(&handle)).await;
    propose(&handle, Command::Tick).await;
    disk.free_space();
    wait_until("the alarm is over by itself", || !is_low(&handle)).await;
    propose(&handle, create_fleet()).await;
    manager.crash().await;
}

/// Publishes 3 MiB of incompressible documents.
async fn publish_incompressible(handle: &GroupHandle) {
    let digest = |n: u8| Digest([n; 32]);
    let mut seed = 1u64;
    let mut noise = || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 56) as u8
    };
    for n in 1..=12 {
        let body: Vec<u8> = (0..256 * 1024).map(|_| noise()).collect();
        let publication = VersionPublication {
            fleet: FleetName::default_fleet(),
            parent: (n > 1).then(|| digest(n - 1)),
            digest: digest(n),
            size_bytes: body.len() as u64,
            body: body.into(),
            author: "admin".into(),
            message: String::new(),
        };
        propose(handle, Command::Publish(publication)).await;
    }
}

/// Starts a single-member group on a small disk, and fills it with some state.
async fn on_small_disk(disk: &SmallDisk, configure: impl FnOnce(&mut TestManager)) -> TestManager {
    let mut manager = TestManager::in_dir(disk.path()).await;
    manager.disk.reserve_bytes = Some(8 * MIB);
    manager.disk.poll_interval = Duration::from_millis(20);
    configure(&mut manager);
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    publish_incompressible(&handle).await;
    wait_until("the state is written", || handle.state_bytes() > 3 * MIB).await;
    manager
}

/// Takes up the space that was freed since the disk was filled, except for 1.5 MiB.
pub fn top_up(disk: &SmallDisk) {
    let available = DiskSpace::of(disk.path()).unwrap().available;
    let surplus = available.saturating_sub(1536 * 1024);
    let ballast = disk.path().join("ballast");
    let mut ballast = fs::File::options().append(true).open(ballast).unwrap();
    // The manager may take the space first.
    let _ = ballast.write_all(&vec![0; surplus as usize]);
}

fn is_snapshot_current(handle: &GroupHandle) -> bool {
    let status = handle.status();
    status.snapshot.is_some() && status.snapshot == status.applied
}

fn has_snapshot_alarm(handle: &GroupHandle) -> bool {
    let alarms = handle.alarms();
    alarms
        .iter()
        .any(|it| it.kind == AlarmKind::SnapshotFailing)
}

fn partial_snapshot_count(manager: &TestManager) -> usize {
    let files = fs::read_dir(manager.data_dir().join("snapshots")).unwrap();
    let paths = files.map(|it| it.unwrap().path());
    let partial = paths.filter(|it| it.extension().is_some_and(|it| it == "tmp"));
    partial.count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_that_are_due_wait_for_room_on_the_disk() {
    let Some(disk) = SmallDisk::mount(64) else {
        eprintln!("skipped: mounting a small disk needs root");
        return;
    };
    let mut manager = on_small_disk(&disk, |manager| {
        manager.snapshots.interval = Duration::ZERO;
        manager.snapshots.poll_interval = Duration::from_millis(20);
    })
    .await;
    let handle = manager.handle();
    wait_until("all is in a snapshot", || is_snapshot_current(&handle)).await;
    disk.fill();
    // The manager frees space by itself, such as that of its spare snapshot.
    wait_until("the reserve file is given up", || {
        top_up(&disk);
        is_low(&handle) && !manager.data_dir().join("reserve").exists()
    })
    .await;
    for _ in 0..20 {
        top_up(&disk);
        propose(&handle, Command::Tick).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    wait_until("an alarm says it", || has_snapshot_alarm(&handle)).await;
    assert!(!is_snapshot_current(&handle));
    assert_eq!(partial_snapshot_count(&manager), 0);
    let error = handle.snapshot().await.unwrap_err().to_string();
    assert!(error.contains("free some space"), "{error}");
    disk.free_space();
    wait_until("the snapshot is written", || is_snapshot_current(&handle)).await;
    wait_until("the alarm is over", || !has_snapshot_alarm(&handle)).await;
    manager.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_fills_the_disk_is_aborted_without_stopping_the_manager() {
    let Some(disk) = SmallDisk::mount(64) else {
        eprintln!("skipped: mounting a small disk needs root");
        return;
    };
    let mut manager = on_small_disk(&disk, |manager| {
        // Always report free space, as if another process filled the disk right after each check.
        let space = DiskSpace {
            total: 1024 * MIB,
            available: 500 * MIB,
        };
        manager.disk.probe = Arc::new(move |_: &Path| Ok(space));
    })
    .await;
    let handle = manager.handle();
    disk.fill();
    handle.snapshot().await.unwrap();
    wait_until("an alarm says it", || has_snapshot_alarm(&handle)).await;
    assert_eq!(partial_snapshot_count(&manager), 0);
    propose(&handle, Command::Tick).await;
    disk.free_space();
    handle.snapshot().await.unwrap();
    wait_until("the alarm is over", || !has_snapshot_alarm(&handle)).await;
    wait_until("all is in a snapshot", || is_snapshot_current(&handle)).await;
    manager.crash().await;
}
