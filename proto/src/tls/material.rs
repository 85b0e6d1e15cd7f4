//! Parses PEM certificates and keys, and builds the client configuration for mutual TLS.

use std::sync::Arc;

use rustls::{
    ClientConfig, RootCertStore,
    client::WebPkiServerVerifier,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use zeroize::Zeroizing;

use super::verify::{TrustedTime, TrustedTimeServerVerifier};

/// The certificate chain and key with which a process authenticates, and the CAs that it trusts.
#[derive(Clone, Default)]
pub struct TlsMaterial {
    /// The certificates of one or more trusted CAs.
    pub roots_pem: String,
    /// The leaf certificate, followed by the certificates that link it to each CA that a peer may trust.
    pub chain_pem: String,
    pub key_pem: Zeroizing<String>,
}

impl std::fmt::Debug for TlsMaterial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsMaterial(hidden)")
    }
}

/// TLS cannot be set up with the given certificates or key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {subject} cannot be used: {reason}")]
pub struct TlsError {
    subject: &'static str,
    reason: String,
}

pub(super) fn unusable<E: ToString>(subject: &'static str) -> impl FnOnce(E) -> TlsError {
    move |error| TlsError {
        subject,
        reason: error.to_string(),
    }
}

#[expect(deprecated, reason = "rustls prefers aws-lc, a much larger C library")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

impl TlsMaterial {
    pub(super) fn roots(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let roots = CertificateDer::pem_slice_iter(self.roots_pem.as_bytes());
        let roots: Vec<_> = roots
            .collect::<Result<_, _>>()
            .map_err(unusable("group's authorities"))?;
        if roots.is_empty() {
            Err(unusable("group's authorities")("there is none"))
        } else {
            Ok(roots)
        }
    }

    pub(super) fn chain(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let chain = CertificateDer::pem_slice_iter(self.chain_pem.as_bytes());
        chain
            .collect::<Result<_, _>>()
            .map_err(unusable("certificate"))
    }

    pub(super) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        PrivateKeyDer::from_pem_slice(self.key_pem.as_bytes()).map_err(unusable("private key"))
    }
}

pub(super) fn root_store(
    roots: &[CertificateDer<'static>],
) -> Result<Arc<RootCertStore>, TlsError> {
    let mut root_store = RootCertStore::empty();
    for root in roots {
        root_store
            .add(root.clone())
            .map_err(unusable("group's authorities"))?;
    }
    Ok(Arc::new(root_store))
}

/// Builds the configuration for mutual TLS to a manager. The validity period of the manager's certificate is checked against
/// `time`.
pub fn client_config(
    material: &TlsMaterial,
    time: TrustedTime,
) -> Result<Arc<ClientConfig>, TlsError> {
    let verifier =
        WebPkiServerVerifier::builder_with_provider(root_store(&material.roots()?)?, provider())
            .build()
            .map_err(unusable("group's authorities"))?;
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(unusable("TLS set-up"))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(TrustedTimeServerVerifier::new(verifier, time)))
        .with_client_auth_cert(material.chain()?, material.key()?)
        .map_err(unusable("certificate"))?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}
