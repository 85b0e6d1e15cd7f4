//! The group's certificate authority, which issues the certificates of managers and nodes.

use std::time::Duration;

use krakend_domain::{Digest, FleetName};
use krakend_proto::join::SERVER_NAME;
use p256::ecdsa::{Signature, SigningKey, signature::Signer};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateSigningRequestParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType,
    SerialNumber, SignatureAlgorithm, date_time_ymd,
};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate};

use super::GroupSecret;

const ROLE_PREFIX: &str = "krakend-cluster:";
/// Certificates are valid from 2020, so that a peer with a slow clock does not reject them as not yet valid.
const NOT_BEFORE_MS: u64 = 1_577_836_800_000;
/// The expiry of the CA itself, in 2120.
const CA_NOT_AFTER_MS: u64 = 4_733_510_400_000;

/// The role and identity that a certificate of this group proves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertifiedRole {
    Manager(Uuid),
    /// A node, with the fleet from its join token. Since the certificate carries the fleet, the state need not track nodes that
    /// enrolled but never registered.
    Node(Uuid, FleetName),
}

/// The group's certificate authority. Every manager with the same secret derives the same key and, because
/// P-256 signatures are made deterministically (RFC 6979), the very same certificate: that is what join tokens pin.
pub struct GroupCa {
    issuer: Issuer<'static, CaKey>,
    public: CaPublicKey,
    certificate: Certificate,
}

/// A leaf certificate with its key.
pub struct LeafCertificate {
    /// The PEM chain: the leaf certificate, followed by the CA certificates.
    pub chain_pem: String,
    pub key_pem: zeroize::Zeroizing<String>,
}

pub(super) struct CaKey {
    key: SigningKey,
    public: CaPublicKey,
}

#[derive(Clone)]
struct CaPublicKey(Vec<u8>);

impl PublicKeyData for CaPublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl PublicKeyData for CaKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for CaKey {
    fn sign(&self, msg: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: Signature = self.key.sign(msg);
        Ok(signature.to_der().as_bytes().to_vec())
    }
}

impl CaKey {
    /// Derives the key deterministically, so every manager with the same secret gets the same key.
    pub(super) fn derive(secret: &GroupSecret, label: &str) -> Result<Self, rcgen::Error> {
        let key = (0u8..=255)
            .find_map(|attempt| {
                let bytes = secret.derive(label, &[attempt]);
                SigningKey::from_slice(bytes.as_ref()).ok()
            })
            .ok_or(rcgen::Error::KeyGenerationUnavailable)?;
        let public = CaPublicKey(key.verifying_key().to_sec1_point(false).as_bytes().to_vec());
        Ok(Self { key, public })
    }

    pub(super) fn public(&self) -> &[u8] {
        &self.public.0
    }
}

impl GroupCa {
    pub fn derive(secret: &GroupSecret) -> Result<Self, rcgen::Error> {
        let key = CaKey::derive(secret, "ca-key")?;
        let public = key.public.clone();
        let params = ca_params();
        let certificate = params.self_signed(&key)?;
        Ok(Self {
            issuer: Issuer::new(params, key),
            public,
            certificate,
        })
    }

    pub fn certificate_pem(&self) -> String {
        self.certificate.pem()
    }

    pub fn certificate_der(&self) -> &[u8] {
        self.certificate.der()
    }

    /// The SHA-256 of the CA certificate in DER, which join tokens pin.
    pub fn fingerprint(&self) -> Digest {
        Digest(Sha256::digest(self.certificate.der()).into())
    }

    /// Issues a new key and certificate for a manager. The chain is cross-signed by `others`, for peers that trust only one of
    /// those CAs.
    pub fn issue_manager(
        &self,
        id: Uuid,
        others: &[&Self],
        not_after_ms: u64,
    ) -> Result<LeafCertificate, rcgen::Error> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let params = leaf_params(&format!("{ROLE_PREFIX}manager:{id}"), id, not_after_ms)?;
        let mut chain_pem = params.signed_by(&key, &self.issuer)?.pem();
        for other in others {
            chain_pem.push_str(&other.cross_sign(self, not_after_ms)?.pem());
        }
        // Include the CA certificates themselves, so that an enrolling client can find the one that its join token pins.
        for ca in others.iter().chain([&self]) {
            chain_pem.push_str(&ca.certificate.pem());
        }
        Ok(LeafCertificate {
            chain_pem,
            key_pem: key.serialize_pem().into(),
        })
    }

    /// Cross-signs the other CA with this one. The certificate expires with the leaf that needs it.
    fn cross_sign(&self, other: &Self, not_after_ms: u64) -> Result<Certificate, rcgen::Error> {
        let mut params = ca_params();
        set_validity(&mut params, NOT_BEFORE_MS, not_after_ms);
        let digest = Sha256::new()
            .chain_update(self.certificate.der())
            .chain_update(other.certificate.der())
            .finalize();
        params.serial_number = Some(SerialNumber::from_slice(&digest[..16]));
        params.signed_by(&other.public, &self.issuer)
    }

    /// Checks that a certificate signing request is valid, without signing it.
    pub fn validate_csr(csr_pem: &str) -> Result<(), rcgen::Error> {
        CertificateSigningRequestParams::from_pem(csr_pem).map(drop)
    }

    /// Issues a certificate for a node's key. Any names in the CSR are ignored.
    pub fn issue_node(
        &self,
        id: Uuid,
        fleet: &FleetName,
        csr_pem: &str,
        not_after_ms: u64,
    ) -> Result<String, rcgen::Error> {
        let mut request = CertificateSigningRequestParams::from_pem(csr_pem)?;
        request.params = leaf_params(&format!("{ROLE_PREFIX}node:{id}:{fleet}"), id, not_after_ms)?;
        let certificate = request.signed_by(&self.issuer)?;
        Ok(format!("{}{}", certificate.pem(), self.certificate.pem()))
    }
}

pub(super) fn ca_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(DnType::CommonName, "KrakenD Cluster Manager group CA");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    // All fields are fixed, so that every manager produces a byte-identical certificate.
    params.serial_number = Some(SerialNumber::from(1u64));
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2120, 1, 1);
    params
}

/// Sets a certificate's validity period, capped at the CA's expiry.
pub(super) fn set_validity(params: &mut CertificateParams, not_before_ms: u64, not_after_ms: u64) {
    let to_date =
        |ms: u64| date_time_ymd(1970, 1, 1) + Duration::from_secs(CA_NOT_AFTER_MS.min(ms) / 1000);
    params.not_before = to_date(not_before_ms);
    params.not_after = to_date(not_after_ms);
}

fn leaf_params(role: &str, id: Uuid, not_after_ms: u64) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(DnType::CommonName, id.to_string());
    params.subject_alt_names = vec![SanType::URI(role.try_into()?)];
    if role.starts_with(&format!("{ROLE_PREFIX}manager:")) {
        params
            .subject_alt_names
            .push(SanType::DnsName(SERVER_NAME.try_into()?));
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    params
        .extended_key_usages
        .push(ExtendedKeyUsagePurpose::ClientAuth);
    set_validity(&mut params, NOT_BEFORE_MS, not_after_ms);
    Ok(params)
}

/// Returns a certificate's expiry in Unix milliseconds, or 0 if it cannot be parsed.
pub fn not_after_ms(leaf_der: &[u8]) -> u64 {
    let parsed = X509Certificate::from_der(leaf_der).ok();
    let end = parsed.map_or(0, |(_, leaf)| leaf.validity().not_after.timestamp());
    u64::try_from(end).unwrap_or(0).saturating_mul(1000)
}

/// Why a certificate has no valid role.
#[derive(Debug, thiserror::Error)]
pub enum CertificateRoleError {
    #[error("the certificate cannot be read: {0}")]
    Unreadable(String),
    #[error("{0} names no id")]
    InvalidId(String),
    #[error("{0} names no fleet")]
    InvalidFleet(String),
    #[error("the role {0} is unknown")]
    UnknownRole(String),
    #[error("the certificate names no role of this group")]
    NoRole,
}

/// Reads the role from a leaf whose chain TLS has already verified.
pub fn role_of(leaf_der: &[u8]) -> Result<CertifiedRole, CertificateRoleError> {
    let (_, certificate) = X509Certificate::from_der(leaf_der)
        .map_err(|error| CertificateRoleError::Unreadable(error.to_string()))?;
    let names =
        certificate
            .extensions()
            .iter()
            .find_map(|extension| match extension.parsed_extension() {
                ParsedExtension::SubjectAlternativeName(names) => Some(names),
                _ => None,
            });
    let names = names.map(|names| names.general_names.as_slice());
    for name in names.unwrap_or_default() {
        let GeneralName::URI(uri) = name else {
            continue;
        };
        let Some((role, id)) = uri
            .strip_prefix(ROLE_PREFIX)
            .and_then(|rest| rest.split_once(':'))
        else {
            continue;
        };
        let (id, fleet) = id.split_once(':').unwrap_or((id, "default"));
        let id =
            Uuid::parse_str(id).map_err(|_| CertificateRoleError::InvalidId(uri.to_string()))?;
        return match role {
            "manager" => Ok(CertifiedRole::Manager(id)),
            "node" => match fleet.parse() {
                Ok(fleet) => Ok(CertifiedRole::Node(id, fleet)),
                Err(_) => Err(CertificateRoleError::InvalidFleet(uri.to_string())),
            },
            other => Err(CertificateRoleError::UnknownRole(other.into())),
        };
    }
    Err(CertificateRoleError::NoRole)
}
