//! Lets a machine that has only a join token or a join secret join a group. Covers the text formats of both, CA pinning, and the
//! connection to a manager's node port.

mod channel;
mod dialer;
mod discover;
mod pin;
mod read_activity;
mod secret;
mod token;

pub use channel::{ConnectError, ManagerConnection, connect, dial, handshake};
pub use dialer::{ByteStream, DialedStream, DirectDialer, ManagerDialer};
pub use discover::{DiscoverError, DiscoveryResult, NONCE_BYTES, discover};
pub use pin::{PinnedCaVerifier, TlsSetupError, enrolment_tls};
pub use read_activity::ReadActivity;
pub use secret::{JoinSecret, MIN_SECRET_CHARS, ShortSecretError};
pub use token::{JoinRole, JoinToken, JoinTokenError, JoinTokenPayload};

/// The DNS name in every manager's certificate. Clients verify this name, because an address does not prove that a server is a
/// manager.
pub const SERVER_NAME: &str = "manager.krakend-cluster";
