//! Public key pinning: a server's certificate chain must contain one of the pinned keys.

use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The maximum number of certificates that are considered in addition to the server's own.
const MAX_INTERMEDIATES: usize = 16;

/// Whether `pins` contains the SHA-256 of the server's own key, or of the key of a CA that certified it. Other presented
/// certificates do not count, because any server can present them.
pub fn match_chain(
    pins: &[Vec<u8>],
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> bool {
    let mut intermediates: Vec<_> = intermediates
        .iter()
        .take(MAX_INTERMEDIATES)
        .map(parse)
        .collect();
    let mut next = parse(leaf);
    while let Some(certificate) = next {
        let key = digest(&SHA256, certificate.public_key().raw);
        if pins.iter().any(|pin| pin == key.as_ref()) {
            return true;
        }
        let is_issuer = |other: &Option<X509Certificate<'_>>| {
            other.as_ref().is_some_and(|other| {
                other.is_ca()
                    && other.subject() == certificate.issuer()
                    && certificate
                        .verify_signature(Some(other.public_key()))
                        .is_ok()
            })
        };
        let issuer_index = intermediates.iter().position(is_issuer);
        next = issuer_index.and_then(|index| intermediates.swap_remove(index));
    }
    false
}

fn parse<'c>(certificate: &'c CertificateDer<'_>) -> Option<X509Certificate<'c>> {
    X509Certificate::from_der(certificate).ok().map(|it| it.1)
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, PublicKeyData as _};

    use super::*;

    #[test]
    fn only_the_servers_own_chain_counts() {
        let params = |name: &str| {
            let mut params = CertificateParams::new([name.to_owned()]).unwrap();
            let names = &mut params.distinguished_name;
            names.push(rcgen::DnType::CommonName, name);
            params
        };
        let make_ca = |name: &str, key: &KeyPair| {
            let mut params = params(name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let certificate = params.self_signed(key).unwrap().der().clone();
            (certificate, params)
        };
        let [leaf_key, key, other_key] = [(); 3].map(|()| KeyPair::generate().unwrap());
        let (real_ca, issuer) = make_ca("known", &key);
        // A second CA with the same name, as a forger would create it.
        let (forged_ca, _) = make_ca("known", &other_key);
        let leaf = params("server");
        let leaf = leaf
            .signed_by(&leaf_key, &Issuer::new(issuer, &key))
            .unwrap();
        let presented = [forged_ca, real_ca];
        let pin = |key: &KeyPair| {
            let digest = digest(&SHA256, &key.subject_public_key_info());
            digest.as_ref().to_vec()
        };
        for (pins, expected) in [
            (vec![pin(&leaf_key)], true),
            (vec![vec![7; 32], pin(&key)], true),
            (vec![pin(&other_key)], false),
            (vec![vec![7; 32]], false),
        ] {
            assert_eq!(match_chain(&pins, leaf.der(), &presented), expected);
        }
        assert!(!match_chain(&[pin(&key)], leaf.der(), &[]));
    }
}
