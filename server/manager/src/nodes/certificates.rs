//! Authenticates nodes by their client certificates, and issues and renews those certificates.

use std::{net::SocketAddr, sync::Arc};

use krakend_domain::{
    CertificateLifetime, ClusterState, Command, FleetName, NodeCertificateInfo, NodeId, SecretId,
};
use krakend_proto::{node as wire, tls::CertificateDer};
use krakend_raft::ProposeError;
use tonic::{Request, Status};

use super::{LOOKUP_TIMEOUT, NodeServiceContext, find_in_state};
use crate::{
    clock,
    propose::propose,
    trust::{CertifiedRole, GroupCa, not_after_ms, role_of},
};

/// The renewals caused by a secret rotation are spread out to one per this many milliseconds.
const RENEWAL_SPACING_MS: u64 = 20;
const MAX_SPREAD_MS: u64 = 300_000;
const DAY_MS: u64 = 86_400_000;

/// A client of the node service, before its certificate is verified.
pub struct NodeCaller {
    /// The certificate chain whose key the client holds.
    pub chain: Arc<Vec<CertificateDer<'static>>>,
    /// The connection's remote address, which may be that of a NAT router or a load balancer.
    pub peer: Option<SocketAddr>,
    /// The name of the follower that has the client's connection, if this manager does not.
    pub relayed_by: Option<String>,
}

impl NodeCaller {
    pub fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        let chain = request.peer_certs().ok_or_else(|| {
            Status::unauthenticated("no client certificate: enrol with a join token first")
        })?;
        Ok(Self {
            chain,
            peer: request.remote_addr(),
            relayed_by: None,
        })
    }
}

/// A node's identity, as proved by its client certificate.
#[derive(Clone)]
pub struct AuthenticatedNode {
    pub node_id: NodeId,
    /// The fleet that the node was enrolled in.
    pub fleet: FleetName,
    pub certificate: NodeCertificateInfo,
    expired: bool,
    pub peer: Option<SocketAddr>,
    pub relayed_by: Option<String>,
}

/// The reason why a client certificate is not accepted.
pub enum NodeAuthError {
    /// A rejection that is sent as a protocol message, with a code that the node acts on.
    Rejected(wire::Refused),
    Status(Status),
}

impl From<NodeAuthError> for Status {
    fn from(error: NodeAuthError) -> Self {
        match error {
            NodeAuthError::Rejected(rejection) => Self::permission_denied(rejection.message),
            NodeAuthError::Status(status) => status,
        }
    }
}

fn rejection(code: &str, message: String) -> NodeAuthError {
    NodeAuthError::Rejected(wire::Refused {
        code: code.into(),
        message,
    })
}

/// Authenticates the calling node by its certificate, which must not have expired.
pub fn authenticated_node(
    context: &NodeServiceContext,
    caller: &NodeCaller,
) -> Result<AuthenticatedNode, NodeAuthError> {
    let authenticated_node = authenticated_node_allow_expired(context, caller)?;
    if authenticated_node.expired {
        let end = clock::rfc3339(authenticated_node.certificate.not_after_ms);
        return Err(rejection(
            "certificate-expired",
            format!("this node's certificate expired at {end}: renewing it"),
        ));
    }
    Ok(authenticated_node)
}

/// Like `authenticated_node`, but also accepts an expired certificate that may still be renewed.
pub fn authenticated_node_allow_expired(
    context: &NodeServiceContext,
    caller: &NodeCaller,
) -> Result<AuthenticatedNode, NodeAuthError> {
    let identity = verify_chain(context, &caller.chain)?;
    Ok(AuthenticatedNode {
        peer: caller.peer,
        relayed_by: caller.relayed_by.clone(),
        ..identity
    })
}

fn verify_chain(
    context: &NodeServiceContext,
    chain: &[CertificateDer<'_>],
) -> Result<AuthenticatedNode, NodeAuthError> {
    let verified = context.trust.verify_node(chain).map_err(|reason| {
        rejection(
            "certificate-unknown",
            format!(
                "this node's certificate is not trusted by this group ({reason}): the group secret was rotated and the old one removed while the node was away, or it is another group's. Put a new join token (`krakend-cluster-manager token create-join`) into the node's join token file: it enrols again automatically and keeps its id"
            ),
        )
    })?;
    if let Some(not_after_ms) = verified.expired_at_ms {
        check_renewable(context, not_after_ms)?;
    }
    let leaf = chain.first().map(AsRef::as_ref).unwrap_or_default();
    match role_of(leaf) {
        // On this rejection code, a node that still has a valid join secret or token enrols again as a new node.
        Ok(CertifiedRole::Node(id, _)) if context.group.inspect(|state| state.is_revoked(NodeId(id))) => Err(rejection(
            "certificate-unknown",
            "an operator revoked this node: with a valid join secret or a new join token it enrols as a new one".into(),
        )),
        Ok(CertifiedRole::Node(id, fleet)) => Ok(AuthenticatedNode {
            node_id: NodeId(id),
            fleet,
            certificate: NodeCertificateInfo {
                secret: verified.secret,
                not_after_ms: not_after_ms(leaf),
            },
            expired: verified.expired_at_ms.is_some(),
            peer: None,
            relayed_by: None,
        }),
        Ok(CertifiedRole::Manager(_)) => Err(NodeAuthError::Status(Status::permission_denied(
            "a manager's certificate cannot open a node session",
        ))),
        Err(error) => Err(NodeAuthError::Status(Status::unauthenticated(error.to_string()))),
    }
}

fn check_renewable(context: &NodeServiceContext, not_after_ms: u64) -> Result<(), NodeAuthError> {
    let now_ms = clock::group_time_ms(&context.group.stale().state);
    if CertificateLifetime::may_renew(not_after_ms, now_ms) {
        return Ok(());
    }
    Err(rejection(
        "certificate-outlived",
        format!(
            "this node's certificate expired at {}, more than {} days ago: put a new join token (`krakend-cluster-manager token create-join`) into the node's join token file; it enrols again automatically and keeps its id",
            clock::rfc3339(not_after_ms),
            CertificateLifetime::GRACE_MS / DAY_MS
        ),
    ))
}

/// Issues a certificate for a node's key, signed by the CA of the group secret in use.
pub fn issue(
    context: &NodeServiceContext,
    node_id: NodeId,
    fleet: &FleetName,
    csr_pem: &str,
) -> Result<String, Status> {
    // Without the current secret this manager would sign with the old CA, and the certificate would need renewing at once.
    if let Some(id) = context.trust.missing_secret(&context.group) {
        return Err(Status::unavailable(crate::trust::missing_secret_message(
            id,
        )));
    }
    let end_ms =
        clock::group_time_ms(&context.group.stale().state) + context.trust.lifetime.lifetime_ms;
    let ring = context.trust.ring();
    let issued = ring
        .in_use()
        .ca
        .issue_node(node_id.0, fleet, csr_pem, end_ms);
    issued.map_err(|error| Status::invalid_argument(format!("the certificate request: {error}")))
}

/// Renews a node's certificate. An expired one is renewed only if the group still knows the node.
pub async fn renew(
    context: &NodeServiceContext,
    identity: &AuthenticatedNode,
    request: &wire::RenewRequest,
) -> Result<wire::RenewResponse, Status> {
    if request.csr_pem.len() > 16 * 1024 {
        return Err(Status::invalid_argument("the request is too long"));
    }
    GroupCa::validate_csr(&request.csr_pem)
        .map_err(|error| Status::invalid_argument(format!("the certificate request: {error}")))?;
    let node_id = identity.node_id;
    let fleet = |state: &ClusterState| state.node(node_id).map(|node| node.fleet.clone());
    let stored_fleet = if identity.expired {
        find_in_state(context, LOOKUP_TIMEOUT, fleet).await?
    } else {
        context.group.inspect(fleet)
    };
    if identity.expired && stored_fleet.is_none() {
        return Err(Status::permission_denied(
            "the certificate has expired and the group does not know this node any more: put a new join token into its join token file",
        ));
    }
    let fleet = stored_fleet.as_ref().unwrap_or(&identity.fleet);
    let certificate_pem = issue(context, node_id, fleet, &request.csr_pem)?;
    tracing::info!(
        "renewed the certificate of {}",
        node_id.to_prefixed_string()
    );
    Ok(wire::RenewResponse { certificate_pem })
}

/// Verifies the certificate that a node reports it has stored on disk.
pub fn verify_stored(
    context: &NodeServiceContext,
    node_id: NodeId,
    pem: &str,
) -> Option<NodeCertificateInfo> {
    use rustls::pki_types::pem::PemObject;
    let chain = CertificateDer::pem_slice_iter(pem.as_bytes());
    let chain: Vec<_> = chain.take(4).collect::<Result<_, _>>().ok()?;
    let identity = verify_chain(context, &chain).ok()?;
    (identity.node_id == node_id).then_some(identity.certificate)
}

/// Records which group secret a node's certificate depends on, for the operator who rotates the secret.
pub async fn record(
    context: &NodeServiceContext,
    node_id: NodeId,
    certificate: NodeCertificateInfo,
) -> Result<(), Status> {
    let state = context.group.stale().state;
    if state.certificate(node_id) == Some(&certificate) {
        return Ok(());
    }
    let command = Command::RecordCertificate {
        node_id,
        certificate,
    };
    match propose(&context.group, command).await {
        Ok(_) | Err(ProposeError::Rejected { .. }) => Ok(()),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

/// Records the address of a node's metrics endpoint. It is only a hint for Prometheus, so a failure does not end the session.
pub async fn record_metrics_address(context: &NodeServiceContext, node_id: NodeId, address: &str) {
    let state = context.group.stale().state;
    let is_valid = address.parse::<std::net::SocketAddr>().is_ok();
    if !is_valid || state.metrics_address(node_id) == Some(address) {
        return;
    }
    let command = Command::SetMetricsAddress {
        node_id,
        address: address.into(),
    };
    if let Err(error) = propose(&context.group, command).await {
        tracing::debug!("a metrics address was not written: {error}");
    }
}

/// Whether a node should fetch a new certificate.
pub fn is_renewal_due(context: &NodeServiceContext, certificate: &NodeCertificateInfo) -> bool {
    let now_ms = context.group.inspect(clock::group_time_ms);
    let in_use: SecretId = context.trust.ring().in_use().id;
    certificate.secret != in_use
        || context
            .trust
            .lifetime
            .is_renewal_due(certificate.not_after_ms, now_ms)
}

/// Builds the message with the CAs and lease keys that a node should trust, and whether it should renew its certificate.
pub fn trust_message(
    context: &NodeServiceContext,
    certificate: &NodeCertificateInfo,
) -> wire::Trust {
    let ring = context.trust.ring();
    let state = context.group.stale().state;
    let spread_ms = state.nodes().count() as u64 * RENEWAL_SPACING_MS;
    wire::Trust {
        ca_pem: ring.roots_pem(),
        lease_verifying_keys: lease_keys(context),
        renew: is_renewal_due(context, certificate),
        spread_ms: spread_ms
            .min(MAX_SPREAD_MS)
            .min(context.trust.lifetime.lifetime_ms / 12),
        time_ms: clock::group_time_ms(&state),
    }
}

/// The public keys that verify leases, starting with the one in use.
pub fn lease_keys(context: &NodeServiceContext) -> Vec<bytes::Bytes> {
    let ring = context.trust.ring();
    let keys = ring.all().map(|it| it.lease_signer.verifying_key());
    keys.map(|key| key.to_vec().into()).collect()
}
