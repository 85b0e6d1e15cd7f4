//! Enrolment of nodes and managers.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use krakend_domain::{
    ClusterState, Command, CommandError, CommandOutput, Digest, FleetName, NodeId, NodeState,
    TokenId,
};
use krakend_proto::{node as wire, uuid_from};
use krakend_raft::ProposeError;
use sha2::Digest as _;
use tonic::Status;
use uuid::Uuid;

use super::{
    LOOKUP_TIMEOUT, NodeServiceContext,
    certificates::{issue, lease_keys},
    find_in_state, join_secret,
};
use crate::{
    clock,
    trust::{self, GroupCa, InvalidTokenReason},
};

/// The enrolment timeout. It is shorter than the enrolling client's own request timeout.
const ENROLL_TIMEOUT: Duration = Duration::from_secs(8);
/// Length of the nonce by which an enrolling client is recognised when it retries.
const NONCE_BYTES: usize = 32;

/// Exchanges a join token, or the proof of a join secret, for an identity. The token's use is committed before anything is
/// signed, and counts only once if the node retries after a lost response.
pub async fn enroll(
    context: &NodeServiceContext,
    peer: Option<IpAddr>,
    request: wire::EnrollRequest,
) -> Result<wire::EnrollResponse, Status> {
    if request.token_secret.len() > 64 || request.csr_pem.len() > 16 * 1024 {
        return Err(Status::invalid_argument(
            "the enrolment request is too large",
        ));
    }
    let (node_id, fleet) = if request.join_secret_proof.is_empty() {
        redeem_token(context, peer, &request).await?
    } else {
        let fleet = join_secret::proven_fleet(context, &request)?;
        // One fleet's join secret must not let a caller claim the id of another fleet's node, and so read that fleet's documents.
        let is_in_fleet = |id: &Uuid| {
            context
                .group
                .inspect(|state| state.node(NodeId(*id)).is_some_and(|it| it.fleet == fleet))
        };
        let requested = Uuid::from_slice(&request.wanted_node_id)
            .ok()
            .filter(is_in_fleet);
        (
            choose_id(context, requested.as_ref().map_or(&[], |it| it.as_bytes())).await?,
            fleet,
        )
    };
    let certificate_pem = issue(context, node_id, &fleet, &request.csr_pem)?;
    tracing::info!(
        "certified {} for fleet {fleet}",
        node_id.to_prefixed_string()
    );
    Ok(wire::EnrollResponse {
        node_id: node_id.0.as_bytes().to_vec().into(),
        certificate_pem,
        ca_pem: context.trust.ring().roots_pem(),
        fleet: fleet.to_string(),
        gossip_keys: Some(gossip_keys(context)),
        lease_verifying_key: lease_keys(context).swap_remove(0),
        lease_verifying_keys: lease_keys(context),
        managers: manager_addresses(context),
    })
}

async fn redeem_token(
    context: &NodeServiceContext,
    peer: Option<IpAddr>,
    request: &wire::EnrollRequest,
) -> Result<(NodeId, FleetName), Status> {
    let invalid =
        |error: krakend_proto::FieldLengthError| Status::invalid_argument(error.to_string());
    let token_id = uuid_from("token_id", &request.token_id).map_err(invalid)?;
    let secret_sha256 = Digest(sha2::Sha256::digest(&request.token_secret).into());
    require_usable_token(context, peer, (token_id, secret_sha256)).await?;
    let node_id = choose_id(context, &request.wanted_node_id).await?;
    let bad_request =
        |error: rcgen::Error| Status::invalid_argument(format!("the certificate request: {error}"));
    // Validate the CSR first, so that an invalid one does not consume a use of the token.
    GroupCa::validate_csr(&request.csr_pem).map_err(bad_request)?;
    let command = Command::EnrollNode {
        token_id,
        secret_sha256,
        node_id,
    };
    match commit_enrollment(context, token_id, secret_sha256, &request.nonce, command).await? {
        CommandOutput::Enrolled { fleet } => Ok((node_id, fleet)),
        other => Err(Status::internal(format!("unexpected answer {other:?}"))),
    }
}

/// Exchanges a manager's join token for the group secret. The token's use is committed first, and counts only once if the new
/// manager retries after a lost response.
pub async fn enroll_manager(
    context: &NodeServiceContext,
    peer: Option<IpAddr>,
    request: wire::EnrollManagerRequest,
) -> Result<wire::EnrollManagerResponse, Status> {
    let token_id = uuid_from("token_id", &request.token_id)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    if request.token_secret.len() > 64 {
        return Err(Status::invalid_argument(
            "the enrolment request is too large",
        ));
    }
    let secret_sha256 = Digest(sha2::Sha256::digest(&request.token_secret).into());
    require_usable_token(context, peer, (token_id, secret_sha256)).await?;
    let command = Command::EnrollManager {
        token_id,
        secret_sha256,
    };
    commit_enrollment(context, token_id, secret_sha256, &request.nonce, command).await?;
    tracing::info!("gave the group secret to a new manager, by join token {token_id}");
    let members = context.group.status().members;
    let ring = context.trust.ring();
    Ok(wire::EnrollManagerResponse {
        group_secret: ring.in_use().secret.reveal().to_vec().into(),
        group_secrets: ring
            .secrets()
            .iter()
            .map(|it| it.reveal().to_vec().into())
            .collect(),
        peers: members
            .into_iter()
            .map(|member| member.node.raft_address)
            .collect(),
    })
}

async fn require_usable_token(
    context: &NodeServiceContext,
    peer: Option<IpAddr>,
    token: (TokenId, Digest),
) -> Result<(), Status> {
    require_known_token(context, peer, token).await?;
    let is_suspended = context.group.inspect(|state| {
        let stored = state.join_token(token.0);
        stored.is_some_and(|stored| state.is_join_token_suspended(stored))
    });
    if is_suspended {
        // The caller retries after this status, and joins once the review is confirmed.
        let advice = crate::restore_review::SUSPENSION_ADVICE;
        return Err(Status::unavailable(format!(
            "this join token may have come with a backup, so {advice}"
        )));
    }
    Ok(())
}

/// Rejects a join token that the group does not know. A token missing from the local state may have just been created, so it is
/// looked up with a linearizable read, unless the address has presented too many wrong tokens.
async fn require_known_token(
    context: &NodeServiceContext,
    peer: Option<IpAddr>,
    token: (TokenId, Digest),
) -> Result<(), Status> {
    let (id, secret_sha256) = token;
    let lookup = |state: &ClusterState| {
        let stored = state.join_token(id);
        stored
            .filter(|it| it.secret_sha256 == secret_sha256)
            .map(drop)
    };
    if context.group.inspect(lookup).is_some() {
        return Ok(());
    }
    let limiter = &context.join_limiter;
    let allowed = limiter.check_guess(peer, None, Instant::now());
    allowed.map_err(|limit| Status::unavailable(limit.detail))?;
    let found = find_in_state(context, ENROLL_TIMEOUT, lookup).await;
    if !matches!(found, Ok(None)) {
        let id = matches!(found, Ok(Some(()))).then_some(id);
        limiter.refund_guess(peer, id, Instant::now());
    }
    if found?.is_some() {
        return Ok(());
    }
    let state = context.group.stale().state;
    let reason =
        InvalidTokenReason::for_join_token(&state, &context.trust.ring(), id, &secret_sha256);
    Err(Status::permission_denied(match reason {
        InvalidTokenReason::Unknown => CommandError::JoinTokenUnknown.to_string(),
        reason => format!(
            "{reason}: create another with `krakend-cluster-manager token create-join`, or for a manager with `managers add`"
        ),
    }))
}

/// Proposes the enrolment and returns its result. A retry gets the result of the first attempt.
async fn commit_enrollment(
    context: &NodeServiceContext,
    token_id: TokenId,
    secret_sha256: Digest,
    nonce: &[u8],
    enroll: Command,
) -> Result<CommandOutput, Status> {
    let deadline = Instant::now() + ENROLL_TIMEOUT;
    let command = match nonce.len() {
        // Clients of an earlier release send no nonce.
        0 => enroll,
        NONCE_BYTES => {
            make_idempotent(context, token_id, secret_sha256, nonce, deadline, enroll).await?
        }
        _ => return Err(Status::invalid_argument("a nonce has 32 bytes")),
    };
    let denied = |rejected: CommandError| Status::permission_denied(rejected.to_string());
    match context.group.propose(command, deadline).await {
        Ok(proposed) => match proposed.applied {
            CommandOutput::Replayed { result, .. } => result.map_err(denied),
            applied => Ok(applied),
        },
        Err(ProposeError::Rejected { rejected, .. }) => Err(denied(rejected)),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

/// Wraps the command so that a retry by the same client does not consume another use of the token. Only a token that is valid, or
/// was valid for this client, stores an idempotency key. Otherwise an unauthenticated caller could evict the keys of others.
async fn make_idempotent(
    context: &NodeServiceContext,
    token_id: TokenId,
    secret_sha256: Digest,
    nonce: &[u8],
    deadline: Instant,
    enroll: Command,
) -> Result<Command, Status> {
    let key = idempotency_key(token_id, nonce);
    let view = context.group.linearizable(deadline).await;
    let state = view
        .map_err(|error| Status::unavailable(error.to_string()))?
        .state;
    let now_ms = clock::group_time_ms(&state);
    // A revoked token is no longer in the state, so it fails even for clients that it has already enrolled.
    let is_valid = state.join_token(token_id).is_some_and(|token| {
        let is_usable = token.is_usable(now_ms) || state.idempotency_record(&key).is_some();
        token.secret_sha256 == secret_sha256 && is_usable
    });
    Ok(if is_valid {
        Command::Idempotent {
            key,
            request: secret_sha256,
            command: Box::new(enroll),
        }
    } else {
        enroll
    })
}

/// The key cannot collide with those of API callers, which begin with an id. The nonce is hashed, because backups expose the
/// keys.
fn idempotency_key(token_id: TokenId, nonce: &[u8]) -> String {
    let sha256 = Digest(sha2::Sha256::digest(nonce).into());
    format!("enroll:{token_id}:{sha256}")
}

/// Chooses the node's id. Its previous id is reused only if no running node has it.
async fn choose_id(context: &NodeServiceContext, requested: &[u8]) -> Result<NodeId, Status> {
    let requested = Uuid::from_slice(requested).ok().map(NodeId);
    let Some(requested) =
        requested.filter(|id| !context.group.inspect(|state| state.is_revoked(*id)))
    else {
        return Ok(NodeId(Uuid::new_v4()));
    };
    match find_in_state(context, LOOKUP_TIMEOUT, |state| {
        state.node(requested).map(|node| node.state)
    })
    .await?
    {
        Some(NodeState::Down | NodeState::Removed) => Ok(requested),
        // A new id would take a second seat.
        Some(_) => Err(Status::unavailable(format!(
            "{} counts as running until its grace period is over: try again then",
            requested.to_prefixed_string()
        ))),
        None => Ok(NodeId(Uuid::new_v4())),
    }
}

/// The gossip keys, the one in use first.
pub fn gossip_keys(context: &NodeServiceContext) -> wire::KeyRing {
    let state = context.group.stale().state;
    let keys = trust::gossip_keys(&context.trust.ring(), &state);
    let encrypting = keys.iter().enumerate().filter(|(_, key)| key.encrypts);
    wire::KeyRing {
        encrypting: encrypting.fold(0, |bits, (index, _)| bits | 1 << index),
        keys: keys.iter().map(|key| key.bytes.to_vec().into()).collect(),
        revision: state.keyring().revision,
    }
}

/// Returns, for each manager, the address at which nodes connect to it.
pub fn manager_addresses(context: &NodeServiceContext) -> Vec<String> {
    let members = context.group.status().members;
    members
        .into_iter()
        .map(|member| member.node.node_address)
        .collect()
}

#[cfg(test)]
mod tests {
    use krakend_domain::{JoinRole, JoinTokenRecord};
    use tonic::Code;

    use super::*;
    use crate::{http::tests::TestManager, propose::propose};

    fn single_use_token(id: Uuid, secret: &[u8], role: JoinRole) -> Command {
        Command::CreateJoinToken(JoinTokenRecord {
            id,
            fleet: FleetName::default_fleet(),
            secret_sha256: Digest(sha2::Sha256::digest(secret).into()),
            created_by: "admin".into(),
            expires_ms: clock::now_ms() + 3_600_000,
            max_uses: 1,
            uses: 0,
            role,
        })
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_whose_answer_was_lost_enrols_by_the_same_token_and_no_other_does() {
        let manager = TestManager::start().await;
        let context = &manager.api.nodes;
        let (id, secret) = (Uuid::from_u128(8), &b"the token's"[..]);
        let create = single_use_token(id, secret, JoinRole::Node);
        propose(&context.group, create).await.expect("a token");
        let key = rcgen::KeyPair::generate().expect("a key");
        let request = rcgen::CertificateParams::default().serialize_request(&key);
        let csr_pem = request.and_then(|it| it.pem()).expect("a request");
        let try_enroll = |nonce: u8| {
            let request = wire::EnrollRequest {
                token_id: id.as_bytes().to_vec().into(),
                token_secret: secret.to_vec().into(),
                csr_pem: csr_pem.clone(),
                nonce: vec![nonce; NONCE_BYTES].into(),
                ..wire::EnrollRequest::default()
            };
            enroll(context, None, request)
        };
        let first = try_enroll(1).await.expect("enrolled");
        assert_eq!(
            try_enroll(1).await.expect("enrolled again").fleet,
            first.fleet
        );
        let error = try_enroll(2).await.expect_err("used up");
        assert_eq!(error.code(), Code::PermissionDenied, "{error}");
        manager.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_new_manager_whose_answer_was_lost_is_let_in_by_the_same_token_and_no_other_is() {
        let manager = TestManager::start().await;
        let context = &manager.api.nodes;
        let (id, secret) = (Uuid::from_u128(7), &b"the token's"[..]);
        let create = single_use_token(id, secret, JoinRole::Manager);
        propose(&context.group, create).await.expect("a token");
        let try_enroll = |secret: &[u8], nonce: &[u8]| {
            let request = wire::EnrollManagerRequest {
                token_id: id.as_bytes().to_vec().into(),
                token_secret: secret.to_vec().into(),
                nonce: nonce.to_vec().into(),
            };
            enroll_manager(context, None, request)
        };
        let (one, other) = ([1; NONCE_BYTES], [2; NONCE_BYTES]);
        let first = try_enroll(secret, &one).await.expect("let in");
        assert!(!first.group_secret.is_empty());
        assert_eq!(try_enroll(secret, &one).await.expect("let in again"), first);

        for (secret, nonce) in [(secret, &other[..]), (secret, &[]), (b"guessed", &one)] {
            let error = try_enroll(secret, nonce).await.expect_err("used up");
            assert_eq!(error.code(), Code::PermissionDenied, "{error}");
        }
        let has_key = |nonce: &[u8]| {
            let key = idempotency_key(id, nonce);
            context
                .group
                .inspect(|state| state.idempotency_record(&key).is_some())
        };
        assert!(
            has_key(&one) && !has_key(&other),
            "who is refused leaves no key"
        );

        let by = "admin".into();
        let revoke = Command::RevokeToken { id, by };
        propose(&context.group, revoke).await.expect("revoked");
        assert!(try_enroll(secret, &one).await.is_err(), "revoked");
        manager.stop().await;
    }
}
