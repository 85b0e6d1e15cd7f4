use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError, RwLock},
};

use rustls::{ClientConfig, ServerConfig, pki_types::CertificateDer};
use tokio_util::sync::CancellationToken;

use super::{
    material::{TlsError, TlsMaterial, client_config, provider, unusable},
    verify::{CertificateVerdict, TrustedTime, TrustedTimeClientVerifier},
};

/// Who may speak to a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuthMode {
    /// Whose certificate leads to a trusted authority; the handshake ends for others.
    Required,
    /// Everybody, with or without a certificate: the service judges it ([`LiveTls::judge`]), and can say why not.
    Optional,
}

/// One end's TLS in both directions. Clones share it: what is set counts from the next handshake on, and a connection
/// whose other end is no longer trusted then is cut. Everything else goes on.
#[derive(Clone)]
pub struct ReloadableTls {
    shared: Arc<ReloadableTlsState>,
}

struct ReloadableTlsState {
    client_auth: ClientAuthMode,
    time: TrustedTime,
    current: RwLock<Arc<TlsConfigs>>,
    /// Connections that stand, with what their callers showed.
    connections: Mutex<Vec<TrackedConnection>>,
}

struct TlsConfigs {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    client_verifier: Arc<TrustedTimeClientVerifier>,
    /// Trust in nothing but the authorities, whatever the time is.
    issuer_verifier: TrustedTimeClientVerifier,
}

struct TrackedConnection {
    chain: Vec<CertificateDer<'static>>,
    cancel: CancellationToken,
}

impl fmt::Debug for ReloadableTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LiveTls").finish_non_exhaustive()
    }
}

impl ReloadableTls {
    /// Lives are judged by `time`, on both sides.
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

    /// Goes on with this. On failure nothing has changed.
    pub fn reload(&self, material: &TlsMaterial) -> Result<(), TlsError> {
        let shared = &self.shared;
        let current = Arc::new(TlsConfigs::new(material, shared.client_auth, &shared.time)?);
        *shared
            .current
            .write()
            .unwrap_or_else(PoisonError::into_inner) = current.clone();
        let mut connections = shared
            .connections
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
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
        current
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// For the next connection from here.
    pub fn client(&self) -> Arc<ClientConfig> {
        self.current().client.clone()
    }

    /// For the next connection to here.
    pub fn server(&self) -> Arc<ServerConfig> {
        self.current().server.clone()
    }

    /// What a caller's certificates prove now.
    pub fn verify_client(&self, chain: &[CertificateDer<'_>]) -> CertificateVerdict {
        self.current().client_verifier.verify_chain(chain)
    }

    /// Follows a connection, to cut it when its caller loses the trust.
    pub(super) fn track_connection(
        &self,
        chain: Vec<CertificateDer<'static>>,
        cancel: CancellationToken,
    ) {
        if chain.is_empty() {
            return;
        }
        let mut connections = self
            .shared
            .connections
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        // Those that ended go when there is no room, so a connection costs a constant on average.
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
        let client_auth = Arc::new(TrustedTimeClientVerifier::new(
            &roots,
            time.clone(),
            strict,
        )?);
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable("TLS set-up"))?
            .with_client_cert_verifier(client_auth.clone())
            .with_single_cert(material.chain()?, material.key()?)
            .map_err(unusable("certificate"))?;
        server.alpn_protocols = vec![b"h2".to_vec()];
        // A resumed session would stand on a certificate that was verified when other authorities held.
        server.send_tls13_tickets = 0;
        server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        Ok(Self {
            server: Arc::new(server),
            client: client_config(material, time.clone())?,
            client_verifier: client_auth,
            issuer_verifier,
        })
    }
}
