//! Certificates and keys from their files to what rustls serves with.

use std::sync::Arc;

use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};

use super::client_verifier::ClientVerifier;
use super::settings::{Authorities, KeyFiles, TlsSettings};
use crate::tls::{self, Stamps, TlsError, certificates, named};

/// Settings of TLS with the files that they name.
#[derive(Clone, Debug)]
pub struct Tls {
    settings: TlsSettings,
    pub(in crate::server) config: Arc<ServerConfig>,
    stamps: Stamps,
    /// The contents of `ca_certs`.
    client_authorities: Vec<CertificateDer<'static>>,
}

impl Tls {
    /// Reads the files. May wait for the disk.
    pub fn load(settings: TlsSettings) -> Result<Self, TlsError> {
        // Before the files: one that changes meanwhile is read once more.
        let stamps = stamps(&settings);
        let client_authorities = client_authorities(&settings)?;
        let config = Arc::new(server_config(&settings, &client_authorities)?);
        Ok(Self {
            settings,
            config,
            stamps,
            client_authorities,
        })
    }

    pub(in crate::server) fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    /// Whether no file of `ca_certs` has lost an authority since `earlier` was loaded.
    pub(in crate::server) fn has_authorities_of(&self, earlier: &Self) -> bool {
        let mut earlier = earlier.client_authorities.iter();
        earlier.all(|it| self.client_authorities.contains(it))
    }

    /// Whether a file has changed since it was read.
    pub(in crate::server) fn is_old(&self) -> bool {
        stamps(&self.settings) != self.stamps
    }
}

fn stamps(settings: &TlsSettings) -> Stamps {
    let keys = settings.keys.iter();
    let keys = keys.flat_map(|pair| [&pair.certificate, &pair.key]);
    let authorities = settings.clients.iter().flat_map(|clients| &clients.files);
    Stamps::of(keys.chain(authorities))
}

fn server_config(
    settings: &TlsSettings,
    client_authorities: &[CertificateDer<'static>],
) -> Result<ServerConfig, TlsError> {
    let provider = settings.spoken.provider();
    let keys = settings.keys.iter().map(|pair| certified(pair, &provider));
    let certificates = Certificates(keys.collect::<Result<_, _>>()?);
    let failed = |error: rustls::Error| TlsError::new("tls", error.to_string());
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&settings.spoken.versions())
        .map_err(failed)?;
    let builder = match &settings.clients {
        None => builder.with_no_client_auth(),
        Some(clients) => {
            let anchors = trust_anchors(clients, client_authorities, &settings.keys)?;
            let verifier = ClientVerifier::new(anchors, provider);
            let failed = |error| TlsError::new("tls.ca_certs", format!("{error}"));
            builder.with_client_cert_verifier(Arc::new(verifier.map_err(failed)?))
        }
    };
    let mut config = builder.with_cert_resolver(Arc::new(certificates));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.ticketer = ring::Ticketer::new().map_err(failed)?;
    Ok(config)
}

fn certified(pair: &KeyFiles, provider: &CryptoProvider) -> Result<Arc<CertifiedKey>, TlsError> {
    let at = |key: &str| format!("{}.{key}", pair.at);
    let certificate = (&*pair.certificate, &*at("public_key"));
    tls::certified(certificate, (&pair.key, &at("private_key")), provider)
}

fn client_authorities(settings: &TlsSettings) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let mut authorities = Vec::new();
    for path in settings.clients.iter().flat_map(|it| &it.files) {
        for certificate in certificates(path, "tls.ca_certs")? {
            let parsed = RootCertStore::empty().add(certificate.clone());
            parsed
                .map_err(|error| TlsError::new("tls.ca_certs", named(path, &error.to_string())))?;
            authorities.push(certificate);
        }
    }
    Ok(authorities)
}

/// As KrakenD: the machine's authorities, the configured ones, and the gateway's own certificates.
fn trust_anchors(
    clients: &Authorities,
    configured: &[CertificateDer<'static>],
    keys: &[KeyFiles],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let mut anchors = Vec::new();
    if clients.system {
        anchors.extend(rustls_native_certs::load_native_certs().certs);
    }
    anchors.extend_from_slice(configured);
    for pair in keys {
        anchors.extend(certificates(&pair.certificate, &pair.at)?);
    }
    Ok(anchors)
}

/// Chooses as Go does: the first certificate for the client's name that it can verify, or else the first.
#[derive(Debug)]
struct Certificates(Vec<Arc<CertifiedKey>>);

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let usable = |it: &&Arc<CertifiedKey>| {
            let scheme = it.key.choose_scheme(hello.signature_schemes());
            scheme.is_some()
        };
        let name = hello.server_name();
        let name = name.and_then(|name| ServerName::try_from(name).ok());
        let is_for = |it: &&Arc<CertifiedKey>| {
            let parsed = it.end_entity_cert().ok().map(ParsedCertificate::try_from);
            let parsed = parsed.and_then(Result::ok);
            let both = parsed.zip(name.as_ref());
            both.is_some_and(|(parsed, name)| verify_server_name(&parsed, name).is_ok())
        };
        let all = || self.0.iter().filter(usable);
        let chosen = all().find(is_for).or_else(|| all().next());
        chosen.or(self.0.first()).cloned()
    }
}
