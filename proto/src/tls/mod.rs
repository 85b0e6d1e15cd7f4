//! TLS whose configuration can be replaced at run time, so that certificates can be renewed and CAs added or removed.

mod accept;
mod cancellable_stream;
mod connect;
mod material;
mod reloadable;
mod verify;

#[cfg(test)]
mod tests;

pub use accept::accept;
pub use cancellable_stream::CancellableStream;
pub use connect::{connect, is_untrusted};
pub(crate) use material::provider;
pub use material::{TlsError, TlsMaterial, client_config};
pub use reloadable::{ClientAuthMode, ReloadableTls};
pub use rustls::pki_types::CertificateDer;
pub(crate) use verify::verify_at;
pub use verify::{CertificateVerdict, TrustedTime};
