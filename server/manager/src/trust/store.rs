//! Keeps this manager's group secrets, trusted CAs and own certificate up to date while it runs.

use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use anyhow::Context;
use krakend_domain::{ActiveSecretRecord, CertificateLifetime, SecretId};
use krakend_gossip::GossipHandle;
use krakend_proto::tls::{
    CertificateDer, CertificateVerdict, ClientAuthMode, ReloadableTls, TlsMaterial, TrustedTime,
};
use krakend_raft::GroupHandle;
use parking_lot::Mutex;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{GroupSecret, SecretRing, gossip_ring};
use crate::clock;

/// How often the state is checked for a change of the secret in use.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often the secret file is reloaded. SIGHUP reloads it sooner, but polling is still needed: a secret mounted into a
/// container changes through a symlink swap, without a signal.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// After this long without contact from a leader, a manager no longer knows the group's time.
const MAX_STALENESS_MS: u64 = 60_000;
/// The expiry, beyond that of any CA, that a manager uses while it does not know the group's time. A bounded certificate might
/// look expired to its peers, which would then reject the connection that it needs to learn the time. It switches to a bounded
/// one as soon as it knows.
const NO_EXPIRY_MS: u64 = u64::MAX;

/// Provides the group's time, which is unavailable until the group has formed.
#[derive(Clone, Default)]
struct GroupClock(Arc<OnceLock<GroupHandle>>);

impl GroupClock {
    fn now_ms(&self) -> Option<u64> {
        let state = self.0.get()?.stale().state;
        state.meta().group_id.map(|_| clock::group_time_ms(&state))
    }

    /// Like `now_ms`, but `None` unless a leader has been in contact recently.
    fn fresh_ms(&self) -> Option<u64> {
        let view = self.0.get()?.stale();
        self.now_ms()
            .filter(|_| view.staleness_ms <= MAX_STALENESS_MS)
    }
}

/// This manager's current secrets and certificates.
pub struct CredentialStore {
    ring: watch::Sender<Arc<SecretRing>>,
    /// The secret file. `None` if the secrets come from the environment, which does not change.
    file: Option<PathBuf>,
    manager_tls: ReloadableTls,
    node_tls: ReloadableTls,
    pub lifetime: CertificateLifetime,
    not_after_ms: Mutex<u64>,
    time: GroupClock,
    file_error: Mutex<Option<(String, u64)>>,
}

/// A node's certificate that chains to the CA of a group secret.
#[derive(Debug, PartialEq, Eq)]
pub struct VerifiedNodeChain {
    pub secret: SecretId,
    /// When the certificate expired, if it has.
    pub expired_at_ms: Option<u64>,
}

/// This manager lacks the secret that the group uses.
#[derive(Debug, thiserror::Error)]
#[error("the group uses the secret {id}, but this manager has only {}: put the one in use into its secret file as the first line; `krakend-cluster-manager secret status` on another manager shows who has it", joined_ids(.held))]
pub struct MissingSecretError {
    id: SecretId,
    held: Vec<SecretId>,
}

impl CredentialStore {
    /// Creates the store from the loaded secrets, which are ordered newest first.
    pub fn new(
        secrets: Vec<GroupSecret>,
        file: Option<PathBuf>,
        lifetime: CertificateLifetime,
    ) -> anyhow::Result<Self> {
        let ring = SecretRing::new(secrets, &ActiveSecretRecord::default())
            .context("deriving the group's authority")?;
        let time = GroupClock::default();
        let material = tls_material(&ring, Uuid::new_v4(), NO_EXPIRY_MS)?;
        let trusted = || {
            let time = time.clone();
            TrustedTime::new(move || time.now_ms())
        };
        Ok(Self {
            manager_tls: ReloadableTls::new(&material, ClientAuthMode::Required, trusted())?,
            node_tls: ReloadableTls::new(&material, ClientAuthMode::Optional, trusted())?,
            ring: watch::Sender::new(Arc::new(ring)),
            file,
            lifetime,
            not_after_ms: Mutex::new(NO_EXPIRY_MS),
            time,
            file_error: Mutex::default(),
        })
    }

    /// Returns the current secrets.
    pub fn ring(&self) -> Arc<SecretRing> {
        self.ring.borrow().clone()
    }

    /// Subscribes to changes of the secrets.
    pub fn subscribe(&self) -> watch::Receiver<Arc<SecretRing>> {
        self.ring.subscribe()
    }

    /// The TLS configuration for incoming and outgoing connections between managers.
    pub fn manager_tls(&self) -> ReloadableTls {
        self.manager_tls.clone()
    }

    /// The TLS configuration of the node port. A client certificate is optional, because an enrolling node has none yet. The node
    /// service verifies it.
    pub fn node_tls(&self) -> &ReloadableTls {
        &self.node_tls
    }

    /// Verifies a node's certificate chain. The error says why it is not trusted.
    pub fn verify_node(&self, chain: &[CertificateDer<'_>]) -> Result<VerifiedNodeChain, String> {
        let (root, expired_at_ms) = match self.node_tls.verify_client(chain) {
            CertificateVerdict::Trusted { root } => (root, None),
            CertificateVerdict::Expired { root, not_after_ms } => (root, Some(not_after_ms)),
            CertificateVerdict::Unknown { reason } => return Err(reason),
        };
        // The ring changes a moment before the TLS configuration, so their orders may differ.
        let ring = self.ring();
        let issuer = ring.all().find(|keys| keys.ca.certificate_der() == &*root);
        Ok(VerifiedNodeChain {
            secret: issuer.ok_or("its CA was just removed")?.id,
            expired_at_ms,
        })
    }

    /// The expiry of this manager's own certificate.
    pub fn not_after_ms(&self) -> u64 {
        *self.not_after_ms.lock()
    }

    /// The error that prevents applying the secret file, and when it first occurred.
    pub fn file_error(&self) -> Option<(String, u64)> {
        let file_error = self.file_error.lock();
        file_error.clone()
    }

    /// Switches to the group's time and to the secret that the group has recorded as in use. Fails if this manager lacks that
    /// secret.
    pub fn attach_group(&self, group: &GroupHandle) -> Result<(), MissingSecretError> {
        let _ = self.time.0.set(group.clone());
        let record = group.stale().state.secret().clone();
        let ring = self.ring();
        if let Some(id) = record.in_use.filter(|id| !ring.contains(*id)) {
            return Err(MissingSecretError {
                id,
                held: ring.ids(),
            });
        }
        self.set_ring(group, ring.with_record(&record));
        Ok(())
    }

    /// Replaces the secrets and reissues this manager's certificate from them.
    fn set_ring(&self, group: &GroupHandle, ring: SecretRing) {
        group.set_secrets(&ring.ids(), ring.in_use().id);
        self.ring.send_replace(Arc::new(ring));
        self.renew(group.identity().manager_id);
    }

    fn renew(&self, id: Uuid) {
        let expiry_ms = self
            .time
            .fresh_ms()
            .map(|now_ms| now_ms + self.lifetime.lifetime_ms);
        let expiry_ms = expiry_ms.unwrap_or(NO_EXPIRY_MS);
        let result = tls_material(&self.ring(), id, expiry_ms).and_then(|material| {
            self.manager_tls.reload(&material)?;
            Ok(self.node_tls.reload(&material)?)
        });
        match result {
            Ok(()) => *self.not_after_ms.lock() = expiry_ms,
            Err(error) => tracing::error!("cannot renew this manager's certificate: {error:#}"),
        }
    }

    /// Reloads the secret file. An unusable file is logged and leaves the secrets unchanged.
    fn reload_file(&self, group: &GroupHandle) {
        let Some(file) = &self.file else { return };
        let read = GroupSecret::read_all(file).map_err(|error| error.to_string());
        let result = match read {
            Ok(secrets) => self.update_secrets(group, secrets),
            Err(error) => Err(error),
        };
        let mut last_error = self.file_error.lock();
        match result {
            Ok(()) => *last_error = None,
            Err(text)
                if last_error
                    .as_ref()
                    .is_none_or(|(previous, _)| *previous != text) =>
            {
                tracing::error!("keeping the current secrets: {text}");
                *last_error = Some((text, clock::now_ms()));
            }
            Err(_) => {}
        }
    }

    /// Applies the secrets from the file. The secret in use is retained even if the file lacks it, because this manager could not
    /// reach any peer without it.
    fn update_secrets(
        &self,
        group: &GroupHandle,
        mut secrets: Vec<GroupSecret>,
    ) -> Result<(), String> {
        let ring = self.ring();
        let in_use = ring.in_use();
        let is_missing = !secrets.iter().any(|it| it.id() == in_use.id);
        if is_missing {
            secrets.push(in_use.secret.clone());
        }
        let ids: Vec<_> = secrets.iter().map(GroupSecret::id).collect();
        if ids != ring.ids() {
            let record = group.stale().state.secret().clone();
            let next = SecretRing::new(secrets, &record).map_err(|error| error.to_string())?;
            tracing::info!("the group secrets are now {}", joined_ids(&ids));
            self.set_ring(group, next);
        }
        if is_missing {
            Err(format!(
                "the secret in use, {}, is not in the file: it is kept in memory until this manager stops; put it back, or `krakend-cluster-manager secret rotate` first",
                in_use.id
            ))
        } else {
            Ok(())
        }
    }

    /// Switches to the secret that the state marks as in use, and renews the certificate when it is due.
    fn refresh(&self, group: &GroupHandle) {
        let record = group.stale().state.secret().clone();
        let ring = self.ring();
        let can_switch_to = |id: &SecretId| *id != ring.in_use().id && ring.contains(*id);
        if let Some(id) = record.in_use.filter(can_switch_to) {
            tracing::info!("the group has switched to the secret {id}");
            self.set_ring(group, ring.with_record(&record));
        }
        let expiry_ms = self.not_after_ms();
        match self.time.fresh_ms() {
            Some(now_ms) if self.lifetime.is_renewal_due(expiry_ms, now_ms) => {
                self.renew(group.identity().manager_id);
                tracing::info!(
                    "this manager's certificate is renewed until {}",
                    clock::rfc3339(self.not_after_ms())
                );
            }
            // Reissue a certificate that is valid for too long, which happens when the group's time has just become known or was
            // set back.
            Some(now_ms) if expiry_ms > now_ms.saturating_add(self.lifetime.lifetime_ms) => {
                self.renew(group.identity().manager_id);
            }
            None if expiry_ms != NO_EXPIRY_MS => self.renew(group.identity().manager_id),
            _ => {}
        }
    }

    /// Returns the id of the secret that the group uses, if this manager does not have it.
    pub fn missing_secret(&self, group: &GroupHandle) -> Option<SecretId> {
        let in_use = group.stale().state.secret().in_use;
        in_use.filter(|id| !self.ring().contains(*id))
    }
}

/// Formats secret ids as a comma-separated list.
pub fn joined_ids(ids: &[SecretId]) -> String {
    let joined_ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    joined_ids.join(", ")
}

/// Issues a manager certificate whose CA is cross-signed by every other CA in the ring, so that two managers trust each other if
/// they share any one secret.
fn tls_material(ring: &SecretRing, id: Uuid, not_after_ms: u64) -> anyhow::Result<TlsMaterial> {
    let others: Vec<_> = ring.cross_signers().map(|it| &it.ca).collect();
    let leaf = ring
        .certifier()
        .ca
        .issue_manager(id, &others, not_after_ms)?;
    Ok(TlsMaterial {
        roots_pem: ring.roots_pem(),
        chain_pem: leaf.chain_pem,
        key_pem: leaf.key_pem,
    })
}

/// Keeps the secrets, the certificate and the gossip keys up to date until the manager stops.
pub async fn run(
    trust: Arc<CredentialStore>,
    group: GroupHandle,
    gossip: GossipHandle,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let mut sighup = signal(SignalKind::hangup())?;
    let mut changes = trust.subscribe();
    let mut next_read = Instant::now() + RELOAD_INTERVAL;
    let mut last_missing = None;
    let mut installed_keyring = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = sighup.recv() => next_read = Instant::now(),
        }
        if Instant::now() >= next_read {
            next_read = Instant::now() + RELOAD_INTERVAL;
            trust.reload_file(&group);
        }
        trust.refresh(&group);
        let state = group.stale().state;
        let keyring = Some((
            state.keyring().revision,
            state.encrypts_initial_gossip_key(),
        ));
        if changes.has_changed().unwrap_or(false) || keyring != installed_keyring {
            installed_keyring = keyring;
            let ring = changes.borrow_and_update().clone();
            gossip.set_keys(gossip_ring(&ring, &state)?);
        }
        let missing = trust.missing_secret(&group);
        if missing != last_missing {
            last_missing = missing;
            if let Some(id) = missing {
                tracing::error!("{}", missing_secret_message(id));
            }
        }
    }
}

/// The message, with advice, for when this manager lacks the secret that the group uses.
pub fn missing_secret_message(id: SecretId) -> String {
    format!(
        "the group uses the secret {id}, which this manager lacks: put it into its secret file as the first line, before the others remove the old one"
    )
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject;

    use super::*;

    fn secret(digit: &str) -> GroupSecret {
        GroupSecret::parse(&digit.repeat(64), "the test").expect("a secret")
    }

    fn presented(ring: &SecretRing) -> TlsMaterial {
        tls_material(ring, Uuid::nil(), 1_800_000_000_000).expect("made")
    }

    fn chain(pem: &str) -> Vec<CertificateDer<'static>> {
        let chain = CertificateDer::pem_slice_iter(pem.as_bytes());
        chain.collect::<Result<_, _>>().expect("certificates")
    }

    fn trusts(ring: &SecretRing, chain: &[CertificateDer<'_>]) -> bool {
        let live = ReloadableTls::new(
            &presented(ring),
            ClientAuthMode::Required,
            TrustedTime::unknown(),
        );
        let verdict = live.expect("usable").verify_client(chain);
        matches!(verdict, CertificateVerdict::Trusted { .. })
    }

    #[test]
    fn a_certificate_is_attributed_to_its_own_secret_while_the_ring_switches() {
        let old = secret("a");
        let new = secret("b");
        let lifetime = CertificateLifetime {
            lifetime_ms: CertificateLifetime::DEFAULT_MS,
        };
        let store =
            CredentialStore::new(vec![new.clone(), old.clone()], None, lifetime).expect("a store");
        let issued = store
            .ring()
            .in_use()
            .ca
            .issue_manager(Uuid::nil(), &[], 1_900_000_000_000);
        let chain = chain(&issued.expect("issued").chain_pem);
        let rotated = ActiveSecretRecord {
            in_use: Some(new.id()),
            former: vec![old.id()],
            ..ActiveSecretRecord::default()
        };
        store
            .ring
            .send_replace(Arc::new(store.ring().with_record(&rotated)));
        assert_eq!(store.verify_node(&chain).expect("trusted").secret, old.id());

        let without_old = SecretRing::new(vec![new], &rotated).expect("a ring");
        store.ring.send_replace(Arc::new(without_old));
        assert!(store.verify_node(&chain).is_err());
    }

    #[test]
    fn managers_in_every_phase_of_a_rotation_trust_each_other() {
        let (old, new) = (secret("a"), secret("b"));
        let both = vec![new.clone(), old.clone()];
        let previous = ActiveSecretRecord::default();
        let after = ActiveSecretRecord {
            in_use: Some(new.id()),
            former: vec![old.id()],
            ..ActiveSecretRecord::default()
        };
        let ring = |secrets: &[GroupSecret], record: &ActiveSecretRecord| {
            SecretRing::new(secrets.to_vec(), record).expect("a ring")
        };
        let phases = [
            ring(std::slice::from_ref(&old), &previous),
            ring(&both, &previous),
            ring(&both, &after),
            ring(std::slice::from_ref(&new), &after),
        ];
        for (index, one) in phases.iter().enumerate() {
            for (other_index, other) in phases.iter().enumerate() {
                let share_no_secret = index.abs_diff(other_index) == 3;
                let pem = presented(other).chain_pem;
                assert_eq!(
                    trusts(one, &chain(&pem)),
                    !share_no_secret,
                    "{index} {other_index}"
                );
            }
        }
        // An attacker with the old secret, and every certificate that managers ever presented, must not be trusted under the new
        // secret alone.
        let forger = &phases[0].in_use().ca;
        let forged = forger
            .issue_manager(Uuid::nil(), &[], 1_900_000_000_000)
            .expect("forged");
        let mut forged = chain(&forged.chain_pem);
        for phase in &phases {
            forged.extend(chain(&presented(phase).chain_pem).into_iter().skip(1));
        }
        assert!(trusts(&phases[2], &forged), "the old secret still counts");
        assert!(!trusts(&phases[3], &forged), "it is removed");
    }
}
