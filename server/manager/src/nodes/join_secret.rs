//! The manager's side of a join secret. It changes no state, so it also works without a leader.

use krakend_domain::FleetName;
use krakend_proto::{join::NONCE_BYTES, node as wire};
use tonic::Status;

use super::NodeServiceContext;

pub(super) const UNKNOWN_SECRET: &str =
    "its join secret is in no `join_secret_file` of this manager";

/// Returns the group's CAs, signed with every join secret.
pub(super) fn discover(
    context: &NodeServiceContext,
    nonce: &[u8],
) -> Result<wire::DiscoverResponse, Status> {
    if nonce.len() != NONCE_BYTES {
        return Err(Status::invalid_argument("a nonce has 32 bytes"));
    }
    if context
        .group
        .inspect(|state| state.meta().group_id.is_none())
    {
        return Err(Status::unavailable("its group has not formed yet"));
    }
    let ring = context.trust.ring();
    let keys = ring.in_use();
    let mut response = wire::DiscoverResponse {
        ca_sha256: keys.ca.fingerprint().0.to_vec().into(),
        https_ca_pem: keys.https_ca.certificate_pem(),
        signatures: Vec::new(),
    };
    let inputs = context.provision.inputs();
    let secrets = inputs.join_secrets.iter();
    response.signatures = secrets
        .map(|(_, secret)| secret.sign_discovery(nonce, &response).into())
        .collect();
    Ok(response)
}

/// The fleet whose secret signed the request.
pub(super) fn proven_fleet(
    context: &NodeServiceContext,
    request: &wire::EnrollRequest,
) -> Result<FleetName, Status> {
    let inputs = context.provision.inputs();
    let mut secrets = inputs.join_secrets.iter();
    let found = secrets
        .find(|(_, secret)| secret.accepts_proof(&request.csr_pem, &request.join_secret_proof));
    found
        .map(|(fleet, _)| fleet.clone())
        .ok_or_else(|| Status::permission_denied(UNKNOWN_SECRET))
}
