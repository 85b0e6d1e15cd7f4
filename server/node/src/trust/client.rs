//! Builds the TLS client configuration for sessions with managers.

use std::sync::Arc;

use krakend_proto::tls::{TlsError, TlsMaterial, TrustedTime, client_config};
use rustls::ClientConfig;

use crate::store::{NodeEnrollment, REENROLL_ADVICE};

/// The stored certificates cannot be used, because a file in the data directory is damaged.
#[derive(Debug, thiserror::Error)]
#[error("{0}; to enrol again, {REENROLL_ADVICE}")]
pub struct StoredCertificateError(#[from] TlsError);

/// Configures mutual TLS with the node's certificate. A manager's certificate is validated against the group's time, if known, so
/// that a wrong clock on a gateway machine cannot cut it off from the control plane.
pub fn session_tls(
    enrollment: &NodeEnrollment,
    key_pem: &str,
    time: TrustedTime,
) -> Result<Arc<ClientConfig>, StoredCertificateError> {
    let material = TlsMaterial {
        roots_pem: enrollment.ca_pem.clone(),
        chain_pem: enrollment.certificate_pem.clone(),
        key_pem: key_pem.to_owned().into(),
    };
    Ok(client_config(&material, time)?)
}
