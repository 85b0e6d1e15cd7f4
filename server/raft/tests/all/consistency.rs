//! Tests the consistency of reads and writes through any manager, across leader changes.

use std::time::{Duration, Instant};

use crate::support::*;
use krakend_domain::{Command, CommandOutput, Digest};
use krakend_raft::{GroupHandle, ProposeError, SnapshotSettings};
use uuid::Uuid;

fn idempotent_write(key: &str, n: u64) -> Command {
    Command::Idempotent {
        key: key.into(),
        request: Digest([n as u8; 32]),
        command: Box::new(write(n)),
    }
}

async fn bootstrapped_group() -> Vec<TestManager> {
    let managers = start_group(3, SnapshotSettings::default()).await;
    let group_id = managers[0].handle().group_id().unwrap();
    propose(&managers[0].handle(), bootstrap(group_id)).await;
    managers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_waits_for_a_leader_instead_of_failing() {
    let mut managers = bootstrapped_group().await;
    let first = wait_for_leader(&managers).await;
    managers[first].crash().await;
    // The leader has crashed without a handover, so the group has no leader now.
    let other = managers[(first + 1) % 3].handle();
    let written = other
        .propose(idempotent_write("k", 1), test_deadline())
        .await
        .unwrap();
    assert_eq!(written.applied, CommandOutput::Done);
    let view = other.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(1));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keyed_write_through_dying_leaders_is_done_once() {
    let mut managers = bootstrapped_group().await;
    for round in 1..=3u64 {
        let leader = wait_for_leader(&managers).await;
        let other = managers[(leader + 1) % 3].handle();
        let key = format!("round-{round}");
        let command = idempotent_write(&key, round);
        let writing = {
            let (other, command) = (other.clone(), command.clone());
            tokio::spawn(async move { other.propose(command, test_deadline()).await })
        };
        managers[leader].crash().await;
        let first = writing.await.unwrap().unwrap();
        // Another write happens in between, and the retry must not undo it.
        propose(&other, write(100 + round)).await;
        let retry = other.propose(command, test_deadline()).await.unwrap();
        let index = match first.applied {
            CommandOutput::Replayed { index, .. } => index,
            _ => first.index,
        };
        match retry.applied {
            CommandOutput::Replayed {
                index: replayed_index,
                result,
            } => {
                assert_eq!(replayed_index, index);
                assert_eq!(*result, Ok(CommandOutput::Done));
            }
            other => panic!("done twice: {other:?}"),
        }
        let view = other.linearizable(test_deadline()).await.unwrap();
        assert_eq!(register_value(&view.state), Some(100 + round));
        managers[leader].start().await;
    }
    stop_all(managers).await;
}

async fn wait_until_stale(handle: &GroupHandle, threshold_ms: u64) {
    let aged = async {
        while handle.stale().staleness_ms <= threshold_ms {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let aged = tokio::time::timeout(TEST_TIMEOUT, aged).await;
    assert!(aged.is_ok(), "its state ages");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_is_as_old_as_the_last_living_leader_it_was_compared_with() {
    let mut managers = bootstrapped_group().await;
    let leader = wait_for_leader(&managers).await;
    let survivor = (leader + 1) % 3;
    let handle = managers[survivor].handle();
    let fresh = async {
        while handle.stale().staleness_ms >= 2_000 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let fresh = tokio::time::timeout(TEST_TIMEOUT, fresh).await;
    assert!(fresh.is_ok(), "a living leader keeps it fresh");
    managers[leader].crash().await;
    managers[(leader + 2) % 3].crash().await;
    wait_until_stale(&handle, 3_000).await;
    // A restart does not reset the staleness.
    managers[survivor].crash().await;
    let restarted = managers[survivor].start().await;
    let view = restarted.stale();
    assert!(view.leader.is_none());
    assert!(view.staleness_ms >= 3_000, "{}", view.staleness_ms);
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_its_quorum_ages_and_says_what_it_does_not_know() {
    let mut managers = bootstrapped_group().await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    managers[(leader + 1) % 3].crash().await;
    managers[(leader + 2) % 3].crash().await;
    let deadline = Instant::now() + Duration::from_secs(2);
    let error = handle
        .propose(idempotent_write("k", 1), deadline)
        .await
        .unwrap_err();
    // The entry may or may not have been appended. The leader may report that nothing was written only if that is certain.
    match error {
        ProposeError::Indeterminate { .. } => {}
        ProposeError::NoLeader => {
            let last = handle.status().last_log_index;
            assert_eq!(last, handle.status().committed, "it appended something");
        }
        other => panic!("{other}"),
    }
    wait_until_stale(&handle, 1_500).await;
    handle
        .linearizable(Instant::now() + Duration::from_millis(500))
        .await
        .unwrap_err();
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_confirm_leadership_by_votes_even_when_a_follower_is_down() {
    let mut managers = bootstrapped_group().await;
    let leader = wait_for_leader(&managers).await;
    let (handle, other) = (
        managers[leader].handle(),
        managers[(leader + 1) % 3].handle(),
    );
    // The first confirmation request may be lost while its connection is being established.
    handle.linearizable(test_deadline()).await.unwrap();
    let before = handle.confirmations();
    for n in 1..=10 {
        propose(&handle, write(n)).await;
        for reader in [&handle, &other] {
            let view = reader.linearizable(test_deadline()).await.unwrap();
            assert_eq!(register_value(&view.state), Some(n));
        }
    }
    managers[(leader + 2) % 3].crash().await;
    handle.linearizable(test_deadline()).await.unwrap();
    let after = handle.confirmations();
    assert!(after.by_votes >= before.by_votes + 21, "{after:?}");
    assert_eq!(after.by_heartbeats, before.by_heartbeats, "{after:?}");
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_written_through_a_follower_is_there_to_be_seen() {
    let managers = bootstrapped_group().await;
    let other = managers[(wait_for_leader(&managers).await + 1) % 3].handle();
    for n in 1..=50 {
        propose(&other, write(n)).await;
        assert_eq!(register_value(&other.stale().state), Some(n));
    }
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn past_its_deadline_a_write_without_a_leader_has_not_happened() {
    let mut managers = bootstrapped_group().await;
    let leader = wait_for_leader(&managers).await;
    let survivor = (leader + 1) % 3;
    managers[leader].crash().await;
    managers[(leader + 2) % 3].crash().await;
    managers[survivor].crash().await;
    // After the restart, the manager knows no leader to forward the write to.
    let handle = managers[survivor].start().await;
    let started = Instant::now();
    let error = handle
        .propose(
            idempotent_write("k", 1),
            started + Duration::from_millis(300),
        )
        .await
        .unwrap_err();
    assert!(matches!(error, ProposeError::NoLeader), "{error}");
    assert!(started.elapsed() >= Duration::from_millis(200), "it waited");
    assert_eq!(register_value(&handle.stale().state), None);
    assert_ne!(handle.identity().manager_id, Uuid::nil());
    stop_all(managers).await;
}

/// `propose_as_leader` fails once its term has ended, even if the same manager leads again. Otherwise a paused leader could commit
/// commands that it planned from stale state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proposal_for_an_earlier_term_is_rejected() {
    let managers = bootstrapped_group().await;
    let first = wait_for_leader(&managers).await;
    let (old, new) = (managers[first].handle(), managers[(first + 1) % 3].handle());
    let term = old.leadership().borrow().term;
    let result = old.propose_as_leader(term, write(1), test_deadline()).await;
    assert!(result.is_ok(), "{result:?}");
    for (from, to) in [(&old, &new), (&new, &old)] {
        let id = to.identity().manager_id;
        from.transfer_leadership(id, test_deadline()).await.unwrap();
        let mut leadership = old.leadership();
        let changed = leadership.wait_for(|now| now.leader == Some(id) && now.term > term);
        tokio::time::timeout(TEST_TIMEOUT, changed)
            .await
            .unwrap()
            .unwrap();
        let late = old.propose_as_leader(term, write(2), test_deadline()).await;
        assert!(matches!(late, Err(ProposeError::NoLeader)), "{late:?}");
    }
    let view = new.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(1));
    stop_all(managers).await;
}
