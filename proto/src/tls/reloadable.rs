//! Client and server TLS configurations that can be reloaded while connections are open.

use std::{fmt, sync::Arc};

use parking_lot::{Mutex, RwLock};
use rustls::{ClientConfig, ServerConfig, pki_types::CertificateDer};
use tokio_util::sync::CancellationToken;

use super::{
    material::{TlsError, TlsMaterial, client_config, provider, unusable},
    verify::{CertificateVerdict, TrustedTime, TrustedTimeClientVerifier},
};

/// Whether a port requires a trusted client certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuthMode {
    /// The handshake fails unless the client's certificate chains to a trusted CA.
    Required,
    /// Any client may connect, with or without a certificate. The service checks the certificate itself
    /// ([`ReloadableTls::verify_client`]), so it can explain a rejection.
    Optional,
}

/// The TLS configuration for incoming and outgoing connections, shared by all clones. A reload applies from the next handshake
/// on, and aborts the connections whose client is no longer trusted. Other connections stay open.
#[derive(Clone)]
pub struct ReloadableTls {
    shared: Arc<ReloadableTlsState>,
}

struct ReloadableTlsState {
    client_auth: ClientAuthMode,
    time: TrustedTime,
    current: RwLock<Arc<TlsConfigs>>,
    /// The open connections, with the certificate chains that their clients presented.
    connections: Mutex<Vec<TrackedConnection>>,
}

struct TlsConfigs {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    client_verifier: Arc<TrustedTimeClientVerifier>,
    /// Checks only that a chain leads to a trusted CA, and ignores validity periods.
    issuer_verifier: TrustedTimeClientVerifier,
}

struct TrackedConnection {
    chain: Vec<CertificateDer<'static>>,
    cancel: CancellationToken,
}

impl fmt::Debug for ReloadableTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReloadableTls").finish_non_exhaustive()
    }
}

impl ReloadableTls {
    /// Builds the configuration. The validity periods of both client and server certificates are checked against `time`.
    pub fn new(
        material: &TlsMaterial,
        client_auth: ClientAuthMode,
        time: TrustedTime,
    ) -> Result<Self, TlsError> {
        let current = TlsConfigs::new(material, client_auth, &time)?;
        let shared = ReloadableTlsState {
            client_auth,
            time,
            current: RwLock::new(Arc::new(current)),
            connections: Mutex::default(),
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Switches to new certificates and CAs. On failure, the previous configuration stays in effect.
    pub fn reload(&self, material: &TlsMaterial) -> Result<(), TlsError> {
        let shared = &self.shared;
        let current = Arc::new(TlsConfigs::new(material, shared.client_auth, &shared.time)?);
        *shared.current.write() = current.clone();
        let mut connections = shared.connections.lock();
        connections.retain(|it| !it.cancel.is_cancelled());
        for it in connections.iter() {
            if matches!(
                current.issuer_verifier.verify_chain(&it.chain),
                CertificateVerdict::Unknown { .. }
            ) {
                it.cancel.cancel();
            }
        }
        Ok(())
    }

    fn current(&self) -> Arc<TlsConfigs> {
        let current = &self.shared.current;
        current.read().clone()
    }

    /// Returns the configuration for the next outgoing connection.
    pub fn client(&self) -> Arc<ClientConfig> {
        self.current().client.clone()
    }

    /// Returns the configuration for the next incoming connection.
    pub fn server(&self) -> Arc<ServerConfig> {
        self.current().server.clone()
    }

    /// Verifies a client's certificate chain against the current CAs and time.
    pub fn verify_client(&self, chain: &[CertificateDer<'_>]) -> CertificateVerdict {
        self.current().client_verifier.verify_chain(chain)
    }

    /// Tracks a connection, so that it can be aborted when its client's CA is no longer trusted.
    pub(super) fn track_connection(
        &self,
        chain: Vec<CertificateDer<'static>>,
        cancel: CancellationToken,
    ) {
        if chain.is_empty() {
            return;
        }
        let mut connections = self.shared.connections.lock();
        // Prune closed connections only when the vector is full, so that the amortised cost per connection is constant.
        if connections.len() == connections.capacity() {
            connections.retain(|it| !it.cancel.is_cancelled());
        }
        connections.push(TrackedConnection { chain, cancel });
    }
}

impl TlsConfigs {
    fn new(
        material: &TlsMaterial,
        client_auth: ClientAuthMode,
        time: &TrustedTime,
    ) -> Result<Self, TlsError> {
        let roots = material.roots()?;
        let strict = client_auth == ClientAuthMode::Required;
        let issuer_verifier = TrustedTimeClientVerifier::new(&roots, TrustedTime::unknown(), true)?;
        let client_verifier = Arc::new(TrustedTimeClientVerifier::new(
            &roots,
            time.clone(),
            strict,
        )?);
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable("TLS set-up"))?
            .with_client_cert_verifier(client_verifier.clone())
            .with_single_cert(material.chain()?, material.key()?)
            .map_err(unusable("certificate"))?;
        server.alpn_protocols = vec![b"h2".to_vec()];
        // Disable session resumption: a resumed session would rely on a certificate that was verified against an earlier set of
        // CAs.
        server.send_tls13_tickets = 0;
        server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        Ok(Self {
            server: Arc::new(server),
            client: client_config(material, time.clone())?,
            client_verifier,
            issuer_verifier,
        })
    }
}
