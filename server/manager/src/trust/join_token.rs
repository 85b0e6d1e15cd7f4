//! Derives and encodes the join tokens with which nodes and managers enrol.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use krakend_domain::{Digest, FleetName, JoinRole};
use krakend_proto::join::JoinTokenPayload;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use zeroize::Zeroizing;

use super::DerivedSecretKeys;

/// A join token as issued to an operator. The state stores only the SHA-256 of its secret.
pub struct JoinToken {
    pub id: Uuid,
    secret: Zeroizing<[u8; 32]>,
    /// The fingerprint of the CA that the token pins.
    ca_fingerprint: Digest,
}

impl JoinToken {
    /// Derives the token's secret from the group secret and the id, so that a retried request gets the same token.
    pub fn derive(keys: &DerivedSecretKeys, id: Uuid) -> Self {
        Self {
            id,
            secret: keys.secret.derive("join-token", id.as_bytes()),
            ca_fingerprint: keys.ca.fingerprint(),
        }
    }

    pub fn secret_sha256(&self) -> Digest {
        Digest(Sha256::digest(self.secret.as_ref()).into())
    }

    /// Encodes the token for its bearer: id, secret, role, fleet, the pinned CA fingerprint and the managers to contact.
    pub fn text(&self, role: JoinRole, fleet: &FleetName, managers: Vec<String>) -> String {
        JoinTokenPayload {
            id: self.id,
            secret: URL_SAFE_NO_PAD.encode(self.secret.as_ref()),
            fleet: fleet.to_string(),
            ca_sha256: self.ca_fingerprint.to_string(),
            role,
            managers,
        }
        .encode()
    }
}
