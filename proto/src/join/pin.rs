//! TLS client configuration for enrolment, which trusts a CA by its pinned SHA-256 fingerprint.

use std::sync::Arc;

use krakend_domain::Digest;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use sha2::{Digest as _, Sha256};

use crate::tls::{TrustedTime, verify_at};

/// Accepts a server whose chain contains the CA certificate with this SHA-256, and whose leaf certificate is signed by that CA.
#[derive(Debug)]
pub struct PinnedCaVerifier {
    /// `None` accepts any server.
    sha256: Option<Digest>,
    provider: Arc<CryptoProvider>,
}

impl PinnedCaVerifier {
    pub fn new(sha256: Digest, provider: Arc<CryptoProvider>) -> Self {
        Self {
            sha256: Some(sha256),
            provider,
        }
    }

    fn is_pinned(&self, certificate: &CertificateDer<'_>) -> bool {
        let found: [u8; 32] = Sha256::digest(certificate).into();
        self.sha256 == Some(Digest(found))
    }
}

impl ServerCertVerifier for PinnedCaVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.sha256.is_none() {
            return Ok(ServerCertVerified::assertion());
        }
        let pinned = intermediates
            .iter()
            .find(|certificate| self.is_pinned(certificate));
        let unknown = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let pinned = pinned.ok_or(unknown)?.clone().into_owned();
        let mut roots = RootCertStore::empty();
        roots.add(pinned)?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(roots.into(), self.provider.clone())
                .build()
                .map_err(|error| Error::General(error.to_string()))?;
        // A joining machine's clock may not be set yet, so validity periods are ignored. The pin is sufficient proof.
        verify_at(&TrustedTime::unknown(), |now| {
            verifier.verify_server_cert(leaf, intermediates, name, ocsp, now)
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// rustls does not support the required configuration.
#[derive(Debug, thiserror::Error)]
#[error("TLS cannot be set up: {0}")]
pub struct TlsSetupError(String);

/// Returns a TLS configuration without a client certificate, which accepts only managers certified by the CA that a join token
/// pins.
pub fn enrolment_tls(ca_sha256: Digest) -> Result<Arc<ClientConfig>, TlsSetupError> {
    client_config(Some(ca_sha256))
}

/// Returns a TLS configuration that does not authenticate the server. Use it only for a request that contains no secrets and
/// whose response is signed.
pub(super) fn unverified_tls() -> Result<Arc<ClientConfig>, TlsSetupError> {
    client_config(None)
}

fn client_config(sha256: Option<Digest>) -> Result<Arc<ClientConfig>, TlsSetupError> {
    let provider = crate::tls::provider();
    let verifier = PinnedCaVerifier {
        sha256,
        provider: provider.clone(),
    };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| TlsSetupError(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

    use super::*;
    use crate::join::SERVER_NAME;

    struct TestCa {
        ca: CertificateDer<'static>,
        issuer: Issuer<'static, KeyPair>,
    }

    fn test_ca() -> TestCa {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = params.self_signed(&key).expect("signed").der().clone();
        let issuer = Issuer::new(params, key);
        TestCa { ca, issuer }
    }

    fn leaf(ca: &TestCa, name: &str) -> CertificateDer<'static> {
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new([name.to_owned()]).expect("params");
        params
            .signed_by(&key, &ca.issuer)
            .expect("signed")
            .der()
            .clone()
    }

    fn accepts(pin: &TestCa, leaf: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> bool {
        let sha256 = Digest(Sha256::digest(&pin.ca).into());
        let provider = crate::tls::provider();
        let name = ServerName::try_from(SERVER_NAME).expect("a name");
        PinnedCaVerifier::new(sha256, provider)
            .verify_server_cert(leaf, chain, &name, &[], UnixTime::now())
            .is_ok()
    }

    #[test]
    fn a_manager_of_the_pinned_authority_is_accepted() {
        let ours = test_ca();
        let leaf = leaf(&ours, SERVER_NAME);
        assert!(accepts(&ours, &leaf, std::slice::from_ref(&ours.ca)));
    }

    #[test]
    fn another_authority_a_foreign_leaf_and_another_name_are_refused() {
        let (ours, theirs) = (test_ca(), test_ca());
        let good = leaf(&ours, SERVER_NAME);
        let foreign = leaf(&theirs, SERVER_NAME);
        let chain = std::slice::from_ref(&ours.ca);
        assert!(
            !accepts(&theirs, &good, chain),
            "the pin names another authority"
        );
        assert!(
            !accepts(&ours, &foreign, chain),
            "showing our authority proves nothing"
        );
        assert!(
            !accepts(&ours, &leaf(&ours, "example.org"), chain),
            "not a manager"
        );
        assert!(
            !accepts(&ours, &good, &[]),
            "the authority is not in the chain"
        );
    }
}
