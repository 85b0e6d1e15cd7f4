//! Tests that a group switches to a secret only once every voter holds it, whichever manager leads.

use crate::support::*;
use krakend_domain::{Command, SecretId};
use krakend_raft::{GroupHandle, ProposeError};

const OLD_SECRET: SecretId = SecretId([1; 8]);
const NEW_SECRET: SecretId = SecretId([2; 8]);

fn use_secret(id: SecretId) -> Command {
    Command::UseSecret {
        id,
        by: "test".into(),
    }
}

/// Proposes switching to a secret. This can succeed only after every voter has responded to the leader.
async fn propose_secret(handle: &GroupHandle, id: SecretId) -> Result<(), ProposeError> {
    handle
        .propose(use_secret(id), test_deadline())
        .await
        .map(drop)
}

fn is_not_held_by(result: &Result<(), ProposeError>, name: &str) -> bool {
    matches!(result, Err(ProposeError::SecretNotHeld { manager, .. }) if manager.contains(name))
}

async fn retry_until_used(handle: &GroupHandle, id: SecretId) {
    while let Err(error) = propose_secret(handle, id).await {
        assert!(
            matches!(error, ProposeError::SecretNotHeld { .. }),
            "{error}"
        );
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secret_is_used_when_every_voter_holds_it_and_not_before() {
    let mut first = TestManager::new().await;
    let leader = first.start().await;
    leader.form(&[], 1).await.unwrap();
    propose(&leader, bootstrap(leader.group_id().unwrap())).await;
    let raise = Command::RaiseFeatureLevel {
        level: krakend_domain::FEATURE_LEVEL,
        by: "test".into(),
    };
    propose(&leader, raise).await;
    leader.set_secrets(&[OLD_SECRET], OLD_SECRET);
    tokio::time::timeout(TEST_TIMEOUT, retry_until_used(&leader, OLD_SECRET))
        .await
        .expect("it holds that one");

    let mut second = TestManager::new().await;
    let follower = second.start().await;
    follower.set_secrets(&[OLD_SECRET], OLD_SECRET);
    let peers = [first.address.clone()];
    follower.form(&peers, 1).await.unwrap();
    leader
        .promote(follower.identity().manager_id, test_deadline())
        .await
        .unwrap();
    leader.set_secrets(&[NEW_SECRET, OLD_SECRET], OLD_SECRET);
    let name = format!("manager-{}", second.address);
    let result = propose_secret(&leader, NEW_SECRET).await;
    assert!(is_not_held_by(&result, &name), "{result:?}");
    // The result is the same through the follower, which forwards the proposal.
    let result = propose_secret(&follower, NEW_SECRET).await;
    assert!(is_not_held_by(&result, &name), "{result:?}");
    assert_eq!(leader.stale().state.secret().in_use, Some(OLD_SECRET));

    follower.set_secrets(&[NEW_SECRET, OLD_SECRET], OLD_SECRET);
    tokio::time::timeout(TEST_TIMEOUT, retry_until_used(&leader, NEW_SECRET))
        .await
        .expect("both hold it");
    let view = follower.linearizable(test_deadline()).await.unwrap();
    assert_eq!(view.state.secret().in_use, Some(NEW_SECRET));
    second.crash().await;
    first.crash().await;
}
