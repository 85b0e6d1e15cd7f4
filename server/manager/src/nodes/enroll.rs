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
    FIND_WITHIN, NodePort,
    certified::{issue, lease_keys},
    find, join_secret,
};
use crate::{
    clock,
    trust::{self, Authority, Ended},
};

/// Less than a newcomer waits for its answer.
const LET_IN_WITHIN: Duration = Duration::from_secs(8);
/// Of what a newcomer sends to be known again.
const NONCE_BYTES: usize = 32;

/// Exchanges a join token, or the proof of a join secret, for an identity. The use of a token is committed before anything is
/// signed, and counts once for a node that asks again because the answer was lost.
pub async fn enroll(
    port: &NodePort,
    peer: Option<IpAddr>,
    request: wire::EnrollRequest,
) -> Result<wire::EnrollResponse, Status> {
    if request.token_secret.len() > 64 || request.csr_pem.len() > 16 * 1024 {
        return Err(Status::invalid_argument(
            "the enrolment request is too large",
        ));
    }
    let (node_id, fleet) = if request.join_secret_proof.is_empty() {
        spend_token(port, peer, &request).await?
    } else {
        let fleet = join_secret::proven_fleet(port, &request)?;
        // The secret of one fleet must not give the id, and with it the documents, of another fleet's node.
        let of_fleet = |id: &Uuid| {
            port.group
                .inspect(|state| state.node(NodeId(*id)).is_some_and(|it| it.fleet == fleet))
        };
        let wanted = Uuid::from_slice(&request.wanted_node_id)
            .ok()
            .filter(of_fleet);
        (
            choose_id(port, wanted.as_ref().map_or(&[], |it| it.as_bytes())).await?,
            fleet,
        )
    };
    let certificate_pem = issue(port, node_id, &fleet, &request.csr_pem)?;
    tracing::info!(
        "certified {} for fleet {fleet}",
        node_id.to_prefixed_string()
    );
    Ok(wire::EnrollResponse {
        node_id: node_id.0.as_bytes().to_vec().into(),
        certificate_pem,
        ca_pem: port.trust.ring().roots_pem(),
        fleet: fleet.to_string(),
        gossip_keys: Some(gossip_keys(port)),
        lease_verifying_key: lease_keys(port).swap_remove(0),
        lease_verifying_keys: lease_keys(port),
        managers: managers(port),
    })
}

async fn spend_token(
    port: &NodePort,
    peer: Option<IpAddr>,
    request: &wire::EnrollRequest,
) -> Result<(NodeId, FleetName), Status> {
    let invalid =
        |error: krakend_proto::FieldLengthError| Status::invalid_argument(error.to_string());
    let token_id = uuid_from("token_id", &request.token_id).map_err(invalid)?;
    let secret_sha256 = Digest(sha2::Sha256::digest(&request.token_secret).into());
    known(port, peer, (token_id, secret_sha256)).await?;
    let node_id = choose_id(port, &request.wanted_node_id).await?;
    let bad_request =
        |error: rcgen::Error| Status::invalid_argument(format!("the certificate request: {error}"));
    // A bad request costs no use of the token.
    Authority::check_request(&request.csr_pem).map_err(bad_request)?;
    let command = Command::EnrollNode {
        token_id,
        secret_sha256,
        node_id,
    };
    match let_in(port, (token_id, secret_sha256), &request.nonce, command).await? {
        CommandOutput::Enrolled { fleet } => Ok((node_id, fleet)),
        other => Err(Status::internal(format!("unexpected answer {other:?}"))),
    }
}

/// Exchanges a manager's join token for the group secret. The use is committed first, and counts once for a newcomer that
/// asks again because the answer was lost.
pub async fn enroll_manager(
    port: &NodePort,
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
    known(port, peer, (token_id, secret_sha256)).await?;
    let command = Command::EnrollManager {
        token_id,
        secret_sha256,
    };
    let_in(port, (token_id, secret_sha256), &request.nonce, command).await?;
    tracing::info!("gave the group secret to a new manager, by join token {token_id}");
    let members = port.group.status().members;
    let ring = port.trust.ring();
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

/// Refuses a join token that the group does not know. This manager asks it about one that it does not know itself, which may have
/// been made a moment ago; but not for an address that has shown many wrong ones.
async fn known(
    port: &NodePort,
    peer: Option<IpAddr>,
    token: (TokenId, Digest),
) -> Result<(), Status> {
    let (id, secret_sha256) = token;
    let look = |state: &ClusterState| {
        let kept = state.join_token(id);
        kept.filter(|it| it.secret_sha256 == secret_sha256)
            .map(drop)
    };
    if port.group.inspect(look).is_some() {
        return Ok(());
    }
    let limits = &port.joining;
    let allowed = limits.look(peer, None, Instant::now());
    allowed.map_err(|limit| Status::unavailable(limit.detail))?;
    let found = find(port, LET_IN_WITHIN, look).await;
    if !matches!(found, Ok(None)) {
        let id = matches!(found, Ok(Some(()))).then_some(id);
        limits.take_back(peer, id, Instant::now());
    }
    if found?.is_some() {
        return Ok(());
    }
    let state = port.group.stale().state;
    let ended = Ended::of_join_token(&state, &port.trust.ring(), (id, &secret_sha256));
    Err(Status::permission_denied(match ended {
        Ended::Unknown => CommandError::JoinTokenUnknown.to_string(),
        ended => format!(
            "{ended}: create another with `krakend-cluster-manager token create-join`, or for a manager with `managers add`"
        ),
    }))
}

/// What the group says to a newcomer, also where it has said so before.
async fn let_in(
    port: &NodePort,
    token: (TokenId, Digest),
    nonce: &[u8],
    enroll: Command,
) -> Result<CommandOutput, Status> {
    let until = Instant::now() + LET_IN_WITHIN;
    let command = match nonce.len() {
        // Of an earlier version.
        0 => enroll,
        NONCE_BYTES => once(port, token, (nonce, until), enroll).await?,
        _ => return Err(Status::invalid_argument("a nonce has 32 bytes")),
    };
    let denied = |rejected: CommandError| Status::permission_denied(rejected.to_string());
    match port.group.propose(command, until).await {
        Ok(proposed) => match proposed.applied {
            CommandOutput::Replayed { result, .. } => result.map_err(denied),
            applied => Ok(applied),
        },
        Err(ProposeError::Rejected { rejected, .. }) => Err(denied(rejected)),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

/// Takes a use off the token unless the same newcomer has done so. Only a token that is good, or was good for this newcomer, leaves a
/// key in the state: else anybody could push out those of others.
async fn once(
    port: &NodePort,
    (token_id, secret_sha256): (TokenId, Digest),
    (nonce, until): (&[u8], Instant),
    enroll: Command,
) -> Result<Command, Status> {
    let key = key(token_id, nonce);
    let view = port.group.linearizable(until).await;
    let state = view
        .map_err(|error| Status::unavailable(error.to_string()))?
        .state;
    let now_ms = clock::decide_ms(&state);
    // One that was revoked is not there any more, whomever it let in.
    let known = state.join_token(token_id).is_some_and(|token| {
        let is_good = token.is_usable(now_ms) || state.idempotency_record(&key).is_some();
        token.secret_sha256 == secret_sha256 && is_good
    });
    Ok(match known {
        false => enroll,
        true => Command::Idempotent {
            key,
            request: secret_sha256,
            command: Box::new(enroll),
        },
    })
}

/// Of no caller of the API: theirs begin with an id. With the nonce's SHA-256, because backups show keys.
fn key(token_id: TokenId, nonce: &[u8]) -> String {
    let sha256 = Digest(sha2::Sha256::digest(nonce).into());
    format!("enroll:{token_id}:{sha256}")
}

/// An id that the node had before is given back only while nobody runs under it.
async fn choose_id(port: &NodePort, wanted: &[u8]) -> Result<NodeId, Status> {
    let wanted = Uuid::from_slice(wanted).ok().map(NodeId);
    let Some(wanted) = wanted.filter(|id| !port.group.inspect(|state| state.is_revoked(*id)))
    else {
        return Ok(NodeId(Uuid::new_v4()));
    };
    match find(port, FIND_WITHIN, |state| {
        state.node(wanted).map(|node| node.state)
    })
    .await?
    {
        Some(NodeState::Down | NodeState::Removed) => Ok(wanted),
        // A new id would take a second seat.
        Some(_) => Err(Status::unavailable(format!(
            "{} counts as running until its grace period is over: try again then",
            wanted.to_prefixed_string()
        ))),
        None => Ok(NodeId(Uuid::new_v4())),
    }
}

/// The gossip keys, the one in use first.
pub fn gossip_keys(port: &NodePort) -> wire::KeyRing {
    let state = port.group.stale().state;
    let keys = trust::gossip_keys(&port.trust.ring(), state.keyring());
    let encrypting = keys.iter().enumerate().filter(|(_, key)| key.encrypts);
    wire::KeyRing {
        encrypting: encrypting.fold(0, |bits, (at, _)| bits | 1 << at),
        keys: keys.iter().map(|key| key.bytes.to_vec().into()).collect(),
        revision: state.keyring().revision,
    }
}

/// Every manager's node address.
pub fn managers(port: &NodePort) -> Vec<String> {
    let members = port.group.status().members;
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
    use crate::{http::tests::Manager, propose::propose};

    fn token_for_one(id: Uuid, secret: &[u8], role: JoinRole) -> Command {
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
        let manager = Manager::start().await;
        let port = &manager.api.nodes;
        let (id, secret) = (Uuid::from_u128(8), &b"the token's"[..]);
        let create = token_for_one(id, secret, JoinRole::Node);
        propose(&port.group, create).await.expect("a token");
        let key = rcgen::KeyPair::generate().expect("a key");
        let request = rcgen::CertificateParams::default().serialize_request(&key);
        let csr_pem = request.and_then(|it| it.pem()).expect("a request");
        let ask = |nonce: u8| {
            let request = wire::EnrollRequest {
                token_id: id.as_bytes().to_vec().into(),
                token_secret: secret.to_vec().into(),
                csr_pem: csr_pem.clone(),
                nonce: vec![nonce; NONCE_BYTES].into(),
                ..wire::EnrollRequest::default()
            };
            enroll(port, None, request)
        };
        let first = ask(1).await.expect("enrolled");
        assert_eq!(ask(1).await.expect("enrolled again").fleet, first.fleet);
        let refused = ask(2).await.expect_err("used up");
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
        manager.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_new_manager_whose_answer_was_lost_is_let_in_by_the_same_token_and_no_other_is() {
        let manager = Manager::start().await;
        let port = &manager.api.nodes;
        let (id, secret) = (Uuid::from_u128(7), &b"the token's"[..]);
        let create = token_for_one(id, secret, JoinRole::Manager);
        propose(&port.group, create).await.expect("a token");
        let ask = |secret: &[u8], nonce: &[u8]| {
            let request = wire::EnrollManagerRequest {
                token_id: id.as_bytes().to_vec().into(),
                token_secret: secret.to_vec().into(),
                nonce: nonce.to_vec().into(),
            };
            enroll_manager(port, None, request)
        };
        let (one, other) = ([1; NONCE_BYTES], [2; NONCE_BYTES]);
        let first = ask(secret, &one).await.expect("let in");
        assert!(!first.group_secret.is_empty());
        assert_eq!(ask(secret, &one).await.expect("let in again"), first);

        for (secret, nonce) in [(secret, &other[..]), (secret, &[]), (b"guessed", &one)] {
            let refused = ask(secret, nonce).await.expect_err("used up");
            assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
        }
        let left = |nonce: &[u8]| {
            let key = key(id, nonce);
            port.group
                .inspect(|state| state.idempotency_record(&key).is_some())
        };
        assert!(left(&one) && !left(&other), "who is refused leaves no key");

        let by = "admin".into();
        let revoke = Command::RevokeToken { id, by };
        propose(&port.group, revoke).await.expect("revoked");
        assert!(ask(secret, &one).await.is_err(), "revoked");
        manager.stop().await;
    }
}
