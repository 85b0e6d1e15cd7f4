//! Authentication within the cluster: the group secrets, and the keys derived from them.
//!
//! HKDF derives each of these with its own label: the CA (which join tokens pin), the lease signing key, gossip keys, token
//! texts, the keys that seal browser sessions, and the default licence key. Managers that share a secret therefore trust each
//! other before any state exists, and none of these keys has to be sent between them.
//!
//! A rotation can safely stop at any step, because one shared secret is always enough ([`SecretRing::certifier`]).

mod gossip;
mod group_ca;
mod https_ca;
mod invalid_token;
mod join_token;
mod lease;
mod secret;
mod secret_ring;
mod store;

pub use gossip::{gossip_keys, gossip_ring};
pub use group_ca::{CertificateRoleError, CertifiedRole, GroupCa, not_after_ms, role_of};
pub use https_ca::HttpsCa;
pub use invalid_token::InvalidTokenReason;
pub use join_token::JoinToken;
pub use lease::LeaseSigner;
pub use secret::{GroupSecret, GroupSecretError, MAX_SECRETS};
pub use secret_ring::{DerivedSecretKeys, SecretRing};
pub use store::{CredentialStore, MissingSecretError, joined_ids, missing_secret_message, run};
