//! The way into a group for a machine that has nothing but a join token or a join secret: their texts, the pinned authority, and
//! the connection to a manager's node port.

mod channel;
mod discover;
mod pin;
mod secret;
mod token;

pub use channel::{ConnectError, ManagerConnection, connect};
pub use discover::{DiscoverError, DiscoveryResult, NONCE_BYTES, discover};
pub use pin::{PinnedCaVerifier, TlsSetupError, enrolment_tls};
pub use secret::{JoinSecret, MIN_SECRET_CHARS, ShortSecretError};
pub use token::{JoinRole, JoinToken, JoinTokenError, JoinTokenPayload};

/// The DNS name in every manager's certificate. Addresses prove nothing.
pub const SERVER_NAME: &str = "manager.krakend-cluster";
