//! Enrolment: exchanges a join token or a join secret for a node id and a certificate.

use std::error::Error as _;
use std::time::Duration;

use krakend_domain::NodeId;
use krakend_proto::join::{DiscoverError, discover};
use krakend_proto::node::{EnrollRequest, EnrollResponse};
use krakend_proto::{FieldLengthError, uuid_from};
use rcgen::{CertificateParams, KeyPair};
use zeroize::Zeroizing;

use crate::cluster::NodeDialer;
use crate::join_token::JoinCredential;
use crate::store::{GossipKeys, NodeEnrollment, NodeStore, StoreError, new_key_file};
use crate::trust::{ConnectError, TlsSetupError, connect, enrolment_tls};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why this attempt to enrol failed. The node tries again.
#[derive(Debug, thiserror::Error)]
pub enum EnrollError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Discover(#[from] DiscoverError),
    #[error(transparent)]
    Trust(#[from] TlsSetupError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot generate the node's key: {0}")]
    Key(#[from] rcgen::Error),
    #[error("the manager at {at} refused to enrol this node: {message}")]
    Rejected { at: String, message: String },
    #[error("the manager at {0} did not answer the enrolment in time")]
    Timeout(String),
    #[error(transparent)]
    Field(#[from] FieldLengthError),
    #[error("the enrolment's answer has no usable {0}")]
    InvalidResponse(&'static str),
}

/// Enrols with one manager and stores the result. `previous_id` is an earlier id of this node that it wants to keep.
pub async fn enroll(
    dialer: &NodeDialer,
    store: &NodeStore,
    credential: &JoinCredential,
    address: &str,
    previous_id: Option<NodeId>,
) -> Result<NodeEnrollment, EnrollError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut request = EnrollRequest {
        csr_pem: CertificateParams::default()
            .serialize_request(&key)?
            .pem()?,
        wanted_node_id: previous_id
            .map_or_else(Default::default, |id| id.0.as_bytes().to_vec().into()),
        ..EnrollRequest::default()
    };
    let (ca_sha256, target) = match credential {
        JoinCredential::Token(token) => {
            request.token_id = token.id.as_bytes().to_vec().into();
            request.token_secret = token.secret.to_vec().into();
            request.nonce = store.enrolment_nonce()?.to_vec().into();
            (token.ca_sha256, address.to_owned())
        }
        JoinCredential::Secrets(secrets) => {
            let manager = discover(dialer, address, secrets).await?;
            request.join_secret_proof = manager.secret.prove(&request.csr_pem).into();
            (manager.ca_sha256, manager.address)
        }
    };
    let mut connection = connect(dialer, &target, enrolment_tls(ca_sha256)?).await?;
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, connection.client.enroll(request))
        .await
        .map_err(|_| EnrollError::Timeout(address.into()))?
        .map_err(|status| EnrollError::Rejected {
            at: address.into(),
            message: match status.source() {
                // Only transport errors have a source. A likely cause is the port for managers, which closes connections without
                // a client certificate.
                Some(_) => "the connection was closed; is it the port for nodes, 7000?".into(),
                None => status.message().to_owned(),
            },
        })?;
    save_enrollment(
        store,
        &response.into_inner(),
        &Zeroizing::new(key.serialize_pem()),
    )
}

fn save_enrollment(
    store: &NodeStore,
    response: &EnrollResponse,
    key_pem: &str,
) -> Result<NodeEnrollment, EnrollError> {
    let keys = response
        .gossip_keys
        .as_ref()
        .and_then(GossipKeys::from_wire);
    let keys = keys.ok_or(EnrollError::InvalidResponse("gossip keys"))?;
    let lease_key = <[u8; 32]>::try_from(response.lease_verifying_key.as_ref());
    let lease_keys = response.lease_verifying_keys.iter();
    let lease_keys = lease_keys.filter_map(|key| <[u8; 32]>::try_from(key.as_ref()).ok());
    let key_file = new_key_file();
    let enrollment = NodeEnrollment {
        node_id: NodeId(uuid_from("node_id", &response.node_id)?),
        fleet: (response.fleet.parse()).map_err(|_| EnrollError::InvalidResponse("fleet"))?,
        certificate_pem: response.certificate_pem.clone(),
        ca_pem: response.ca_pem.clone(),
        lease_verifying_key: lease_key.map_err(|_| EnrollError::InvalidResponse("lease key"))?,
        lease_verifying_keys: lease_keys.collect(),
        key_file: key_file.clone(),
        managers: response.managers.iter().take(16).cloned().collect(),
        group: None,
    };
    store.set_private_key(&key_file, key_pem)?;
    store.set_gossip_keys(&keys)?;
    // This write switches to the new key. Until then, the previous key and its certificate stay in use.
    let mut identity = store.identity()?;
    let previous = identity.enrolled.replace(enrollment.clone());
    store.set_identity(&identity)?;
    store.remove_enrolment_nonce();
    if let Some(previous) = previous {
        store.remove_private_key(&previous.key_file);
    }
    Ok(enrollment)
}

#[cfg(test)]
mod tests {
    use krakend_proto::node::KeyRing;

    use super::*;
    use crate::disk::hanging::hang;
    use crate::store::test_enrollment;

    fn certificate_and_key(store: &NodeStore) -> (String, String) {
        let enrollment = store.identity().expect("read").enrolled.expect("enrolled");
        let key = store.private_key(&enrollment.key_file).expect("read");
        (enrollment.certificate_pem, key.expect("there").to_string())
    }

    #[test]
    fn when_the_power_fails_while_a_node_enrols_again_its_key_still_fits_its_certificate() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = NodeStore::open(dir.path()).expect("opened");
        let mut identity = store.identity().expect("made");
        let previous = test_enrollment(7);
        store
            .set_private_key("node.key", "the first key")
            .expect("written");
        identity.enrolled = Some(previous.clone());
        store.set_identity(&identity).expect("written");
        let response = EnrollResponse {
            node_id: previous.node_id.0.as_bytes().to_vec().into(),
            fleet: "default".into(),
            certificate_pem: "another certificate".into(),
            lease_verifying_key: vec![0; 32].into(),
            gossip_keys: Some(KeyRing {
                keys: vec![vec![1; 32].into()],
                ..KeyRing::default()
            }),
            ..EnrollResponse::default()
        };
        let crash_copy = tempfile::tempdir().expect("a directory");
        std::thread::scope(|scope| {
            let disk = hang(&store.path("node.json"));
            scope.spawn(|| save_enrollment(&store, &response, "another key").expect("enrolled"));
            while disk.blocked_files().is_empty() {
                std::thread::yield_now();
            }
            for entry in std::fs::read_dir(dir.path()).expect("listed").flatten() {
                if entry.path().is_file() {
                    let to = crash_copy.path().join(entry.file_name());
                    std::fs::copy(entry.path(), to).expect("copied");
                }
            }
        });
        let pair = |certificate: &str, key: &str| (certificate.to_owned(), key.to_owned());
        let after_power_loss = NodeStore::open(crash_copy.path()).expect("opened");
        assert_eq!(
            certificate_and_key(&after_power_loss),
            pair("a certificate", "the first key")
        );
        assert_eq!(
            certificate_and_key(&store),
            pair("another certificate", "another key")
        );
        assert!(
            !store.path("node.key").exists(),
            "it opens nothing any more"
        );
    }
}
