//! Who may speak to whom: the group's secrets, and everything that derives from them.
//!
//! By HKDF, each with a label of its own: the certificate authority (which join tokens pin), the key that signs leases, gossip
//! keys, the texts of tokens, the seals of browsers' sessions, and the key for licences where none is configured. So managers with
//! a secret in common trust each other before there is any state, and nothing of it has to be sent.
//!
//! A rotation may stop anywhere: in each of its steps one secret in common is enough ([`Ring::certifier`]).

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
pub use group_ca::{CertifiedRole, GroupCa, not_after_ms, role_of};
pub use https_ca::HttpsCa;
pub use invalid_token::InvalidTokenReason;
pub use join_token::JoinToken;
pub use lease::LeaseSigner;
pub use secret::{GroupSecret, GroupSecretError, MAX_SECRETS};
pub use secret_ring::{SecretKeys, SecretRing};
pub use store::{TrustStore, joined_ids, missing_secret_message, run};
