//! TLS code shared by the gateway's listener and its connections to backends.

mod files;
mod protocols;
pub mod server_settings;

pub use files::{FileChangeStamps, load_certificates, load_certified_key, message_with_path};
#[cfg(test)]
pub use protocols::TlsVersion;
pub use protocols::{TlsError, TlsProtocols, TlsSectionNames, is_true, strings};
