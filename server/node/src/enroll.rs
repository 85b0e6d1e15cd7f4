//! Exchanging a join token or a join secret for an identity.

use std::error::Error as _;
use std::time::Duration;

use krakend_domain::NodeId;
use krakend_proto::join::{DiscoverError, discover};
use krakend_proto::node::{EnrollRequest, EnrollResponse};
use krakend_proto::{FieldLengthError, uuid_from};
use rcgen::{CertificateParams, KeyPair};
use zeroize::Zeroizing;

use crate::join_token::Credential;
use crate::store::{Enrolled, GossipKeys, Store, StoreError, new_key_file};
use crate::trust::{ConnectError, TlsSetupError, connect, enrolment_tls};

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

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
    Refused { at: String, message: String },
    #[error("the manager at {0} did not answer the enrolment in time")]
    Silent(String),
    #[error(transparent)]
    Field(#[from] FieldLengthError),
    #[error("the enrolment's answer has no usable {0}")]
    Answer(&'static str),
}

/// Enrols with one manager and stores what it gives. `wanted`: an id that this node had.
pub async fn enroll(
    store: &Store,
    credential: &Credential,
    address: &str,
    wanted: Option<NodeId>,
) -> Result<Enrolled, EnrollError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut request = EnrollRequest {
        csr_pem: CertificateParams::default()
            .serialize_request(&key)?
            .pem()?,
        wanted_node_id: wanted.map_or_else(Default::default, |id| id.0.as_bytes().to_vec().into()),
        ..EnrollRequest::default()
    };
    let (ca_sha256, target) = match credential {
        Credential::Token(token) => {
            request.token_id = token.id.as_bytes().to_vec().into();
            request.token_secret = token.secret.to_vec().into();
            request.nonce = store.enrolment_nonce()?.to_vec().into();
            (token.ca_sha256, address.to_owned())
        }
        Credential::Secrets(secrets) => {
            let manager = discover(address, secrets).await?;
            request.join_secret_proof = manager.secret.prove(&request.csr_pem).into();
            (manager.ca_sha256, manager.address)
        }
    };
    let mut connection = connect(&target, enrolment_tls(ca_sha256)?).await?;
    let answer = tokio::time::timeout(ANSWER_WITHIN, connection.client.enroll(request))
        .await
        .map_err(|_| EnrollError::Silent(address.into()))?
        .map_err(|status| EnrollError::Refused {
            at: address.into(),
            message: match status.source() {
                // What the manager says has none. Its port for managers lets nobody in who has no certificate yet.
                Some(_) => "the connection was closed; is it the port for nodes, 7000?".into(),
                None => status.message().to_owned(),
            },
        })?;
    keep(
        store,
        &answer.into_inner(),
        &Zeroizing::new(key.serialize_pem()),
    )
}

fn keep(store: &Store, answer: &EnrollResponse, key_pem: &str) -> Result<Enrolled, EnrollError> {
    let keys = answer.gossip_keys.as_ref().and_then(GossipKeys::from_wire);
    let keys = keys.ok_or(EnrollError::Answer("gossip keys"))?;
    let lease_key = <[u8; 32]>::try_from(answer.lease_verifying_key.as_ref());
    let others = answer.lease_verifying_keys.iter();
    let others = others.filter_map(|key| <[u8; 32]>::try_from(key.as_ref()).ok());
    let key_file = new_key_file();
    let enrolled = Enrolled {
        node_id: NodeId(uuid_from("node_id", &answer.node_id)?),
        fleet: (answer.fleet.parse()).map_err(|_| EnrollError::Answer("fleet"))?,
        certificate_pem: answer.certificate_pem.clone(),
        ca_pem: answer.ca_pem.clone(),
        lease_verifying_key: lease_key.map_err(|_| EnrollError::Answer("lease key"))?,
        lease_verifying_keys: others.collect(),
        key_file: key_file.clone(),
        managers: answer.managers.iter().take(16).cloned().collect(),
        group: None,
    };
    store.set_private_key(&key_file, key_pem)?;
    store.set_gossip_keys(&keys)?;
    // With this write the new key counts. Until then the one before is there, and its certificate.
    let mut identity = store.identity()?;
    let before = identity.enrolled.replace(enrolled.clone());
    store.set_identity(&identity)?;
    store.forget_enrolment_nonce();
    if let Some(before) = before {
        store.remove_private_key(&before.key_file);
    }
    Ok(enrolled)
}

#[cfg(test)]
mod tests {
    use krakend_proto::node::KeyRing;

    use super::*;
    use crate::disk::hanging::hang;
    use crate::store::enrolled_as;

    fn certificate_and_key(store: &Store) -> (String, String) {
        let enrolled = store.identity().expect("read").enrolled.expect("enrolled");
        let key = store.private_key(&enrolled.key_file).expect("read");
        (enrolled.certificate_pem, key.expect("there").to_string())
    }

    #[test]
    fn when_the_power_fails_while_a_node_enrols_again_its_key_still_fits_its_certificate() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::open(dir.path()).expect("opened");
        let mut identity = store.identity().expect("made");
        let before = enrolled_as(7);
        store
            .set_private_key("node.key", "the first key")
            .expect("written");
        identity.enrolled = Some(before.clone());
        store.set_identity(&identity).expect("written");
        let answer = EnrollResponse {
            node_id: before.node_id.0.as_bytes().to_vec().into(),
            fleet: "default".into(),
            certificate_pem: "another certificate".into(),
            lease_verifying_key: vec![0; 32].into(),
            gossip_keys: Some(KeyRing {
                keys: vec![vec![1; 32].into()],
                ..KeyRing::default()
            }),
            ..EnrollResponse::default()
        };
        let left = tempfile::tempdir().expect("a directory");
        std::thread::scope(|scope| {
            let disk = hang(&store.path("node.json"));
            scope.spawn(|| keep(&store, &answer, "another key").expect("enrolled"));
            while disk.waiting().is_empty() {
                std::thread::yield_now();
            }
            for entry in std::fs::read_dir(dir.path()).expect("listed").flatten() {
                if entry.path().is_file() {
                    let to = left.path().join(entry.file_name());
                    std::fs::copy(entry.path(), to).expect("copied");
                }
            }
        });
        let pair = |certificate: &str, key: &str| (certificate.to_owned(), key.to_owned());
        let after_power_loss = Store::open(left.path()).expect("opened");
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
