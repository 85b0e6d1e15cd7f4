//! TLS on a gateway's port, as KrakenD's section `tls` describes it.

mod client_verifier;
mod files;

pub use files::{CertificateValidity, LoadedServerTls};
