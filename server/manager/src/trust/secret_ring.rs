//! The group secrets that a manager has loaded, and the role of each during a rotation.

use std::sync::Arc;

use krakend_domain::{
    ActiveSecretRecord, CaSuccession, ClusterState, SAFE_DEFAULTS_LEVEL, SecretId,
};
use uuid::Uuid;
use zeroize::Zeroizing;

use super::{GroupCa, GroupSecret, HttpsCa, JoinToken, LeaseSigner};

/// One group secret with the keys derived from it.
pub struct DerivedSecretKeys {
    pub id: SecretId,
    pub secret: GroupSecret,
    pub ca: GroupCa,
    pub https_ca: HttpsCa,
    pub lease_signer: LeaseSigner,
}

impl DerivedSecretKeys {
    fn new(secret: GroupSecret) -> Result<Self, rcgen::Error> {
        Ok(Self {
            id: secret.id(),
            ca: GroupCa::derive(&secret)?,
            https_ca: HttpsCa::derive(&secret)?,
            lease_signer: LeaseSigner::derive(&secret),
            secret,
        })
    }

    pub fn gossip_key(&self) -> Zeroizing<[u8; 32]> {
        self.secret.derive("gossip-key", b"")
    }

    /// Derives a gossip key of the replicated keyring from its salt.
    pub fn installed_gossip_key(&self, salt: &[u8; 32]) -> Zeroizing<[u8; 32]> {
        self.secret.derive("gossip-ring-key", salt)
    }

    /// Derives an API token's text from the secret and the id. A retried request thus gets the same token from any manager, and
    /// the text is never stored. Anyone with the secret controls the group anyway.
    pub fn token_text(&self, id: Uuid, feature_level: u32) -> String {
        self.format_token(
            &self.secret.derive("api-token", id.as_bytes()),
            feature_level,
        )
    }

    /// A token pins the HTTPS CA from the level at which the group stores that CA's successors.
    pub fn format_token(&self, bytes: &[u8; 32], feature_level: u32) -> String {
        let text = format!("kcm_{}", krakend_domain::Digest(*bytes));
        if feature_level < SAFE_DEFAULTS_LEVEL {
            return text;
        }
        self.https_ca.pin().append_to(&text)
    }

    /// Every text that a stored token with this id can have, if it derives from this secret.
    pub fn possible_token_texts(&self, id: Uuid) -> impl Iterator<Item = String> {
        let levels = [SAFE_DEFAULTS_LEVEL, SAFE_DEFAULTS_LEVEL - 1].into_iter();
        levels.flat_map(move |level| [self.token_text(id, level), self.first_token_text(id, level)])
    }

    /// Derives an API key like [`Self::token_text`]. The state has the nonce only as long as it remembers the request. With 192 bits
    /// the key fits into one block of SHA-256, which gateways compute for each request.
    pub fn api_key_text(&self, nonce: Uuid) -> String {
        let bytes = self.secret.derive("api-key", nonce.as_bytes());
        format!("kcmk_{:.48}", krakend_domain::Digest(*bytes).to_string())
    }

    /// The text of the first admin token. It derives from secret and group, so that every manager of the group can
    /// write it into its data directory without sending it anywhere.
    pub fn first_token_text(&self, group_id: Uuid, feature_level: u32) -> String {
        self.format_token(
            &self.secret.derive("admin-token", group_id.as_bytes()),
            feature_level,
        )
    }

    pub fn join_token(&self, id: Uuid) -> JoinToken {
        JoinToken::derive(self, id)
    }
}

/// The secrets that this manager holds. One is in use: it signs, seals and certifies. All are accepted.
pub struct SecretRing {
    /// The secrets in file order, newest first. Never empty.
    entries: Vec<Arc<DerivedSecretKeys>>,
    in_use: usize,
    certifier: usize,
    newest: usize,
}

impl std::fmt::Debug for SecretRing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SecretRing({:?})", self.ids())
    }
}

impl SecretRing {
    /// Builds the ring from the secrets, newest first, and the group's record of which one is in use.
    pub fn new(
        secrets: Vec<GroupSecret>,
        record: &ActiveSecretRecord,
    ) -> Result<Self, rcgen::Error> {
        let entries = secrets
            .into_iter()
            .map(|it| DerivedSecretKeys::new(it).map(Arc::new));
        let entries = entries.collect::<Result<Vec<_>, _>>()?;
        if entries.is_empty() {
            return Err(rcgen::Error::KeyGenerationUnavailable);
        }
        Ok(Self::from_entries(entries, record))
    }

    /// If the group names no secret, or one that this manager lacks, the oldest is used, because the other managers are known to
    /// have it.
    fn from_entries(entries: Vec<Arc<DerivedSecretKeys>>, record: &ActiveSecretRecord) -> Self {
        let found = entries.iter().position(|it| Some(it.id) == record.in_use);
        let in_use = found.unwrap_or(entries.len().saturating_sub(1));
        let in_use_id = entries[in_use].id;
        let upcoming = entries
            .iter()
            .position(|it| it.id != in_use_id && !record.former.contains(&it.id));
        let newest = entries
            .iter()
            .position(|keys| !record.former.contains(&keys.id));
        Self {
            certifier: upcoming.unwrap_or(in_use),
            newest: newest.unwrap_or(in_use),
            entries,
            in_use,
        }
    }

    /// Returns the same secrets with their roles reassigned according to `record`.
    pub fn with_record(&self, record: &ActiveSecretRecord) -> Self {
        Self::from_entries(self.entries.clone(), record)
    }

    /// The secret whose CA signs manager certificates: the upcoming secret if there is one, otherwise the one in use. The other
    /// CAs cross-sign it, so that a manager without that secret still trusts it. A newer CA never cross-signs an older one,
    /// because the holder of a removed secret could then still issue trusted certificates.
    pub fn certifier(&self) -> &DerivedSecretKeys {
        &self.entries[self.certifier]
    }

    /// All secrets except the certifier. Their CAs cross-sign the certifier's CA.
    pub fn cross_signers(&self) -> impl Iterator<Item = &DerivedSecretKeys> {
        let others = self.entries.iter().enumerate();
        let others = others.filter(|(index, _)| *index != self.certifier);
        others.map(|(_, it)| it.as_ref())
    }

    /// The successions from the other secrets' HTTPS CAs to the certifier's that `state` lacks.
    pub fn missing_ca_successions(
        &self,
        state: &ClusterState,
    ) -> Result<Vec<CaSuccession>, rcgen::Error> {
        let successor = self.certifier();
        self.cross_signers()
            .filter(|keys| !state.has_ca_succession(keys.id, successor.id))
            .map(|keys| {
                Ok(CaSuccession {
                    from: keys.id,
                    to: successor.id,
                    certificates_pem: keys.https_ca.vouch_for(&successor.https_ca)?,
                })
            })
            .collect()
    }

    /// The secret currently used for signing, sealing and issuing certificates.
    pub fn in_use(&self) -> &DerivedSecretKeys {
        &self.entries[self.in_use]
    }

    /// All secrets, starting with the one in use.
    pub fn all(&self) -> impl Iterator<Item = &DerivedSecretKeys> {
        let others = self.entries.iter().enumerate();
        let others = others.filter(|(index, _)| *index != self.in_use);
        std::iter::once(self.in_use()).chain(others.map(|(_, it)| it.as_ref()))
    }

    /// The newest secret, which `secret rotate` would switch to. It is never a former one, which may have leaked.
    pub fn newest(&self) -> SecretId {
        self.entries[self.newest].id
    }

    pub fn contains(&self, id: SecretId) -> bool {
        self.entries.iter().any(|it| it.id == id)
    }

    /// The secrets' ids in file order, newest first.
    pub fn ids(&self) -> Vec<SecretId> {
        self.entries.iter().map(|it| it.id).collect()
    }

    /// The secrets themselves, newest first.
    pub fn secrets(&self) -> Vec<GroupSecret> {
        self.entries.iter().map(|it| it.secret.clone()).collect()
    }

    /// The certificates of all trusted CAs, in PEM.
    pub fn roots_pem(&self) -> String {
        self.all().map(|it| it.ca.certificate_pem()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(digit: &str) -> GroupSecret {
        GroupSecret::parse(&digit.repeat(64), "the test").expect("a secret")
    }

    fn record(in_use: &GroupSecret, former: &[&GroupSecret]) -> ActiveSecretRecord {
        ActiveSecretRecord {
            in_use: Some(in_use.id()),
            former: former.iter().map(|it| it.id()).collect(),
            ..ActiveSecretRecord::default()
        }
    }

    #[test]
    fn the_oldest_secret_is_used_until_the_group_names_one() {
        let (old, new) = (secret("a"), secret("b"));
        let unset = ActiveSecretRecord::default();
        let ring = SecretRing::new(vec![new.clone(), old.clone()], &unset).expect("a ring");
        assert_eq!(ring.in_use().id, old.id());
        assert_eq!(ring.newest(), new.id());
        let ring = ring.with_record(&record(&new, &[&old]));
        assert_eq!(ring.in_use().id, new.id());
        let order: Vec<_> = ring.all().map(|it| it.id).collect();
        assert_eq!(order, [new.id(), old.id()]);
        let misordered = SecretRing::new(vec![old.clone(), new.clone()], &record(&new, &[&old]));
        assert_eq!(misordered.expect("a ring").newest(), new.id());
        let ring = ring.with_record(&record(&secret("c"), &[]));
        assert_eq!(ring.in_use().id, old.id(), "it lacks the one in use");
    }

    #[test]
    fn managers_are_certified_by_the_secret_to_come_and_never_by_a_former_one() {
        let (old, new) = (secret("a"), secret("b"));
        let certifier = |order: &[&GroupSecret], record: &ActiveSecretRecord| {
            let secrets = order.iter().map(|it| (*it).clone()).collect();
            SecretRing::new(secrets, record)
                .expect("a ring")
                .certifier()
                .id
        };
        let (before, after) = (record(&old, &[]), record(&new, &[&old]));
        // The result is the same if the operator put the new secret below the old one in the file.
        for order in [[&new, &old], [&old, &new]] {
            assert_eq!(certifier(&order, &before), new.id());
            assert_eq!(certifier(&order, &after), new.id());
        }
        assert_eq!(certifier(&[&old], &before), old.id());
    }
}
