//! Lets an API token identify the CA of the managers that issued it, so that a client needs no CA file.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::{ServerVerifier, certificate, system_certificates};

const TOKEN_SEPARATOR: &str = "_ca";

/// The first half of the SHA-256 of a CA's public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CaPin([u8; 16]);

impl CaPin {
    /// `None` if the certificate does not parse.
    pub fn of_certificate(der: &[u8]) -> Option<Self> {
        Some(Self::of(&X509Certificate::from_der(der).ok()?.1))
    }

    fn of(certificate: &X509Certificate<'_>) -> Self {
        let digest = Sha256::digest(certificate.public_key().raw);
        Self(std::array::from_fn(|index| digest[index]))
    }

    /// `None` for a token that an operator has chosen, or that predates pins.
    pub fn in_token(token: &str) -> Option<Self> {
        let (_, pin) = token.strip_prefix("kcm_")?.split_once(TOKEN_SEPARATOR)?;
        Some(Self(hex::decode(pin).ok()?.try_into().ok()?))
    }

    pub fn append_to(self, token: &str) -> String {
        format!("{token}{TOKEN_SEPARATOR}{}", hex::encode(self.0))
    }

    /// Returns the pinned CA in `chain`, and the successors that follow it there, each signed by an
    /// earlier one. Ordinary path building ends at six intermediates, and each rotation adds one.
    fn authorities(self, chain: &[CertificateDer<'_>]) -> RootCertStore {
        let mut trusted: Vec<X509Certificate<'_>> = Vec::new();
        let mut roots = RootCertStore::empty();
        for der in chain {
            let Ok((_, candidate)) = X509Certificate::from_der(der) else {
                continue;
            };
            let has_signed = |issuer: &X509Certificate<'_>| {
                issuer.subject() == candidate.issuer()
                    && candidate
                        .verify_signature(Some(issuer.public_key()))
                        .is_ok()
            };
            if candidate.is_ca() && (Self::of(&candidate) == self || trusted.iter().any(has_signed))
            {
                roots.add_parsable_certificates([der.clone()]);
                trusted.push(candidate);
            }
        }
        roots
    }
}

/// Accepts a certificate of the pinned CA under any name, because that CA certifies only the group's
/// managers. Any other certificate is verified as without a pin.
#[derive(Debug)]
pub struct PinnedVerifier {
    pin: CaPin,
    /// Loads the system's certificates when first needed, unless a CA file has replaced them.
    fallback: OnceLock<ServerVerifier>,
    provider: Arc<CryptoProvider>,
}

impl PinnedVerifier {
    pub fn new(pin: CaPin, ca_file: Option<Vec<CertificateDer<'static>>>) -> Self {
        let provider = Arc::new(crate::crypto_provider());
        let fallback = ca_file.map(|trusted| ServerVerifier::new(trusted, provider.clone()));
        Self {
            pin,
            fallback: fallback.map_or_else(OnceLock::new, OnceLock::from),
            provider,
        }
    }
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let roots = self.pin.authorities(intermediates);
        let algorithms = self.provider.signature_verification_algorithms.all;
        let pinned = ParsedCertificate::try_from(leaf).and_then(|leaf| {
            verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &[], now, algorithms)
        });
        if pinned.is_ok() {
            return Ok(ServerCertVerified::assertion());
        }
        self.fallback
            .get_or_init(|| ServerVerifier::new(system_certificates(), self.provider.clone()))
            .verify_server_cert(leaf, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        certificate::verify_tls12_signature(message, leaf, signed, &self.provider)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        certificate::verify_tls13_signature(message, leaf, signed, &self.provider)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
