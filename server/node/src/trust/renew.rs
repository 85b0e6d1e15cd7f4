//! Renews the node's certificate and rotates its private key.

use std::time::Duration;

use krakend_proto::node::{RenewRequest, node_service_client::NodeServiceClient};
use rcgen::{CertificateParams, KeyPair};
use tonic::{Code, transport::Channel};
use zeroize::Zeroizing;

use crate::store::{NodeStore, StoreError, new_key_file};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason why a certificate was not renewed. The previous one stays in use.
#[derive(Debug, thiserror::Error)]
pub enum CertificateRenewalError {
    #[error("the manager refused this node a certificate: {0}")]
    Rejected(String),
    #[error("the manager does not answer: {0}")]
    Unavailable(String),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot generate the node's key: {0}")]
    Key(#[from] rcgen::Error),
}

/// Renews this node's certificate over a connection that is authenticated with the current one. The key is replaced too, so that
/// an old copy of the disk grants no access. Returns the new certificate once it is on disk.
pub async fn renew(
    store: &NodeStore,
    mut client: NodeServiceClient<Channel>,
) -> Result<String, CertificateRenewalError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let request = CertificateParams::default().serialize_request(&key)?;
    let request = RenewRequest {
        csr_pem: request.pem()?,
    };
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.renew(request))
        .await
        .map_err(|_| {
            CertificateRenewalError::Unavailable(format!("no word for {RESPONSE_TIMEOUT:?}"))
        })?
        .map_err(|status| match status.code() {
            Code::PermissionDenied | Code::Unauthenticated => {
                CertificateRenewalError::Rejected(status.message().into())
            }
            _ => CertificateRenewalError::Unavailable(status.message().into()),
        })?;
    let certificate = response.into_inner().certificate_pem;
    let file = new_key_file();
    let pem = Zeroizing::new(key.serialize_pem());
    store.set_private_key(&file, &pem)?;
    let mut previous_key_file = None;
    // This write switches to the new key and certificate together.
    store.update_enrollment(|enrollment| {
        previous_key_file = Some(std::mem::replace(&mut enrollment.key_file, file));
        enrollment.certificate_pem.clone_from(&certificate);
    })?;
    if let Some(previous_key_file) = previous_key_file {
        store.remove_private_key(&previous_key_file);
    }
    Ok(certificate)
}
