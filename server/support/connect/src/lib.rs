//! Outgoing connections, as the gateway, the manager and the command line open them: through the
//! proxies that the environment names, and with Go's rules for trusting a certificate.

mod ca_pin;
pub mod certificate;
mod client;
mod crypto;
mod dial;
mod proxies;
mod stream;
mod verifier;

pub use ca_pin::{CaPin, PinnedVerifier};
pub use client::{HttpClient, TunnelClient};
pub use crypto::crypto_provider;
pub use dial::{BoxError, Dialer, open, tls_handshake};
pub use proxies::{ForwardProxies, ForwardProxy};
pub use stream::OutboundStream;
pub use verifier::{ServerVerifier, system_certificates};
