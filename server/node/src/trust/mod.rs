//! TLS connections to managers: the pinned CA, the node's certificate and its renewal.

mod client;
mod renew;
mod time;

pub use client::{StoredCertificateError, session_tls};
pub use krakend_proto::join::{
    ConnectError, ManagerConnection, TlsSetupError, connect, enrolment_tls, handshake,
};
pub use renew::{CertificateRenewalError, renew};
pub use time::ClusterClock;
