//! A join secret is a long random string that the operator gives to the managers and to one fleet's nodes.
//!
//! The secret is never sent. The manager signs its CAs with it, as kubeadm's bootstrap tokens sign the CA, and the node then
//! signs its certificate request.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::node::DiscoverResponse;

/// Any client that reaches the node port gets a signature to test guesses against, so a secret must be too long to guess.
pub const MIN_SECRET_CHARS: usize = 32;

/// A join secret is short enough to be guessed. The error message contains no part of the secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "it has {0} characters, and needs at least {MIN_SECRET_CHARS}: make one with `openssl rand -hex 32`"
)]
pub struct ShortSecretError(pub usize);

/// A shared secret with which managers and joining nodes authenticate each other. It does not implement `Debug`, so it cannot be
/// printed.
#[derive(Clone)]
pub struct JoinSecret(Zeroizing<String>);

impl JoinSecret {
    /// Wraps `text` as a join secret.
    ///
    /// # Errors
    /// Fails if the text is too short.
    pub fn new(text: &str) -> Result<Self, ShortSecretError> {
        match text.chars().count() {
            length @ ..MIN_SECRET_CHARS => Err(ShortSecretError(length)),
            _ => Ok(Self(Zeroizing::new(text.to_owned()))),
        }
    }

    /// Returns the manager's signature over the nonce and the CAs in a discovery response.
    pub fn sign_discovery(&self, nonce: &[u8], response: &DiscoverResponse) -> Vec<u8> {
        self.discovery_mac(nonce, response)
            .finalize()
            .into_bytes()
            .to_vec()
    }

    /// Whether one of the response's signatures was made with this secret.
    pub fn has_signed(&self, nonce: &[u8], response: &DiscoverResponse) -> bool {
        let mac = self.discovery_mac(nonce, response);
        response
            .signatures
            .iter()
            .any(|it| mac.clone().verify_slice(it).is_ok())
    }

    /// Returns the node's proof that it has the secret. The proof is useless without the private key of the certificate request.
    pub fn prove(&self, csr_pem: &str) -> Vec<u8> {
        self.proof_mac(csr_pem).finalize().into_bytes().to_vec()
    }

    pub fn accepts_proof(&self, csr_pem: &str, proof: &[u8]) -> bool {
        self.proof_mac(csr_pem).verify_slice(proof).is_ok()
    }

    fn discovery_mac(&self, nonce: &[u8], response: &DiscoverResponse) -> Hmac<Sha256> {
        self.mac(&[
            b"discover",
            nonce,
            &response.ca_sha256,
            response.https_ca_pem.as_bytes(),
        ])
    }

    fn proof_mac(&self, csr_pem: &str) -> Hmac<Sha256> {
        self.mac(&[b"enroll", csr_pem.as_bytes()])
    }

    /// Computes the HMAC of `parts`. Each part is prefixed with its length, so that different lists of parts never produce the
    /// same input.
    fn mac(&self, parts: &[&[u8]]) -> Hmac<Sha256> {
        let mut key = hmac::digest::Key::<Hmac<Sha256>>::default();
        key[..32].copy_from_slice(&<Sha256 as sha2::Digest>::digest(self.0.as_bytes()));
        let mut mac = <Hmac<Sha256> as KeyInit>::new(&key);
        for part in parts {
            mac.update(&(part.len() as u64).to_be_bytes());
            mac.update(part);
        }
        mac
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(letter: &str) -> JoinSecret {
        JoinSecret::new(&letter.repeat(32)).expect("long enough")
    }

    #[test]
    fn a_signature_holds_only_for_its_secret_nonce_and_authorities() {
        let mut response = DiscoverResponse {
            ca_sha256: vec![1; 32].into(),
            https_ca_pem: "an authority".into(),
            signatures: Vec::new(),
        };
        let signatures = ["a", "b"].map(|it| secret(it).sign_discovery(b"nonce", &response).into());
        response.signatures = signatures.into();
        assert!(secret("b").has_signed(b"nonce", &response));
        assert!(!secret("c").has_signed(b"nonce", &response));
        assert!(!secret("b").has_signed(b"other", &response));
        let other_group = DiscoverResponse {
            ca_sha256: vec![2; 32].into(),
            ..response.clone()
        };
        let other_https = DiscoverResponse {
            https_ca_pem: "another".into(),
            ..response
        };
        assert!(
            !secret("b").has_signed(b"nonce", &other_group)
                && !secret("b").has_signed(b"nonce", &other_https)
        );
    }

    #[test]
    fn a_proof_holds_only_for_its_request_and_a_short_secret_is_refused() {
        let proof = secret("a").prove("a request");
        assert!(secret("a").accepts_proof("a request", &proof));
        assert!(
            !secret("a").accepts_proof("another", &proof)
                && !secret("b").accepts_proof("a request", &proof)
        );
        assert!(!secret("a").accepts_proof("a request", &[]));
        assert_eq!(
            JoinSecret::new(&"a".repeat(31)).err(),
            Some(ShortSecretError(31))
        );
    }
}
