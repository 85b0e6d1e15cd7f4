//! The parts of certificate handling where Go accepts more than rustls does.
//!
//! rustls rejects X.509 version 1, which `openssl x509 -req` writes by default before OpenSSL 3.2, and a self-signed
//! certificate that is both the trust anchor and the peer's own.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DigitallySignedStruct, Error, InconsistentKeys};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

/// The side of a connection that a certificate authenticates.
#[derive(Clone, Copy)]
pub enum CertificateUsage {
    Client,
    Server,
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    Some(X509Certificate::from_der(certificate).ok()?.1)
}

fn public_key<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    let parsed = parse(certificate).ok_or(CertificateError::BadEncoding)?;
    Ok(parsed.tbs_certificate.subject_pki.raw.into())
}

/// Pairs a chain with the private key of its first certificate.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, Error> {
    let key = provider.key_provider.load_private_key(key)?;
    let expected = public_key(chain.first().ok_or(Error::NoCertificatesPresented)?)?;
    if key.public_key().is_some_and(|actual| actual != expected) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

pub fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    provider: &CryptoProvider,
) -> Result<HandshakeSignatureValid, Error> {
    let key = public_key(certificate)?;
    let key = webpki::RawPublicKeyEntity::try_from(&key).or(Err(CertificateError::BadEncoding))?;
    // In TLS 1.2 a scheme does not name the curve, so it has several algorithms.
    let mapping = provider.signature_verification_algorithms.mapping.iter();
    mapping
        .filter(|(scheme, _)| *scheme == signed.scheme)
        .flat_map(|(_, algorithms)| algorithms.iter())
        .any(|it| {
            key.verify_signature(*it, message, signed.signature())
                .is_ok()
        })
        .then(HandshakeSignatureValid::assertion)
        .ok_or(CertificateError::BadSignature.into())
}

pub fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    provider: &CryptoProvider,
) -> Result<HandshakeSignatureValid, Error> {
    let algorithms = &provider.signature_verification_algorithms;
    verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, algorithms)
}

fn is_valid_at(certificate: &X509Certificate<'_>, now: UnixTime) -> bool {
    let validity = certificate.validity();
    let period = validity.not_before.timestamp()..=validity.not_after.timestamp();
    i64::try_from(now.as_secs()).is_ok_and(|now| period.contains(&now))
}

fn allows(certificate: &X509Certificate<'_>, usage: CertificateUsage) -> bool {
    certificate.extended_key_usage().is_ok_and(|usages| {
        usages.is_none_or(|it| match usage {
            CertificateUsage::Client => it.value.any || it.value.client_auth,
            CertificateUsage::Server => it.value.any || it.value.server_auth,
        })
    })
}

/// Whether the certificate itself is among the trusted ones, and valid for `usage` at this time.
pub fn is_trust_anchor(
    certificate: &CertificateDer<'_>,
    trusted: &[CertificateDer<'_>],
    usage: CertificateUsage,
    now: UnixTime,
) -> bool {
    trusted.contains(certificate)
        && parse(certificate).is_some_and(|it| is_valid_at(&it, now) && allows(&it, usage))
}

/// Whether this is a currently valid X.509 version 1 certificate that a trusted CA signed directly.
///
/// Such a certificate has no extensions, so only its CA's restrictions apply.
pub fn is_trusted_v1_client(
    certificate: &CertificateDer<'_>,
    trusted: &[CertificateDer<'_>],
    now: UnixTime,
) -> bool {
    let Some(leaf) = parse(certificate).filter(|it| it.version() == X509Version::V1) else {
        return false;
    };
    let is_sha1 =
        [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&leaf.signature_algorithm.algorithm);
    let is_issuer = |ca: X509Certificate<'_>| {
        ca.subject().as_raw() == leaf.issuer().as_raw()
            && may_sign_any_client(&ca)
            && is_valid_at(&ca, now)
            && leaf.verify_signature(Some(ca.public_key())).is_ok()
    };
    !is_sha1 && is_valid_at(&leaf, now) && trusted.iter().filter_map(parse).any(is_issuer)
}

fn may_sign_any_client(ca: &X509Certificate<'_>) -> bool {
    let key_usage = ca.key_usage();
    (ca.is_ca() || ca.version() == X509Version::V1)
        && key_usage.is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()))
        && matches!(ca.name_constraints(), Ok(None))
        && allows(ca, CertificateUsage::Client)
}
