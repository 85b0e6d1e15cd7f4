//! Derives the gossip keys from the group secrets. The state stores only their ids and salts.

use krakend_domain::{ClusterState, GossipKeyring};
use krakend_gossip::{KeyRing, PacketKey};
use zeroize::Zeroizing;

use super::SecretRing;

/// A gossip key in the form that is sent to nodes.
pub struct GossipKey {
    pub bytes: Zeroizing<[u8; 32]>,
    pub encrypts: bool,
}

/// Returns all accepted keys, starting with the one in use. Never empty: if no installed key can be derived because its group
/// secret is gone, the initial keys are used so that gossip continues.
pub fn gossip_keys(ring: &SecretRing, state: &ClusterState) -> Vec<GossipKey> {
    derive_keys(ring, state.keyring(), state.encrypts_initial_gossip_key())
}

fn derive_keys(
    ring: &SecretRing,
    keyring: &GossipKeyring,
    encrypts_initial: bool,
) -> Vec<GossipKey> {
    let installed = keyring.keys.iter().filter_map(|record| {
        let secret_keys = ring
            .all()
            .find(|secret_keys| secret_keys.id == record.secret)?;
        let key = GossipKey {
            bytes: secret_keys.installed_gossip_key(&record.salt),
            encrypts: record.encrypts,
        };
        Some((Some(record.id), key))
    });
    let initial = ring.all().map(|secret_keys| {
        let key = GossipKey {
            bytes: secret_keys.gossip_key(),
            encrypts: encrypts_initial,
        };
        (None, key)
    });
    let mut keys: Vec<_> = installed.collect();
    if !keyring.initial_removed || keys.is_empty() {
        keys.extend(initial);
    }
    // The sort is stable, so the initial keys stay in the order of their secrets.
    keys.sort_by_key(|(id, _)| *id != keyring.in_use);
    keys.truncate(KeyRing::MAX_KEYS);
    keys.into_iter().map(|(_, key)| key).collect()
}

/// Returns the keys of `gossip_keys` as a key ring for this manager's own gossip.
pub fn gossip_ring(ring: &SecretRing, state: &ClusterState) -> anyhow::Result<KeyRing> {
    let keys = gossip_keys(ring, state);
    let keys = keys.iter().map(|key| {
        if key.encrypts {
            PacketKey::encrypting(*key.bytes)
        } else {
            PacketKey::new(*key.bytes)
        }
    });
    Ok(KeyRing::new(keys.collect())?)
}

#[cfg(test)]
mod tests {
    use krakend_domain::{ActiveSecretRecord, GatewayKind, GossipKeyId, GossipKeyRecord};

    use super::*;
    use crate::test_support::TestGroup;
    use crate::trust::GroupSecret;

    fn ring() -> SecretRing {
        let secret = GroupSecret::parse(&"a".repeat(64), "the test").expect("a secret");
        SecretRing::new(vec![secret], &ActiveSecretRecord::default()).expect("a ring")
    }

    fn installed(ring: &SecretRing, byte: u8) -> GossipKeyRecord {
        GossipKeyRecord {
            id: GossipKeyId([byte; 8]),
            secret: ring.in_use().id,
            salt: [byte; 32],
            encrypts: byte == 2,
            installed_ms: 1,
            by: "admin".into(),
            revision: 1,
        }
    }

    #[test]
    fn the_key_in_use_is_the_first_and_salts_make_different_keys() {
        let ring = ring();
        let mut state = GossipKeyring::default();
        let initial = *derive_keys(&ring, &state, false)[0].bytes;
        assert_eq!(initial, *ring.in_use().gossip_key(), "as before any ring");
        state.keys = vec![installed(&ring, 1), installed(&ring, 2)];
        let keys = derive_keys(&ring, &state, false);
        assert_eq!((keys.len(), *keys[0].bytes), (3, initial));
        state.in_use = Some(GossipKeyId([2; 8]));
        let keys = derive_keys(&ring, &state, false);
        assert!(keys[0].encrypts && *keys[0].bytes != *keys[1].bytes);
        assert_eq!(*keys[2].bytes, initial);
        state.initial_removed = true;
        assert_eq!(derive_keys(&ring, &state, false).len(), 2);
    }

    #[test]
    fn a_new_group_encrypts_its_gossip() {
        let group = TestGroup::bootstrapped(GatewayKind::Embedded);
        assert!(gossip_keys(&ring(), &group.state)[0].encrypts);
    }

    #[test]
    fn where_no_key_can_be_derived_the_initial_one_stays() {
        let ring = ring();
        let lost = GossipKeyRecord {
            secret: krakend_domain::SecretId([9; 8]),
            ..installed(&ring, 1)
        };
        let state = GossipKeyring {
            in_use: Some(lost.id),
            keys: vec![lost],
            initial_removed: true,
            ..GossipKeyring::default()
        };
        let keys = derive_keys(&ring, &state, false);
        assert_eq!(*keys[0].bytes, *ring.in_use().gossip_key());
    }
}
