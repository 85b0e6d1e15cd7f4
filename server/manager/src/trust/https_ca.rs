//! Issues the certificates of the dashboard and the HTTP API, which browsers and third-party clients verify.

use krakend_domain::Digest;
use rcgen::{
    Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, SerialNumber,
};
use sha2::{Digest as _, Sha256};

use super::{
    GroupSecret,
    group_ca::{CaKey, GroupCa, LeafCertificate, ca_params, set_validity},
};

/// Apple's clients reject certificates that are valid for more than 825 days. The validity extends this far before and after the
/// time of issue, because clocks can be wrong in either direction.
const HALF_VALIDITY_MS: u64 = 400 * 86_400_000;

/// The CA for HTTPS. Its subject and serial number are unique, because some clients identify a CA by these alone, and one file
/// may hold the CAs of several groups and secrets. The group CA has the same subject and serial everywhere, and cannot change
/// because join tokens pin its exact bytes.
pub struct HttpsCa {
    issuer: Issuer<'static, CaKey>,
    certificate: Certificate,
    /// This CA's certificate, cross-signed by the group CA.
    cross_signed: Certificate,
}

/// The certificate that a manager presents for HTTPS, and the CA certificates that its clients should trust.
pub struct HttpsCertificate {
    pub leaf: LeafCertificate,
    pub ca_pem: String,
}

impl HttpsCa {
    pub fn derive(secret: &GroupSecret, group_ca: &GroupCa) -> Result<Self, rcgen::Error> {
        let key = CaKey::derive(secret, "https-ca-key")?;
        let digest: [u8; 32] = Sha256::digest(key.public()).into();
        let mut params = ca_params();
        let name = Digest(digest).to_string();
        params.distinguished_name.push(
            DnType::CommonName,
            format!("KrakenD Cluster Manager HTTPS CA {}", &name[..12]),
        );
        // The leading 1 keeps the serial number positive, whatever the digest's first bit is.
        let mut serial = [1; 16];
        serial[1..].copy_from_slice(&digest[..15]);
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        let certificate = params.self_signed(&key)?;
        params.use_authority_key_identifier_extension = true;
        let cross_signed = group_ca.certify(&params, &key)?;
        Ok(Self {
            issuer: Issuer::new(params, key),
            certificate,
            cross_signed,
        })
    }

    pub fn certificate_pem(&self) -> String {
        self.certificate.pem()
    }

    /// Issues a new key and certificate for these host names and addresses. The certificate carries no cluster role.
    ///
    /// `trusted` is the CA file that this manager has distributed so far. If it contains the group CA, some clients may trust
    /// only that, so the group CA signs the leaf directly: its path length constraint forbids an intermediate CA, and OpenSSL and
    /// Go enforce that.
    pub fn issue(
        &self,
        group_ca: &GroupCa,
        names: &[String],
        now_ms: u64,
        not_after_ms: u64,
        trusted: &str,
    ) -> Result<HttpsCertificate, rcgen::Error> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::new(names)?;
        params
            .distinguished_name
            .push(DnType::CommonName, "KrakenD Cluster Manager");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let end_ms = not_after_ms.min(now_ms.saturating_add(HALF_VALIDITY_MS));
        set_validity(&mut params, now_ms.saturating_sub(HALF_VALIDITY_MS), end_ms);
        let (own_pem, group_pem) = (self.certificate.pem(), group_ca.certificate_pem());
        let (signed, issuer_pem, ca_pem) = if trusted.contains(&group_pem) {
            (
                group_ca.certify(&params, &key)?,
                group_pem.clone(),
                group_pem + &own_pem,
            )
        } else {
            (
                params.signed_by(&key, &self.issuer)?,
                self.cross_signed.pem(),
                own_pem,
            )
        };
        Ok(HttpsCertificate {
            leaf: LeafCertificate {
                chain_pem: signed.pem() + &issuer_pem,
                key_pem: key.serialize_pem().into(),
            },
            ca_pem,
        })
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::{CertificateDer, pem::PemObject};
    use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn issued(digit: &str, trusted: &str) -> (GroupCa, HttpsCertificate) {
        let secret = GroupSecret::parse(&digit.repeat(64), "the test").expect("a secret");
        let group_ca = GroupCa::derive(&secret).expect("an authority");
        let web = HttpsCa::derive(&secret, &group_ca).expect("an authority");
        let names = ["localhost".to_owned()];
        let web = web.issue(&group_ca, &names, NOW_MS, u64::MAX, trusted);
        (group_ca, web.expect("issued"))
    }

    fn first_certificate(pem: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate")
    }

    #[test]
    fn a_certificate_has_what_strict_clients_ask_for() {
        for trusted in ["", &issued("a", "").0.certificate_pem()] {
            let (_, web) = issued("a", trusted);
            let der = first_certificate(&web.leaf.chain_pem);
            let (_, leaf) = X509Certificate::from_der(&der).expect("read");
            let days = (leaf.validity().not_after - leaf.validity().not_before).expect("a time");
            assert!(days.whole_days() <= 825, "{days}");
            let names_its_issuer = leaf.extensions().iter().any(|it| {
                matches!(it.parsed_extension(), ParsedExtension::AuthorityKeyIdentifier(id) if id.key_identifier.is_some())
            });
            assert!(names_its_issuer);
            let ca = first_certificate(&web.ca_pem);
            let (_, ca) = X509Certificate::from_der(&ca).expect("read");
            assert_eq!(leaf.issuer(), ca.subject());
        }
    }

    #[test]
    fn the_cas_of_two_secrets_have_distinct_subjects_and_serials() {
        let [one, other] = ["a", "b"].map(|digit| first_certificate(&issued(digit, "").1.ca_pem));
        let (_, one) = X509Certificate::from_der(&one).expect("read");
        let (_, other) = X509Certificate::from_der(&other).expect("read");
        assert_ne!(one.subject(), other.subject());
        assert_ne!(one.serial, other.serial);
    }

    #[test]
    fn clients_that_trust_the_group_ca_get_a_certificate_signed_by_it() {
        let (group_ca, before) = issued("a", "");
        assert!(!before.ca_pem.contains(&group_ca.certificate_pem()));
        let (_, web) = issued("a", &group_ca.certificate_pem());
        assert!(web.ca_pem.starts_with(&group_ca.certificate_pem()));
        assert!(
            web.ca_pem.ends_with(&before.ca_pem),
            "and the new one, for later"
        );
        // After a secret rotation, the previously distributed group CA is no longer included.
        let (_, rotated) = issued("b", &web.ca_pem);
        assert!(!rotated.ca_pem.contains(&group_ca.certificate_pem()));
    }
}
