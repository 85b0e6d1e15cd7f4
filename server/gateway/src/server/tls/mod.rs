//! TLS on a gateway's port, as KrakenD's section `tls` describes it.

mod client_verifier;
mod files;
mod settings;

pub use files::{CertificateValidity, LoadedServerTls};
pub use settings::TlsSettings;
