//! Tests that the leader itself checks the manager and the token behind a proposal.

use std::time::{Duration, Instant};

use crate::support::*;
use krakend_domain::{
    AuditActor, AuditChannel, Command, CommandOutput, Digest, FEATURE_LEVEL, TokenRecord, TokenRole,
};
use krakend_raft::{ProposeError, SnapshotSettings};
use uuid::Uuid;

const TOKEN: Uuid = Uuid::from_u128(5);

async fn group_with_token() -> Vec<TestManager> {
    let managers = start_group(3, SnapshotSettings::default()).await;
    let leader = managers[wait_for_leader(&managers).await].handle();
    propose(&leader, bootstrap(leader.group_id().unwrap())).await;
    wait_until("all have responded", || {
        leader.supported_levels().len() == 3
    })
    .await;
    propose(&leader, raise_level(FEATURE_LEVEL)).await;
    let token = TokenRecord {
        id: TOKEN,
        name: "leaver".into(),
        role: TokenRole::Admin,
        sha256: Digest([5; 32]),
        created_by: "test".into(),
        expires_ms: None,
    };
    propose(&leader, Command::CreateToken(token)).await;
    managers
}

fn with_token(key: &str, command: Command) -> Command {
    let actor = AuditActor {
        token_id: Some(TOKEN),
        name: "leaver".into(),
        role: Some(TokenRole::Admin),
        address: None,
        via: AuditChannel::Api,
        request: String::new(),
        action: None,
    };
    Command::Idempotent {
        key: key.into(),
        request: Digest::default(),
        command: Box::new(Command::Audited {
            actor,
            command: Box::new(command),
        }),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_token_writes_through_no_manager_and_its_retry_gets_the_first_result() {
    let mut managers = group_with_token().await;
    let leader = wait_for_leader(&managers).await;
    let revoke_itself = || {
        let by = "leaver".into();
        with_token("revoke", Command::RevokeToken { id: TOKEN, by })
    };
    propose(&managers[leader].handle(), revoke_itself()).await;
    // The successor may not have applied the revocation when the next proposal arrives.
    managers[leader].crash().await;
    managers.remove(leader);
    for handle in managers.iter().map(TestManager::handle) {
        let command = with_token("write", write(1));
        let result = handle.propose(command, test_deadline()).await;
        assert!(result.is_err(), "{result:?}");
        let command = with_token("write", write(1));
        let result = handle.propose(command, test_deadline()).await;
        let is_refused = matches!(result, Err(ProposeError::CallerRevoked));
        assert!(is_refused, "{result:?}");
        let retried = propose(&handle, revoke_itself()).await;
        assert!(matches!(retried.applied, CommandOutput::Replayed { .. }));
        assert_eq!(register_value(&handle.stale().state), None);
    }
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_manager_neither_writes_nor_reads_and_learns_of_its_removal() {
    let managers = group_with_token().await;
    let leader_number = wait_for_leader(&managers).await;
    let leader = managers[leader_number].handle();
    let [removed, remaining] = [1, 2].map(|offset| managers[(leader_number + offset) % 3].handle());
    let removed_id = removed.identity().manager_id;
    leader.remove(removed_id, test_deadline()).await.unwrap();

    let soon = || Instant::now() + Duration::from_millis(300);
    assert!(removed.propose(write(1), soon()).await.is_err());
    assert!(removed.linearizable(soon()).await.is_err());
    let remaining_id = remaining.identity().manager_id;
    assert!(removed.remove(remaining_id, soon()).await.is_err());
    let view = leader.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), None);
    assert_eq!(leader.status().members.len(), 2);

    let addresses = [managers[leader_number].address.clone()];
    for handle in [&removed, &remaining] {
        handle.announce(&addresses).await;
    }
    assert!(removed.is_removed() && !remaining.is_removed());
    stop_all(managers).await;
}
