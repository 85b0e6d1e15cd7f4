//! TLS towards backends: what is trusted, and how the gateway shows who it is.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::pins;
use crate::config::ClientTls;
use crate::tls::certificate::{self, Usage};
use crate::tls::{Spoken, certificates, certified};

/// Reads the files that the settings name. As with KrakenD, one that cannot be had is told of and left out.
pub fn config(tls: Option<&ClientTls>) -> Result<ClientConfig, Error> {
    let spoken = match tls {
        Some(tls) => tls.spoken.clone(),
        None => Spoken::default(),
    };
    let provider = spoken.provider();
    let verifier = Verifier::new(tls, &provider);
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&spoken.versions())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let own = tls.map(|tls| Identities::read(tls, &provider));
    // HTTP/2 is not offered: KrakenD speaks HTTP/1.1 to its backends.
    Ok(match own.filter(|own| !own.0.is_empty()) {
        Some(own) => builder.with_client_cert_resolver(Arc::new(own)),
        None => builder.with_no_client_auth(),
    })
}

/// Trusts as Go does.
#[derive(Debug)]
struct Verifier {
    /// Whatever a backend shows is good.
    takes_all: bool,
    /// `None` without any authority.
    authorities: Option<Arc<WebPkiServerVerifier>>,
    /// The trust anchors, which backends may also present as their own certificate.
    listed: Vec<CertificateDer<'static>>,
    pins: Vec<Vec<u8>>,
    provider: Arc<CryptoProvider>,
}

impl Verifier {
    fn new(tls: Option<&ClientTls>, provider: &Arc<CryptoProvider>) -> Self {
        let mut listed = Vec::new();
        for path in tls.iter().flat_map(|tls| &tls.ca_certs) {
            match certificates(path, "client_tls.ca_certs") {
                Ok(found) => listed.extend(found),
                Err(error) => tracing::error!("{error}; backend requests will not trust it"),
            }
        }
        let takes_all = tls.is_some_and(|tls| tls.allow_insecure);
        if !takes_all && tls.is_none_or(|tls| tls.system_authorities) {
            listed.extend(rustls_native_certs::load_native_certs().certs);
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(listed.iter().cloned());
        let authorities =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
        Verifier {
            takes_all,
            authorities: authorities.ok(),
            listed,
            pins: tls.map(|tls| tls.pins.clone()).unwrap_or_default(),
            provider: provider.clone(),
        }
    }

    /// A certificate that signed itself and is trusted as it is.
    fn is_listed(&self, shown: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> bool {
        certificate::is_trust_anchor(shown, &self.listed, Usage::Server, now)
            && ParsedCertificate::try_from(shown)
                .is_ok_and(|parsed| verify_server_name(&parsed, name).is_ok())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.pins.is_empty() && !pins::are_met(&self.pins, shown, intermediates) {
            let why = "none of the server's public keys matches jwk_fingerprints";
            return Err(Error::General(why.to_owned()));
        }
        if self.takes_all || self.is_listed(shown, name, now) {
            return Ok(ServerCertVerified::assertion());
        }
        match &self.authorities {
            Some(known) => known.verify_server_cert(shown, intermediates, name, ocsp, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        certificate::verify_tls12_signature(message, shown, signed, &self.provider)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        certificate::verify_tls13_signature(message, shown, signed, &self.provider)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}

/// The gateway's own certificates, for backends that want one.
#[derive(Debug)]
struct Identities(Vec<Arc<CertifiedKey>>);

impl Identities {
    fn read(tls: &ClientTls, provider: &CryptoProvider) -> Self {
        let mut own = Vec::new();
        for (index, (certificate, key)) in tls.certificates.iter().enumerate() {
            let at = |key: &str| format!("client_tls.client_certs[{index}].{key}");
            let certificate = (&**certificate, &*at("certificate"));
            match certified(certificate, (key, &at("private_key")), provider) {
                Ok(pair) => own.push(pair),
                Err(error) => {
                    tracing::error!("{error}; this certificate will not be sent to backends")
                }
            }
        }
        Identities(own)
    }
}

impl ResolvesClientCert for Identities {
    /// The first that the backend's authorities signed; any where it names none.
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_signed = |it: &&Arc<CertifiedKey>| {
            let mut chain = it.cert.iter();
            issuers.is_empty()
                || chain.any(|link| {
                    let parsed = X509Certificate::from_der(link);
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
