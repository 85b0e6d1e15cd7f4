use std::time::Duration;

use krakend_proto::node::{RenewRequest, node_service_client::NodeServiceClient};
use rcgen::{CertificateParams, KeyPair};
use tonic::{Code, transport::Channel};
use zeroize::Zeroizing;

use crate::store::{NodeStore, StoreError, new_key_file};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a certificate was not exchanged. The one before stays.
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

/// Exchanges this node's certificate over a connection that shows the one before. With the new one goes a new key, so
/// that an old copy of the disk opens nothing. The new certificate; on disk on return.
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
    // With this write the new key counts.
    store.update_enrollment(|enrollment| {
        previous_key_file = Some(std::mem::replace(&mut enrollment.key_file, file));
        enrollment.certificate_pem.clone_from(&certificate);
    })?;
    if let Some(previous_key_file) = previous_key_file {
        store.remove_private_key(&previous_key_file);
    }
    Ok(certificate)
}
