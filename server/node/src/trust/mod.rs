//! TLS towards managers: the pinned authority, the node's certificate and its renewal, the connection.

mod client;
mod renew;
mod time;

pub use client::{StoredCertificateError, session_tls};
pub use krakend_proto::join::{
    ConnectError, ManagerConnection, TlsSetupError, connect, enrolment_tls,
};
pub use renew::{CertificateRenewalError, renew};
pub use time::ClusterClock;
