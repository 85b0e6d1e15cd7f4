//! Tracks which group secret is in use, and plans the steps of a rotation. The state stores only the ids of secrets.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{DigestError, ManagerId, Millis};

/// Id of a group secret: 8 bytes that are derived from the secret but reveal nothing about it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SecretId(pub [u8; 8]);

impl fmt::Display for SecretId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for SecretId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretId({self})")
    }
}

impl FromStr for SecretId {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Pad the id with zeros to reuse the digest parser.
        let digest: crate::Digest = format!("{text}{}", "0".repeat(48)).parse()?;
        let mut id = [0; 8];
        id.copy_from_slice(&digest.0[..8]);
        Ok(Self(id))
    }
}

/// Identifies the group secret used for signing, sealing and issuing certificates. Other secrets that the managers have are still
/// accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveSecretRecord {
    /// `None` until the group records a choice. Until then, each manager uses its oldest secret.
    pub in_use: Option<SecretId>,
    pub since_ms: Millis,
    pub by: String,
    /// Previously used secrets, most recent first. A newer CA must never cross-sign the CA of one of these.
    pub former: Vec<SecretId>,
}

/// Certificates with which one secret's HTTPS CA vouches for a newer one's. API tokens pin the CA
/// of their creation, and these outlive its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaSuccession {
    pub from: SecretId,
    pub to: SecretId,
    pub certificates_pem: String,
}

impl CaSuccession {
    /// Each adds a kilobyte to a TLS handshake, which clients limit to 64 KiB.
    pub const MAX_RECORDS: usize = 48;
}

impl ActiveSecretRecord {
    const MAX_FORMER: usize = 8;

    /// Returns the record after a rotation to the secret `id`.
    pub(crate) fn rotated_to(&self, id: SecretId, since_ms: Millis, by: &str) -> Self {
        let used = self.in_use.iter().chain(&self.former);
        let former = used.copied().filter(|it| *it != id);
        Self {
            in_use: Some(id),
            since_ms,
            by: by.into(),
            former: former.take(Self::MAX_FORMER).collect(),
        }
    }
}

/// The issuer and expiry of a node's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCertificateInfo {
    /// The group secret whose CA signed the certificate.
    pub secret: SecretId,
    pub not_after_ms: Millis,
}

/// The group secrets that one manager is known to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagerSecrets {
    pub id: ManagerId,
    pub name: String,
    pub voter: bool,
    /// The ids of the secrets, newest first, or `None` if the manager has not reported them.
    pub secrets: Option<Vec<SecretId>>,
}

impl ManagerSecrets {
    fn lacks(&self, id: SecretId) -> bool {
        self.secrets
            .as_ref()
            .is_none_or(|secrets| !secrets.contains(&id))
    }
}

/// Returns the voters that are not known to have a secret. The group must not switch to the secret until there are none.
pub fn voters_without(id: SecretId, managers: &[ManagerSecrets]) -> Vec<&ManagerSecrets> {
    let voters = managers.iter().filter(|manager| manager.voter);
    voters.filter(|manager| manager.lacks(id)).collect()
}

/// Counts the nodes, join tokens and gossip keys that still depend on a secret that is no longer in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SecretDependents {
    /// Nodes whose certificate was signed by this secret's CA, or whose certificate is unknown.
    pub nodes: usize,
    /// Usable join tokens that pin this secret's CA.
    pub join_tokens: usize,
    /// Installed gossip keys that are derived from this secret.
    pub gossip_keys: usize,
}

/// The operator's next step in rotating the group secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretRotationStep {
    /// Nothing to do: every manager has only the secret that is in use.
    Nothing,
    /// Add the new secret to the secret files of these managers.
    Add { id: SecretId, to: Vec<String> },
    /// Every voter has the new secret, so switch to it.
    Rotate { id: SecretId },
    /// Wait, because the old secret is still needed.
    Wait {
        id: SecretId,
        dependents: SecretDependents,
    },
    /// The old secret is no longer needed, so remove it from the secret files of these managers.
    Remove { id: SecretId, from: Vec<String> },
}

/// Returns a secret that a manager has in its first line, and that the group has never used.
pub fn incoming_secret(
    in_use: SecretId,
    former: &[SecretId],
    managers: &[ManagerSecrets],
) -> Option<SecretId> {
    managers
        .iter()
        .filter(|manager| !manager.lacks(in_use))
        .filter_map(|manager| manager.secrets.as_ref()?.first().copied())
        .find(|id| *id != in_use && !former.contains(id))
}

/// Returns the next step of a rotation to the secret `newest`. `dependents` counts the remaining users of a secret.
pub fn next_secret_step(
    in_use: SecretId,
    newest: SecretId,
    managers: &[ManagerSecrets],
    dependents: impl Fn(SecretId) -> SecretDependents,
) -> SecretRotationStep {
    if newest != in_use {
        let lacking = voters_without(newest, managers);
        return if lacking.is_empty() {
            SecretRotationStep::Rotate { id: newest }
        } else {
            SecretRotationStep::Add {
                id: newest,
                to: lacking.iter().map(|it| it.name.clone()).collect(),
            }
        };
    }
    let lacking: Vec<_> = managers.iter().filter(|it| it.lacks(in_use)).collect();
    if !lacking.is_empty() {
        return SecretRotationStep::Add {
            id: in_use,
            to: lacking.iter().map(|it| it.name.clone()).collect(),
        };
    }
    let secrets = managers.iter().flat_map(|it| it.secrets.iter().flatten());
    let Some(old) = secrets.copied().find(|id| *id != in_use) else {
        return SecretRotationStep::Nothing;
    };
    let remaining = dependents(old);
    if remaining != SecretDependents::default() {
        return SecretRotationStep::Wait {
            id: old,
            dependents: remaining,
        };
    }
    let has_old = |it: &&ManagerSecrets| {
        it.secrets
            .as_ref()
            .is_some_and(|secrets| secrets.contains(&old))
    };
    SecretRotationStep::Remove {
        id: old,
        from: managers
            .iter()
            .filter(has_old)
            .map(|it| it.name.clone())
            .collect(),
    }
}

/// The lifetime of a node certificate, which determines when it is renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateLifetime {
    pub lifetime_ms: Millis,
}

impl CertificateLifetime {
    /// The default lifetime of 30 days.
    pub const DEFAULT_MS: Millis = 30 * 86_400_000;

    /// How long after expiry a certificate is still accepted, for renewal only. This lets a machine that was switched off rejoin
    /// without an operator.
    pub const GRACE_MS: Millis = 90 * 86_400_000;

    /// Whether the certificate should be renewed, because at most a third of its lifetime remains.
    pub fn is_renewal_due(&self, not_after_ms: Millis, now: Millis) -> bool {
        now.saturating_add(self.lifetime_ms / 3) >= not_after_ms
    }

    /// Whether renewal appears to be failing, because at most a sixth of the lifetime remains.
    pub fn is_renewal_overdue(&self, not_after_ms: Millis, now: Millis) -> bool {
        now.saturating_add(self.lifetime_ms / 6) >= not_after_ms
    }

    /// Whether an expired certificate may still be exchanged for a new one.
    pub fn may_renew(not_after_ms: Millis, now: Millis) -> bool {
        now < not_after_ms.saturating_add(Self::GRACE_MS)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const OLD: SecretId = SecretId([1; 8]);
    const NEW: SecretId = SecretId([2; 8]);

    fn manager(number: u128, secrets: Option<&[SecretId]>) -> ManagerSecrets {
        ManagerSecrets {
            id: Uuid::from_u128(number),
            name: format!("manager-{number}"),
            voter: true,
            secrets: secrets.map(<[_]>::to_vec),
        }
    }

    fn step(
        in_use: SecretId,
        newest: SecretId,
        secrets: &[Option<&[SecretId]>],
    ) -> SecretRotationStep {
        step_with_dependents(in_use, newest, secrets, SecretDependents::default())
    }

    fn step_with_dependents(
        in_use: SecretId,
        newest: SecretId,
        secrets: &[Option<&[SecretId]>],
        dependents: SecretDependents,
    ) -> SecretRotationStep {
        let managers: Vec<_> = (1u128..)
            .zip(secrets)
            .map(|(n, it)| manager(n, *it))
            .collect();
        next_secret_step(in_use, newest, &managers, |_| dependents)
    }

    #[test]
    fn a_rotation_goes_from_step_to_step() {
        let (old, both): (&[_], &[_]) = (&[OLD], &[NEW, OLD]);
        let only_new: &[_] = &[NEW];
        assert_eq!(step(OLD, OLD, &[Some(old); 2]), SecretRotationStep::Nothing);
        let add = |id, to: &[&str]| SecretRotationStep::Add {
            id,
            to: to.iter().map(|it| (*it).into()).collect(),
        };
        let half = [Some(both), Some(old)];
        assert_eq!(step(OLD, NEW, &half), add(NEW, &["manager-2"]));
        let silent = [Some(both), None];
        assert_eq!(
            step(OLD, NEW, &silent),
            add(NEW, &["manager-2"]),
            "not known"
        );
        assert_eq!(
            step(OLD, NEW, &[Some(both); 2]),
            SecretRotationStep::Rotate { id: NEW }
        );
        let dependents = SecretDependents {
            nodes: 1,
            join_tokens: 0,
            gossip_keys: 0,
        };
        let wait = SecretRotationStep::Wait {
            id: OLD,
            dependents,
        };
        assert_eq!(
            step_with_dependents(NEW, NEW, &[Some(both); 2], dependents),
            wait
        );
        let remove = SecretRotationStep::Remove {
            id: OLD,
            from: vec!["manager-2".into()],
        };
        assert_eq!(step(NEW, NEW, &[Some(only_new), Some(both)]), remove);
        assert_eq!(
            step(NEW, NEW, &[Some(only_new); 2]),
            SecretRotationStep::Nothing
        );
    }

    #[test]
    fn a_manager_without_the_secret_in_use_must_add_it_before_the_old_one_is_removed() {
        let (old, both): (&[_], &[_]) = (&[OLD], &[NEW, OLD]);
        let step = step(NEW, NEW, &[Some(both), Some(old)]);
        let to = vec!["manager-2".into()];
        assert_eq!(step, SecretRotationStep::Add { id: NEW, to });
    }

    #[test]
    fn a_new_secret_is_noticed_on_any_manager_and_a_former_one_is_not_new() {
        let managers = [manager(1, Some(&[OLD])), manager(2, Some(&[NEW, OLD]))];
        assert_eq!(incoming_secret(OLD, &[], &managers), Some(NEW));
        assert_eq!(incoming_secret(OLD, &[NEW], &managers), None);
        assert_eq!(incoming_secret(NEW, &[], &managers), None);
    }

    #[test]
    fn a_learner_does_not_hold_a_rotation_up_and_a_silent_voter_does() {
        let both: &[_] = &[NEW, OLD];
        let mut managers = vec![manager(1, Some(both)), manager(2, None)];
        assert_eq!(voters_without(NEW, &managers).len(), 1);
        managers[1].voter = false;
        assert!(voters_without(NEW, &managers).is_empty());
    }

    #[test]
    fn a_certificate_is_renewed_in_its_last_third_and_for_a_while_after_its_end() {
        let lifetime = CertificateLifetime { lifetime_ms: 30 };
        assert!(
            !lifetime.is_renewal_due(100, 89)
                && lifetime.is_renewal_due(100, 90)
                && lifetime.is_renewal_due(100, 300)
        );
        assert!(!lifetime.is_renewal_overdue(100, 94) && lifetime.is_renewal_overdue(100, 95));
        let end = 1_000 + CertificateLifetime::GRACE_MS;
        assert!(CertificateLifetime::may_renew(1_000, end - 1));
        assert!(!CertificateLifetime::may_renew(1_000, end));
    }

    #[test]
    fn a_secret_id_round_trips_through_text() {
        let id = SecretId([0, 1, 2, 3, 250, 251, 252, 253]);
        assert_eq!(id.to_string(), "00010203fafbfcfd");
        assert_eq!(id.to_string().parse(), Ok(id));
        assert!("00010203".parse::<SecretId>().is_err());
    }
}
