//! TLS code shared by the gateway's listener and its connections to backends.

mod file_check;
mod files;
mod protocols;

pub use file_check::check_files;
pub use files::{FileChangeStamps, load_certificates, load_certified_key, message_with_path};
#[cfg(test)]
pub use protocols::TlsVersion;
pub use protocols::{TlsError, TlsProtocols, TlsSectionNames, is_true, strings};
