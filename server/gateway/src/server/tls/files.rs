//! Loads certificates and keys from their files, and builds the rustls server configuration.

use std::sync::Arc;

use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::client_verifier::ClientVerifier;
use crate::config::tls::server_settings::{ClientCaSettings, KeyPairFiles, TlsSettings};
use crate::config::tls::{self, FileChangeStamps, TlsError, load_certificates, message_with_path};

/// The period in which a certificate is valid, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateValidity {
    /// Its start.
    pub not_before_ms: u64,
    /// Its end.
    pub not_after_ms: u64,
}

impl CertificateValidity {
    /// Reads the first certificate of a PEM file. Returns `None` if it has none.
    pub fn from_pem(pem: &[u8]) -> Option<Self> {
        Self::from_der(&CertificateDer::from_pem_slice(pem).ok()?)
    }

    fn from_der(certificate: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let to_ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000);
        Some(Self {
            not_before_ms: to_ms(parsed.validity().not_before.timestamp()),
            not_after_ms: to_ms(parsed.validity().not_after.timestamp()),
        })
    }
}

/// A port's TLS settings, together with the loaded contents of the files that they name.
#[derive(Clone, Debug)]
pub struct LoadedServerTls {
    settings: TlsSettings,
    pub(in crate::server) config: Arc<ServerConfig>,
    /// Of the certificate that expires first.
    pub(in crate::server) validity: Option<CertificateValidity>,
    stamps: FileChangeStamps,
    /// The contents of `ca_certs`.
    client_cas: Vec<CertificateDer<'static>>,
}

impl LoadedServerTls {
    /// Loads the files that the settings name. May block on disk I/O.
    pub fn load(settings: TlsSettings) -> Result<Self, TlsError> {
        // Record the files' versions before reading them, so that a file that changes meanwhile is reloaded later.
        let stamps = stamps(&settings);
        let client_cas = client_cas(&settings)?;
        let provider = settings.protocols.provider();
        let keys = settings.keys.iter().map(|it| load_key_pair(it, &provider));
        let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
        let validities = keys
            .iter()
            .filter_map(|it| CertificateValidity::from_der(it.end_entity_cert().ok()?));
        let validity = validities.min_by_key(|it| it.not_after_ms);
        let config = Arc::new(server_config(&settings, keys, &client_cas)?);
        Ok(Self {
            settings,
            config,
            validity,
            stamps,
            client_cas,
        })
    }

    pub(in crate::server) fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    /// Whether `ca_certs` still contains every CA that it had when `earlier` was loaded.
    pub(in crate::server) fn has_all_cas_of(&self, earlier: &Self) -> bool {
        let mut earlier = earlier.client_cas.iter();
        earlier.all(|it| self.client_cas.contains(it))
    }

    /// Whether a file has changed since it was read.
    pub(in crate::server) fn have_files_changed(&self) -> bool {
        stamps(&self.settings) != self.stamps
    }
}

fn stamps(settings: &TlsSettings) -> FileChangeStamps {
    let keys = settings.keys.iter();
    let keys = keys.flat_map(|pair| [&pair.certificate, &pair.key]);
    let ca_files = settings
        .client_cas
        .iter()
        .flat_map(|clients| &clients.files);
    FileChangeStamps::read(keys.chain(ca_files))
}

fn server_config(
    settings: &TlsSettings,
    keys: Vec<Arc<CertifiedKey>>,
    client_cas: &[CertificateDer<'static>],
) -> Result<ServerConfig, TlsError> {
    let provider = settings.protocols.provider();
    let certificates = ServerCertResolver(keys);
    let to_error = |error: rustls::Error| TlsError::new("tls", error.to_string());
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&settings.protocols.versions())
        .map_err(to_error)?;
    let builder = match &settings.client_cas {
        None => builder.with_no_client_auth(),
        Some(ca_settings) => {
            let anchors = trust_anchors(ca_settings, client_cas, &settings.keys)?;
            let verifier = ClientVerifier::new(anchors, provider);
            let to_error = |error| TlsError::new("tls.ca_certs", format!("{error}"));
            builder.with_client_cert_verifier(Arc::new(verifier.map_err(to_error)?))
        }
    };
    let mut config = builder.with_cert_resolver(Arc::new(certificates));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.ticketer = ring::Ticketer::new().map_err(to_error)?;
    Ok(config)
}

fn load_key_pair(
    pair: &KeyPairFiles,
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>, TlsError> {
    let setting_path = |key: &str| format!("{}.{key}", pair.setting_path);
    tls::load_certified_key(
        &pair.certificate,
        &setting_path("public_key"),
        &pair.key,
        &setting_path("private_key"),
        provider,
    )
}

fn client_cas(settings: &TlsSettings) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let mut cas = Vec::new();
    for path in settings.client_cas.iter().flat_map(|it| &it.files) {
        for certificate in load_certificates(path, "tls.ca_certs")? {
            let parsed = RootCertStore::empty().add(certificate.clone());
            parsed.map_err(|error| {
                TlsError::new("tls.ca_certs", message_with_path(path, &error.to_string()))
            })?;
            cas.push(certificate);
        }
    }
    Ok(cas)
}

/// The trust anchors for client certificates. As in KrakenD, these are the system's CAs, the configured CAs, and the gateway's
/// own certificates.
fn trust_anchors(
    ca_settings: &ClientCaSettings,
    configured: &[CertificateDer<'static>],
    keys: &[KeyPairFiles],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let mut anchors = Vec::new();
    if ca_settings.trusts_system_cas {
        anchors.extend(krakend_connect::system_certificates());
    }
    anchors.extend_from_slice(configured);
    for pair in keys {
        anchors.extend(load_certificates(&pair.certificate, &pair.setting_path)?);
    }
    Ok(anchors)
}

/// Chooses the server certificate as Go does: the first one that matches the client's SNI name and signature schemes, or else the
/// first one.
#[derive(Debug)]
struct ServerCertResolver(Vec<Arc<CertifiedKey>>);

impl ResolvesServerCert for ServerCertResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let usable = |it: &&Arc<CertifiedKey>| {
            let scheme = it.key.choose_scheme(hello.signature_schemes());
            scheme.is_some()
        };
        let name = hello.server_name();
        let name = name.and_then(|name| ServerName::try_from(name).ok());
        let matches_name = |it: &&Arc<CertifiedKey>| {
            let parsed = it.end_entity_cert().ok().map(ParsedCertificate::try_from);
            let parsed = parsed.and_then(Result::ok);
            let both = parsed.zip(name.as_ref());
            both.is_some_and(|(parsed, name)| verify_server_name(&parsed, name).is_ok())
        };
        let candidates = || self.0.iter().filter(usable);
        let chosen = candidates()
            .find(matches_name)
            .or_else(|| candidates().next());
        chosen.or(self.0.first()).cloned()
    }
}
