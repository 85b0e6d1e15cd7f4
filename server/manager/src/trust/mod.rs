//! Who may speak to whom: the group's secrets, and everything that derives from them.
//!
//! By HKDF, each with a label of its own: the certificate authority (which join tokens pin), the key that signs leases, gossip
//! keys, the texts of tokens, the seals of browsers' sessions, and the key for licences where none is configured. So managers with
//! a secret in common trust each other before there is any state, and nothing of it has to be sent.
//!
//! A rotation may stop anywhere: in each of its steps one secret in common is enough ([`Ring::certifier`]).

mod authority;
mod ended;
mod gossip;
mod join_token;
mod keep;
mod keyring;
mod lease;
mod secret;
mod web;

pub use authority::{Authority, CertifiedRole, not_after_ms, role_of};
pub use ended::Ended;
pub use gossip::{gossip_keys, gossip_ring};
pub use join_token::JoinToken;
pub use keep::{Trust, keep, missing_text, names};
pub use keyring::{Held, Ring};
pub use lease::LeaseSigner;
pub use secret::{GroupSecret, MAX_SECRETS, SecretError};
pub use web::WebAuthority;
