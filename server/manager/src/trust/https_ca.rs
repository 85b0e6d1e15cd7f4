//! Issues the certificates of the dashboard and the HTTP API, which browsers and third-party clients verify.

use krakend_connect::CaPin;
use krakend_domain::Digest;
use rcgen::{
    Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, SerialNumber,
};
use sha2::{Digest as _, Sha256};

use super::{
    GroupSecret,
    group_ca::{CaKey, LeafCertificate, ca_params, set_validity},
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
    params: CertificateParams,
    pin: CaPin,
}

impl HttpsCa {
    pub fn derive(secret: &GroupSecret) -> Result<Self, rcgen::Error> {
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
        let pin = CaPin::of_certificate(certificate.der());
        Ok(Self {
            issuer: Issuer::new(params.clone(), key),
            pin: pin.ok_or(rcgen::Error::CouldNotParseCertificate)?,
            certificate,
            params,
        })
    }

    pub fn pin(&self) -> CaPin {
        self.pin
    }

    /// Returns this CA's certificate, and that of `successor` signed by this CA.
    pub fn vouch_for(&self, successor: &Self) -> Result<String, rcgen::Error> {
        let mut params = successor.params.clone();
        params.use_authority_key_identifier_extension = true;
        let signed = params.signed_by(successor.issuer.key(), &self.issuer)?;
        Ok(self.certificate.pem() + &signed.pem())
    }

    pub fn certificate_pem(&self) -> String {
        self.certificate.pem()
    }

    /// Issues a new key and certificate for these host names and addresses. The certificate carries no cluster role.
    pub fn issue(
        &self,
        names: &[String],
        now_ms: u64,
        not_after_ms: u64,
    ) -> Result<LeafCertificate, rcgen::Error> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::new(names)?;
        params
            .distinguished_name
            .push(DnType::CommonName, "KrakenD Cluster Manager");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let end_ms = not_after_ms.min(now_ms.saturating_add(HALF_VALIDITY_MS));
        set_validity(&mut params, now_ms.saturating_sub(HALF_VALIDITY_MS), end_ms);
        Ok(LeafCertificate {
            // A client with a pin finds the CA's key in the chain.
            chain_pem: params.signed_by(&key, &self.issuer)?.pem() + &self.certificate.pem(),
            key_pem: key.serialize_pem().into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use krakend_connect::PinnedVerifier;
    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};
    use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn authority(number: usize) -> HttpsCa {
        let secret = GroupSecret::parse(&format!("{number:064x}"), "the test").expect("a secret");
        HttpsCa::derive(&secret).expect("an authority")
    }

    fn chain_pem(ca: &HttpsCa) -> String {
        let issued = ca.issue(&["localhost".to_owned()], NOW_MS, u64::MAX);
        issued.expect("issued").chain_pem
    }

    fn parse(der: &[u8]) -> X509Certificate<'_> {
        X509Certificate::from_der(der).expect("read").1
    }

    /// Whether a client whose token `issuer` made, and which trusts nothing else, accepts the chain.
    fn is_trusted_by_token_of(issuer: &HttpsCa, chain_pem: &str) -> bool {
        let pin = CaPin::in_token(&issuer.pin().append_to("kcm_0123")).expect("a pin");
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(chain_pem.as_bytes()).collect();
        let chain = chain.expect("certificates");
        let name = ServerName::try_from("any.example.org").expect("a name");
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_millis(NOW_MS));
        PinnedVerifier::new(pin, Some(Vec::new()))
            .verify_server_cert(&chain[0], &chain[1..], &name, &[], now)
            .is_ok()
    }

    #[test]
    fn a_certificate_has_what_strict_clients_ask_for() {
        let ca = authority(1);
        let der = CertificateDer::from_pem_slice(chain_pem(&ca).as_bytes()).expect("a certificate");
        let leaf = parse(&der);
        let days = (leaf.validity().not_after - leaf.validity().not_before).expect("a time");
        assert!(days.whole_days() <= 825, "{days}");
        let names_its_issuer = leaf.extensions().iter().any(|it| {
            matches!(it.parsed_extension(), ParsedExtension::AuthorityKeyIdentifier(id) if id.key_identifier.is_some())
        });
        assert!(names_its_issuer);
        assert_eq!(leaf.issuer(), parse(ca.certificate.der()).subject());
    }

    #[test]
    fn the_cas_of_two_secrets_have_distinct_subjects_and_serials() {
        let authorities = [1, 2].map(authority);
        let [one, other] = [0, 1].map(|index| parse(authorities[index].certificate.der()));
        assert_ne!(one.subject(), other.subject());
        assert_ne!(one.serial, other.serial);
    }

    #[test]
    fn a_token_trusts_its_ca_and_every_successor_but_no_predecessor() {
        let authorities = Vec::from_iter((0..10).map(authority));
        let vouch = |pair: &[HttpsCa]| pair[0].vouch_for(&pair[1]).expect("signed");
        let successions: String = authorities.windows(2).map(vouch).collect();
        let newest = chain_pem(&authorities[9]);
        assert!(is_trusted_by_token_of(&authorities[9], &newest));
        assert!(!is_trusted_by_token_of(&authorities[0], &newest));
        for issuer in &authorities {
            assert!(is_trusted_by_token_of(
                issuer,
                &(newest.clone() + &successions)
            ));
        }
        let of_leaked_secret = chain_pem(&authorities[3]) + &successions;
        assert!(!is_trusted_by_token_of(&authorities[4], &of_leaked_secret));
    }

    #[test]
    fn a_stranger_gains_nothing_by_presenting_the_pinned_ca() {
        let [own, stranger] = [1, 2].map(authority);
        let vouched = stranger.vouch_for(&own).expect("signed");
        let chain = own.certificate_pem() + &vouched + &stranger.certificate_pem();
        assert!(!is_trusted_by_token_of(
            &own,
            &(chain_pem(&stranger) + &chain)
        ));
        // A succession that names the pinned CA as its issuer, but has the stranger's signature.
        let key = CaKey::derive(
            &GroupSecret::from_bytes(&[9; 32]).expect("a secret"),
            "forged",
        );
        let forger = Issuer::new(own.params.clone(), key.expect("a key"));
        let forged = stranger.params.signed_by(stranger.issuer.key(), &forger);
        let chain = own.certificate_pem() + &forged.expect("signed").pem();
        assert!(!is_trusted_by_token_of(
            &own,
            &(chain_pem(&stranger) + &chain)
        ));
    }
}
