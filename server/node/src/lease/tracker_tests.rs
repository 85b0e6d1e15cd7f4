//! Tests of the lease tracker with a fake clock.

use std::cell::Cell;
use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use ed25519_dalek::{Signer, SigningKey};
use krakend_domain::Millis;
use krakend_proto::{LeaseClaims, node};
use parking_lot::Mutex;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use super::{ClockReading, LeaseExpiryCause, LeaseStatus, LeaseTracker};
use crate::store::{NodeEnrollment, NodeIdentity, NodeStore, test_enrollment};

const DAY: Millis = 86_400_000;

thread_local! {
    /// The fake clocks: boot id, boot clock and wall clock.
    static NOW: Cell<(u32, Millis, Millis)> = const { Cell::new((1, DAY, 100 * DAY)) };
}

fn clock() -> ClockReading {
    let (boot, boot_ms, wall_ms) = NOW.get();
    ClockReading {
        boot_id: boot.to_string(),
        boot_ms,
        wall_ms,
    }
}

fn advance_clock(ms: Millis) {
    let (boot, boot_ms, wall_ms) = NOW.get();
    NOW.set((boot, boot_ms + ms, wall_ms + ms));
}

fn key(seed: u8) -> SigningKey {
    SigningKey::from_bytes(&[seed; 32])
}

fn claims(node: u128) -> LeaseClaims {
    LeaseClaims {
        group_id: "g".into(),
        node_id: uuid::Uuid::from_u128(node).to_string(),
        level: "enterprise".into(),
        max_nodes: 50,
        features: vec![],
        issued_ms: 1_000,
        duration_ms: 7 * DAY,
        epoch: 1,
    }
}

fn sign(key: &SigningKey, claims: &LeaseClaims) -> node::Lease {
    let claims = claims.to_bytes();
    let signature = key.sign(&claims).to_bytes().to_vec().into();
    node::Lease {
        claims: claims.into(),
        signature,
        heard_ms: 0,
    }
}

fn enrollment() -> NodeEnrollment {
    NodeEnrollment {
        lease_verifying_key: key(3).verifying_key().to_bytes(),
        ..test_enrollment(7)
    }
}

fn open(dir: &Path) -> (Arc<NodeStore>, LeaseTracker) {
    let store = Arc::new(NodeStore::open(dir).expect("opened"));
    let mut identity: NodeIdentity = store.identity().expect("made");
    if identity.enrolled.is_none() {
        identity.enrolled = Some(enrollment());
        store.set_identity(&identity).expect("written");
    }
    let tracker = LeaseTracker::new(store.clone(), clock);
    if let Some(enrollment) = &identity.enrolled {
        tracker.load(enrollment);
    }
    (store, tracker)
}

fn stored_enrollment(store: &NodeStore) -> NodeEnrollment {
    let identity = store.identity().expect("read");
    identity.enrolled.expect("enrolled")
}

fn accept(store: &NodeStore, tracker: &LeaseTracker, lease: &node::Lease) -> Result<bool, String> {
    let accepted = tracker.accept(&stored_enrollment(store), lease, clock().boot_ms);
    accepted.map_err(|error| error.to_string())
}

#[test]
fn only_a_lease_for_this_node_and_of_this_group_is_accepted() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, tracker) = open(dir.path());
    assert_eq!(tracker.view().status, LeaseStatus::Missing);
    let assert_rejected = |lease: &node::Lease, expected: &str| {
        let error = accept(&store, &tracker, lease).err().unwrap_or_default();
        assert!(error.contains(expected), "{expected}: {error}");
    };
    let good = claims(7);
    assert_rejected(&sign(&key(4), &good), "not signed by this group");
    assert_rejected(&sign(&key(3), &claims(8)), "made for node");
    let mut truncated = sign(&key(3), &good);
    truncated.claims = truncated.claims.slice(..20);
    assert_rejected(&truncated, "not signed");
    truncated.signature = truncated.signature.slice(..20);
    assert_rejected(&truncated, "not signed");
    assert!(!tracker.is_valid());
    assert_eq!(accept(&store, &tracker, &sign(&key(3), &good)), Ok(true));
    assert_eq!(
        accept(&store, &tracker, &sign(&key(3), &good)),
        Ok(false),
        "renewed"
    );
    let other = LeaseClaims {
        group_id: "h".into(),
        ..good.clone()
    };
    assert_rejected(&sign(&key(3), &other), "group h");
    // A restore gives the group a new id and a newer epoch. From then on, leases of the old group are rejected.
    let newer = LeaseClaims { epoch: 2, ..other };
    assert_eq!(accept(&store, &tracker, &sign(&key(3), &newer)), Ok(false));
    assert_rejected(&sign(&key(3), &good), "epoch 1");
    assert_eq!(tracker.view().limits.max_nodes, 50);
}

#[test]
fn a_lease_is_charged_over_restarts_and_boots_and_its_end_changes_the_limits() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, tracker) = open(dir.path());
    accept(&store, &tracker, &sign(&key(3), &claims(7))).expect("accepted");
    advance_clock(2 * DAY);
    assert!(tracker.check());
    drop((store, tracker));
    // The machine is powered off for two days.
    let (_, _, wall_ms) = NOW.get();
    NOW.set((2, 10_000, wall_ms + 2 * DAY));
    let (store, tracker) = open(dir.path());
    let remaining_ms = 3 * DAY - 60_000;
    assert_eq!(tracker.view().status, LeaseStatus::Valid { remaining_ms });
    advance_clock(remaining_ms - 1);
    assert!(tracker.check());
    advance_clock(1);
    assert!(!tracker.check() && tracker.has_expired());
    let view = tracker.view();
    assert_eq!(
        (view.limits.max_nodes, view.limits.level.as_str()),
        (3, "free")
    );
    let cause = LeaseExpiryCause::WallClock;
    assert!(matches!(view.status, LeaseStatus::Expired { cause: it, .. } if it == cause));
    tracker.write_if_due();
    drop((store, tracker));
    // Neither setting the clock back nor a restart revives the expired lease.
    NOW.set((3, 5, 0));
    let (store, tracker) = open(dir.path());
    assert!(!tracker.is_valid() && tracker.has_expired());
    assert_eq!(
        accept(&store, &tracker, &sign(&key(3), &claims(7))),
        Ok(true)
    );
    assert!(tracker.is_valid() && !tracker.has_expired());
}

#[test]
fn what_was_charged_is_on_disk_within_a_minute_readable_by_the_owner_only() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().expect("a directory");
    let (store, tracker) = open(dir.path());
    accept(&store, &tracker, &sign(&key(3), &claims(7))).expect("accepted");
    let file = store.path("lease.json");
    let mode = std::fs::metadata(&file)
        .expect("there")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    let written = || std::fs::read_to_string(&file).expect("read");
    let before = written();
    advance_clock(59_000);
    tracker.check();
    tracker.write_if_due();
    assert_eq!(written(), before);
    advance_clock(1_000);
    tracker.check();
    tracker.write_if_due();
    assert!(written().contains("\"charged_ms\": 60000"), "{}", written());
}

#[test]
fn a_damaged_lease_is_none_until_a_manager_gives_another() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, tracker) = open(dir.path());
    accept(&store, &tracker, &sign(&key(3), &claims(7))).expect("accepted");
    let good = std::fs::read(store.path("lease.json")).expect("read");
    drop((store, tracker));
    for index in (0..good.len()).step_by(11) {
        let mut bytes = good.clone();
        bytes[index] ^= 4;
        std::fs::write(dir.path().join("lease.json"), &bytes).expect("written");
        let (_store, tracker) = open(dir.path());
        assert!(!tracker.is_valid(), "byte {index}");
    }
    std::fs::write(dir.path().join("lease.json"), &good[..good.len() / 2]).expect("cut");
    let (store, tracker) = open(dir.path());
    assert!(!tracker.is_valid() && tracker.has_expired());
    assert!(
        tracker
            .view()
            .error
            .is_some_and(|it| it.contains("lease.json"))
    );
    assert_eq!(
        accept(&store, &tracker, &sign(&key(3), &claims(7))),
        Ok(true)
    );
}

#[test]
fn a_lease_of_another_group_goes_with_its_enrolment() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, tracker) = open(dir.path());
    accept(&store, &tracker, &sign(&key(3), &claims(7))).expect("accepted");
    tracker.new_enrollment(&stored_enrollment(&store));
    assert!(tracker.is_valid());
    tracker.new_enrollment(&NodeEnrollment {
        lease_verifying_key: key(5).verifying_key().to_bytes(),
        ..test_enrollment(7)
    });
    assert!(!tracker.is_valid());
}

#[test]
fn a_lease_that_was_given_up_does_not_come_back_with_a_restart_and_nobody_is_woken_in_vain() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, tracker) = open(dir.path());
    let mut valid = tracker.watch_valid();
    valid.mark_unchanged();
    tracker.check();
    assert!(
        !valid.has_changed().expect("open"),
        "without a lease nothing has changed"
    );
    accept(&store, &tracker, &sign(&key(3), &claims(7))).expect("accepted");
    assert!(valid.has_changed().expect("open"));
    valid.mark_unchanged();
    advance_clock(1_000);
    tracker.check();
    assert!(!valid.has_changed().expect("open"));
    tracker.discard("another machine");
    assert!(!tracker.is_valid() && tracker.has_expired());
    drop((store, tracker));
    let (_store, tracker) = open(dir.path());
    assert_eq!(tracker.view().status, LeaseStatus::Missing);
}

#[test]
fn a_clock_that_is_moved_just_before_a_renewal_is_noticed_all_the_same() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, tracker) = open(dir.path());
    accept(&store, &tracker, &sign(&key(3), &claims(7))).expect("accepted");
    let (boot, boot_ms, wall_ms) = NOW.get();
    NOW.set((boot, boot_ms + 10, wall_ms + 365 * DAY));
    accept(&store, &tracker, &sign(&key(3), &claims(7))).expect("accepted");
    let view = tracker.view();
    assert_eq!(view.clock_moved_ms, 365 * DAY as i64 - 10);
    assert_eq!(view.charged_ms, 0, "nothing of that is charged");
}

#[test]
fn a_lease_ends_in_time_while_the_disk_hangs_and_a_new_one_counts_once_it_is_written() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, tracker) = open(dir.path());
    accept(&store, &tracker, &sign(&key(3), &claims(7))).expect("accepted");
    let enrollment = stored_enrollment(&store);
    advance_clock(DAY);
    assert!(tracker.check());
    let disk = crate::disk::hanging::hang(dir.path());
    std::thread::scope(|scope| {
        scope.spawn(|| tracker.write_if_due());
        while disk.blocked_files().is_empty() {
            std::thread::yield_now();
        }
        advance_clock(6 * DAY);
        assert!(!tracker.check() && tracker.has_expired());
        assert_eq!(tracker.view().limits.max_nodes, 3);
        let (now, tracker) = (NOW.get(), &tracker);
        let renewed = scope.spawn(move || {
            NOW.set(now);
            tracker.accept(&enrollment, &sign(&key(3), &claims(7)), now.1)
        });
        std::thread::sleep(std::time::Duration::from_millis(50));
        assert!(!tracker.check(), "it is not on disk");
        drop(disk);
        assert!(matches!(renewed.join().expect("ended"), Ok(true)));
        assert!(tracker.check());
    });
}

#[test]
fn a_lease_of_an_earlier_run_counts_once_the_start_is_charged_on_disk() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, tracker) = open(dir.path());
    accept(&store, &tracker, &sign(&key(3), &claims(7))).expect("accepted");
    let (tracker, enrollment) = (
        LeaseTracker::new(store.clone(), clock),
        stored_enrollment(&store),
    );
    let disk = crate::disk::hanging::hang(dir.path());
    std::thread::scope(|scope| {
        scope.spawn(|| tracker.load(&enrollment));
        while disk.blocked_files().is_empty() {
            std::thread::yield_now();
        }
        assert!(!tracker.check());
        drop(disk);
    });
    assert!(tracker.check());
}

/// A subscriber that captures log messages verbatim.
#[derive(Clone, Default)]
struct LogCapture(Arc<Mutex<String>>);

impl Subscriber for LogCapture {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut log = self.0.lock();
        event.record(&mut |_: &Field, value: &dyn Debug| log.push_str(&format!("{value:?}\n")));
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[test]
fn a_manager_that_is_back_tells_a_clock_set_forward_from_a_machine_that_was_off() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, tracker) = open(dir.path());
    accept(&store, &tracker, &sign(&key(3), &claims(7))).expect("accepted");
    drop((store, tracker));
    let (_, _, off_ms) = NOW.get();
    let on_ms = off_ms + 30 * DAY;
    NOW.set((2, 10_000, on_ms));
    let (_store, tracker) = open(dir.path());
    assert!(tracker.has_expired());
    let log_for = |group_ms: Millis| {
        let log = LogCapture::default();
        tracing::subscriber::with_default(log.clone(), || tracker.check_clock(group_ms));
        log.0.lock().clone()
    };
    let wrong = log_for(off_ms);
    let ahead = "the lease had not run out: this machine's clock was 30 d 0 h ahead";
    assert!(wrong.contains(ahead), "{wrong}");
    let right = log_for(on_ms);
    assert!(right.contains("its clock was right"), "{right}");
}
