//! A disk that is nearly full, and one that does not answer.

use std::{
    fs,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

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

async fn until(what: &str, mut seen: impl FnMut() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !seen() {
        assert!(Instant::now() < end, "{what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn eventually<T, F: Future<Output = Option<T>>>(
    what: &str,
    mut seen: impl FnMut() -> F,
) -> T {
    let end = Instant::now() + PATIENCE;
    loop {
        if let Some(seen) = seen().await {
            return seen;
        }
        assert!(Instant::now() < end, "{what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn is_low(handle: &GroupHandle) -> bool {
    let alarms = handle.alarms();
    alarms.iter().any(|it| it.kind == AlarmKind::DiskLow)
}

/// A disk of 1 GiB whose available bytes the test decides.
fn disk(available: &Arc<AtomicU64>) -> DiskSettings {
    let available = available.clone();
    DiskSettings {
        reserve_bytes: Some(100 * MIB),
        look_every: Duration::from_millis(20),
        probe: Arc::new(move |_: &Path| {
            Ok(DiskSpace {
                total: 1024 * MIB,
                available: available.load(Ordering::SeqCst),
            })
        }),
        ..DiskSettings::default()
    }
}

fn fleet() -> Command {
    fleet_named("second")
}

fn fleet_named(name: &str) -> Command {
    Command::CreateFleet {
        name: name.parse().unwrap(),
        by: "test".into(),
    }
}

/// Without its statistics, which can wait on the node.
async fn a_node_comes_stays_and_goes(handle: &GroupHandle) {
    let node_id = NodeId(Uuid::from_u128(3));
    let until_ms = clock() + 3_600_000;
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
    let error = handle.propose(record, soon()).await.unwrap_err();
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
    let mut manager = Manager::new().await;
    manager.disk = disk(&available);
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    let group_id = handle.group_id().unwrap();
    propose(&handle, bootstrap(group_id)).await;
    let reserve = manager.data_dir().join("reserve");
    until("room is taken beforehand", || reserve.exists()).await;
    until("the look tells what it found", || {
        handle.disk().available_bytes == Some(500 * MIB)
    })
    .await;
    available.store(99 * MIB, Ordering::SeqCst);
    until("alarm raised", || is_low(&handle)).await;
    let error = handle.propose(fleet(), soon()).await.unwrap_err();
    assert!(matches!(error, ProposeError::ReadOnly { .. }), "{error}");
    assert!(error.to_string().contains("free some space"), "{error}");
    propose(&handle, Command::Tick).await;
    propose(&handle, write(1)).await;
    a_node_comes_stays_and_goes(&handle).await;
    let view = handle.linearizable(soon()).await.unwrap();
    assert_eq!(value(&view.state), Some(1), "reads go on");
    assert!(reserve.exists());
    available.store(MIB, Ordering::SeqCst);
    until("the room that was taken is given back", || {
        !reserve.exists()
    })
    .await;
    available.store(105 * MIB, Ordering::SeqCst);
    until("the alarm says how much room there is", || {
        let alarms = handle.alarms();
        alarms.iter().any(|it| it.message.starts_with("105 MiB"))
    })
    .await;
    let error = handle.propose(fleet(), soon()).await.unwrap_err();
    let text = error.to_string();
    assert!(
        text.contains("read-only"),
        "a little more room is not enough: {text}"
    );
    available.store(500 * MIB, Ordering::SeqCst);
    until("the alarm is over by itself", || !is_low(&handle)).await;
    propose(&handle, fleet()).await;
    until("room is taken again", || reserve.exists()).await;
    manager.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_follower_without_room_stops_nobody_and_a_majority_without_room_does() {
    let disks = Arc::new(Mutex::new(Vec::new()));
    let managers = group_with(3, |manager| {
        let available = Arc::new(AtomicU64::new(500 * MIB));
        manager.disk = disk(&available);
        disks.lock().unwrap().push(available);
    })
    .await;
    let disks = std::mem::take(&mut *disks.lock().unwrap());
    let leads = leader(&managers).await;
    let handle = managers[leads].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let (one, other) = ((leads + 1) % 3, (leads + 2) % 3);
    disks[one].store(MIB, Ordering::SeqCst);
    until("the follower's own alarm", || {
        is_low(&managers[one].handle())
    })
    .await;
    propose(&handle, fleet_named("third")).await;
    disks[other].store(MIB, Ordering::SeqCst);
    let refused = eventually("the leader refuses", || async {
        let error = handle.propose(fleet(), soon()).await.err();
        error.filter(|it| matches!(it, ProposeError::ReadOnly { .. }))
    })
    .await;
    let text = refused.to_string();
    for low in [one, other] {
        let name = format!("manager-{}", managers[low].address);
        assert!(text.contains(&name), "{name} is not in: {text}");
    }
    propose(&handle, Command::Tick).await;
    disks[one].store(500 * MIB, Ordering::SeqCst);
    eventually("the leader takes writes again", || async {
        handle.propose(fleet_named("fourth"), soon()).await.ok()
    })
    .await;
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_does_not_answer_hands_over_and_stops() {
    let mut managers = Vec::new();
    for _ in 0..3 {
        let mut manager = Manager::new().await;
        manager.disk.stall_after = Duration::from_secs(2);
        manager.disk.look_every = Duration::from_millis(50);
        managers.push(manager);
    }
    let mut managers = formed(managers).await;
    let leads = leader(&managers).await;
    let stalled = managers[leads].handle();
    propose(&stalled, bootstrap(stalled.group_id().unwrap())).await;
    managers[leads].fault.stall(true);
    let me = stalled.identity().manager_id;
    // The write makes an fsync; whether it is acknowledged does not matter here.
    let writing = tokio::spawn({
        let stalled = stalled.clone();
        async move { drop(stalled.propose(write(1), soon()).await) }
    });
    let reason = tokio::time::timeout(PATIENCE, stalled.fatal())
        .await
        .expect("it says that it has to stop");
    assert!(reason.contains("has not answered for"), "{reason}");
    let other = managers[(leads + 1) % 3].handle();
    until("another manager leads", || {
        other.stale().leader.is_some_and(|it| it != me)
    })
    .await;
    propose(&other, write(2)).await;
    managers[leads].fault.stall(false);
    managers[leads].crash().await;
    writing.abort();
    let back = managers[leads].start().await;
    let view = back.linearizable(soon()).await.unwrap();
    assert_eq!(value(&view.state), Some(2));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_room_and_an_answering_disk_raises_no_alarm() {
    let managers = group(3, SnapshotSettings::default()).await;
    let leads = leader(&managers).await;
    let handle = managers[leads].handle();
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
    let mut manager = Manager::in_dir(disk.path()).await;
    manager.disk.reserve_bytes = Some(8 * MIB);
    manager.disk.look_every = Duration::from_millis(20);
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let reserve = manager.data_dir().join("reserve");
    until("room is taken beforehand", || {
        fs::metadata(&reserve).is_ok_and(|it| it.len() == 2 * MIB)
    })
    .await;
    disk.fill();
    until("the room is given back", || {
        is_low(&handle) && !reserve.exists()
    })
    .await;
    let error = handle.propose(fleet(), soon()).await.unwrap_err();
    assert!(matches!(error, ProposeError::ReadOnly { .. }), "{error}");
    for _ in 0..20 {
        propose(&handle, Command::Tick).await;
    }
    // Also after a restart, which writes a vote.
    manager.crash().await;
    let handle = manager.start().await;
    handle.linearizable(soon()).await.unwrap();
    until("it is low again", || is_low(&handle)).await;
    propose(&handle, Command::Tick).await;
    disk.make_room();
    until("the alarm is over by itself", || !is_low(&handle)).await;
    propose(&handle, fleet()).await;
    manager.crash().await;
}

/// Documents of 3 MiB that no compression makes smaller.
async fn publish_noise(handle: &GroupHandle) {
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

/// A manager alone on a small disk, with some state.
async fn on_small_disk(disk: &SmallDisk, set: impl FnOnce(&mut Manager)) -> Manager {
    let mut manager = Manager::in_dir(disk.path()).await;
    manager.disk.reserve_bytes = Some(8 * MIB);
    manager.disk.look_every = Duration::from_millis(20);
    set(&mut manager);
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    publish_noise(&handle).await;
    until("the state is written", || handle.state_bytes() > 3 * MIB).await;
    manager
}

fn has_snapshot_of_all(handle: &GroupHandle) -> bool {
    let status = handle.status();
    status.snapshot.is_some() && status.snapshot == status.applied
}

fn fails_to_snapshot(handle: &GroupHandle) -> bool {
    let alarms = handle.alarms();
    alarms
        .iter()
        .any(|it| it.kind == AlarmKind::SnapshotFailing)
}

fn half_written(manager: &Manager) -> usize {
    let files = fs::read_dir(manager.data_dir().join("snapshots")).unwrap();
    let paths = files.map(|it| it.unwrap().path());
    let half = paths.filter(|it| it.extension().is_some_and(|it| it == "tmp"));
    half.count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_that_are_due_wait_for_room_on_the_disk() {
    let Some(disk) = SmallDisk::mount(64) else {
        eprintln!("skipped: mounting a small disk needs root");
        return;
    };
    let mut manager = on_small_disk(&disk, |manager| {
        manager.snapshots.every = Duration::ZERO;
        manager.snapshots.look_every = Duration::from_millis(20);
    })
    .await;
    let handle = manager.handle();
    until("all is in a snapshot", || has_snapshot_of_all(&handle)).await;
    disk.fill();
    until("the reserve file is given up", || {
        is_low(&handle) && !manager.data_dir().join("reserve").exists()
    })
    .await;
    for _ in 0..20 {
        propose(&handle, Command::Tick).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    until("an alarm says it", || fails_to_snapshot(&handle)).await;
    assert!(!has_snapshot_of_all(&handle));
    assert_eq!(half_written(&manager), 0);
    let refused = handle.snapshot().await.unwrap_err().to_string();
    assert!(refused.contains("free some space"), "{refused}");
    disk.make_room();
    until("the snapshot is written", || has_snapshot_of_all(&handle)).await;
    until("the alarm is over", || !fails_to_snapshot(&handle)).await;
    manager.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_fills_the_disk_is_given_up_and_ends_nobody() {
    let Some(disk) = SmallDisk::mount(64) else {
        eprintln!("skipped: mounting a small disk needs root");
        return;
    };
    let mut manager = on_small_disk(&disk, |manager| {
        // Others fill the disk right after the look.
        let room = DiskSpace {
            total: 1024 * MIB,
            available: 500 * MIB,
        };
        manager.disk.probe = Arc::new(move |_: &Path| Ok(room));
    })
    .await;
    let handle = manager.handle();
    disk.fill();
    handle.snapshot().await.unwrap();
    until("an alarm says it", || fails_to_snapshot(&handle)).await;
    assert_eq!(half_written(&manager), 0);
    propose(&handle, Command::Tick).await;
    disk.make_room();
    handle.snapshot().await.unwrap();
    until("the alarm is over", || !fails_to_snapshot(&handle)).await;
    until("all is in a snapshot", || has_snapshot_of_all(&handle)).await;
    manager.crash().await;
}
