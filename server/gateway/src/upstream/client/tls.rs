//! TLS for backend connections: verifies the backend's certificate, and presents the gateway's client certificate.

use std::sync::Arc;

use krakend_connect::{ServerVerifier, system_certificates};
use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::pins;
use crate::config::ClientTlsConfig;
use crate::config::tls::{TlsProtocols, load_certificates, load_certified_key};

/// Builds the client configuration from the files that the settings name. As in KrakenD, a file that cannot be loaded is logged
/// and skipped.
pub fn config(tls: Option<&ClientTlsConfig>) -> Result<ClientConfig, Error> {
    let protocols = match tls {
        Some(tls) => tls.protocols.clone(),
        None => TlsProtocols::default(),
    };
    let provider = protocols.provider();
    let verifier = BackendCertVerifier::new(tls, &provider);
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&protocols.versions())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let client_certs = tls.map(|tls| ClientCertResolver::load(tls, &provider));
    // HTTP/2 is not offered: KrakenD speaks HTTP/1.1 to its backends.
    Ok(
        match client_certs.filter(|client_certs| !client_certs.0.is_empty()) {
            Some(client_certs) => builder.with_client_cert_resolver(Arc::new(client_certs)),
            None => builder.with_no_client_auth(),
        },
    )
}

/// Verifies a backend's certificate as the configuration asks.
#[derive(Debug)]
struct BackendCertVerifier {
    /// Whether any certificate is accepted without verifying its chain or name.
    allow_insecure: bool,
    pins: Vec<Vec<u8>>,
    verifier: ServerVerifier,
}

impl BackendCertVerifier {
    fn new(tls: Option<&ClientTlsConfig>, provider: &Arc<CryptoProvider>) -> Self {
        let mut trust_anchors = Vec::new();
        for path in tls.iter().flat_map(|tls| &tls.ca_certs) {
            match load_certificates(path, "CA certificates") {
                Ok(loaded) => trust_anchors.extend(loaded),
                Err(error) => tracing::error!("{error}; connections will not trust them"),
            }
        }
        let allow_insecure = tls.is_some_and(|tls| tls.allow_insecure);
        if !allow_insecure && tls.is_none_or(|tls| tls.trusts_system_cas) {
            trust_anchors.extend(system_certificates());
        }
        BackendCertVerifier {
            allow_insecure,
            pins: tls.map(|tls| tls.pins.clone()).unwrap_or_default(),
            verifier: ServerVerifier::new(trust_anchors, provider.clone()),
        }
    }
}

impl ServerCertVerifier for BackendCertVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.pins.is_empty() && !pins::match_chain(&self.pins, leaf, intermediates) {
            let reason = "none of the server's public keys matches jwk_fingerprints";
            return Err(Error::General(reason.to_owned()));
        }
        if self.allow_insecure {
            return Ok(ServerCertVerified::assertion());
        }
        self.verifier
            .verify_server_cert(leaf, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}

/// The gateway's client certificates, for backends that request one.
#[derive(Debug)]
struct ClientCertResolver(Vec<Arc<CertifiedKey>>);

impl ClientCertResolver {
    fn load(tls: &ClientTlsConfig, provider: &CryptoProvider) -> Self {
        let mut client_certs = Vec::new();
        for (index, (certificate, key)) in tls.certificates.iter().enumerate() {
            let setting_path = |key: &str| format!("client_tls.client_certs[{index}].{key}");
            match load_certified_key(
                certificate,
                &setting_path("certificate"),
                key,
                &setting_path("private_key"),
                provider,
            ) {
                Ok(pair) => client_certs.push(pair),
                Err(error) => {
                    tracing::error!("{error}; this certificate will not be sent to backends")
                }
            }
        }
        ClientCertResolver(client_certs)
    }
}

impl ResolvesClientCert for ClientCertResolver {
    /// Chooses the first certificate that was issued by a CA that the backend accepts. If the backend names no CA, any
    /// certificate qualifies.
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_signed = |it: &&Arc<CertifiedKey>| {
            let mut chain = it.cert.iter();
            issuers.is_empty()
                || chain.any(|certificate| {
                    let parsed = X509Certificate::from_der(certificate);
                    parsed.is_ok_and(|(_, it)| issuers.contains(&it.issuer().as_raw()))
                })
        };
        let mut usable = self
            .0
            .iter()
            .filter(|it| it.key.choose_scheme(schemes).is_some());
        usable.find(is_signed).cloned()
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}
