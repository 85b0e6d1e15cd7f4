//! Authenticates a manager by a join secret, and learns which CA to pin.

use std::time::Duration;

use krakend_domain::Digest;
use tonic::{Code, Status};

use super::pin::unverified_tls;
use super::{ConnectError, JoinSecret, ManagerDialer, TlsSetupError, connect};
use crate::node::{DiscoverRequest, UnknownSecret};
use crate::{FieldLengthError, digest_from};

pub const NONCE_BYTES: usize = 32;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A manager's response whose signature matches one of the join secrets.
pub struct DiscoveryResult<'s> {
    /// The secret that the manager knows.
    pub secret: &'s JoinSecret,
    /// The address at which the manager responded. Another manager behind the same DNS name may belong to no group.
    pub address: String,
    pub ca_sha256: Digest,
    pub https_ca_pem: String,
}

/// A manager was not authenticated.
#[derive(Debug, thiserror::Error)]
pub enum DiscoverError {
    #[error(transparent)]
    Tls(#[from] TlsSetupError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Field(#[from] FieldLengthError),
    #[error("the manager at {0} did not respond in time")]
    Timeout(String),
    #[error("the manager at {0} knows no join secrets: upgrade it, or use a join token")]
    TooOld(String),
    #[error("the manager at {at} cannot enrol nodes: {reason}")]
    Unavailable { at: String, reason: String },
    #[error(
        "the manager at {0} does not have this join secret: give the managers the same one in `join_secret_file`, or check that `seed` names this group"
    )]
    UnknownSecret(String),
}

/// Finds a manager at `seed` that has one of the `secrets`. Tries each address of the DNS name, because managers that lost their
/// data share the name with those that did not.
///
/// # Errors
/// Fails if no manager can be reached, or if the manager has none of the `secrets`.
pub async fn discover<'s>(
    dialer: &impl ManagerDialer,
    seed: &str,
    secrets: &'s [JoinSecret],
) -> Result<DiscoveryResult<'s>, DiscoverError> {
    let first_error = match discover_at(dialer, seed, secrets).await {
        Err(error @ (DiscoverError::Unavailable { .. } | DiscoverError::Timeout(_))) => error,
        result => return result,
    };
    let resolved = tokio::time::timeout(RESPONSE_TIMEOUT, tokio::net::lookup_host(seed)).await;
    let addresses: Vec<_> = resolved.into_iter().flatten().flatten().collect();
    for address in addresses.iter().filter(|_| addresses.len() > 1) {
        if let Ok(found) = discover_at(dialer, &address.to_string(), secrets).await {
            return Ok(found);
        }
    }
    Err(first_error)
}

async fn discover_at<'s>(
    dialer: &impl ManagerDialer,
    address: &str,
    secrets: &'s [JoinSecret],
) -> Result<DiscoveryResult<'s>, DiscoverError> {
    let connection = connect(dialer, address, unverified_tls()?).await?;
    let mut client = connection.client;
    let nonce: [u8; NONCE_BYTES] = rand::random();
    let request = DiscoverRequest {
        nonce: nonce.to_vec().into(),
    };
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.discover(request)).await;
    let response = response.map_err(|_| DiscoverError::Timeout(address.into()))?;
    let response = response
        .map_err(|status| error_from_status(address, &status))?
        .into_inner();
    let Some(secret) = secrets.iter().find(|it| it.has_signed(&nonce, &response)) else {
        // This report to the manager only helps the operator. The returned error is the same whether or not it arrives.
        let _ = tokio::time::timeout(
            RESPONSE_TIMEOUT,
            client.report_unknown_secret(UnknownSecret {}),
        )
        .await;
        return Err(DiscoverError::UnknownSecret(address.into()));
    };
    Ok(DiscoveryResult {
        secret,
        address: connection.peer,
        ca_sha256: digest_from("ca_sha256", &response.ca_sha256)?,
        https_ca_pem: response.https_ca_pem,
    })
}

fn error_from_status(address: &str, status: &Status) -> DiscoverError {
    const MAX_REASON_CHARS: usize = 300;
    let at = address.to_owned();
    if status.code() == Code::Unimplemented {
        return DiscoverError::TooOld(at);
    }
    // The text comes from an unauthenticated peer.
    let reason = status.message().chars().filter(|it| !it.is_control());
    DiscoverError::Unavailable {
        at,
        reason: reason.take(MAX_REASON_CHARS).collect(),
    }
}
