//! Decrypts key files with the options `secret_url` and `cypher_key`.
//!
//! As in krakend-jose, `cypher_key` is the file's password, itself encrypted by the key manager that `secret_url` names. The only
//! scheme that needs no external service is `base64key://`, which is followed by the key of a NaCl secret box.

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};
use crypto_secretbox::aead::Aead as _;
use crypto_secretbox::{KeyInit as _, Nonce, XSalsa20Poly1305};
use md5::{Digest as _, Md5};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, UnboundKey};

use crate::features::Diagnostics;

/// URL schemes of key management services, which a real KrakenD calls over the network.
const KMS_SCHEMES: [&str; 4] = ["awskms", "azurekeyvault", "gcpkms", "hashivault"];
const NONCE_BYTES: usize = 24;

/// Decrypts an encrypted key file.
pub struct KeyFileCipher(LessSafeKey);

impl KeyFileCipher {
    /// Reports a diagnostic and returns `None` if KrakenD could not decrypt with these options either, or would need an external
    /// service.
    pub fn from_options(
        secret_url: &str,
        cypher_key: &str,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let (scheme, key) = secret_url.split_once("://").unwrap_or_default();
        let scheme = scheme.to_lowercase();
        if KMS_SCHEMES.contains(&scheme.as_str()) {
            let message = format!(
                "the embedded gateway cannot get keys from {scheme}://; run a real KrakenD for this"
            );
            diagnostics.unsupported("/secret_url", message);
            return None;
        }
        let key = BASE64_URL_SAFE.decode(key).ok();
        let key: Option<[u8; 32]> = key.and_then(|key| key.try_into().ok());
        let Some(key) = key.filter(|_| scheme == "base64key") else {
            let message = "KrakenD cannot decrypt the keys with this; use base64key:// followed by your 32-byte secret in padded base64url";
            diagnostics.error("/secret_url", message);
            return None;
        };
        let password = BASE64_STANDARD.decode(cypher_key).ok();
        let password = password.and_then(|ciphertext| {
            let (nonce, ciphertext) = ciphertext.split_at_checked(NONCE_BYTES)?;
            let secret_box = XSalsa20Poly1305::new(&key.into());
            secret_box
                .decrypt(Nonce::from_slice(nonce), ciphertext)
                .ok()
        });
        let Some(password) = password else {
            let message = "the secret in secret_url does not decrypt this key, so KrakenD cannot read the key set; encrypt the key with that secret, and write it in base64";
            diagnostics.error("/cypher_key", message);
            return None;
        };
        // KrakenD uses the hexadecimal digits of the password's MD5 hash as the AES key.
        let digest = Md5::digest(password);
        let digits = hex::encode(digest);
        let key = UnboundKey::new(&AES_256_GCM, digits.as_bytes()).ok()?;
        Some(KeyFileCipher(LessSafeKey::new(key)))
    }

    /// Returns the file's plaintext, or `None` if it was encrypted with another key.
    pub fn decrypt(&self, mut file: Vec<u8>) -> Option<Vec<u8>> {
        let (nonce, ciphertext) = file.split_at_mut_checked(NONCE_LEN)?;
        let nonce = ring::aead::Nonce::try_assume_unique_for_key(nonce).ok()?;
        let text = self.0.open_in_place(nonce, Aad::empty(), ciphertext).ok()?;
        Some(text.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::DiagnosticSeverity;

    /// Returns a member of the fixture that was encrypted by krakend-jose itself.
    fn fixture(member: &str) -> String {
        let text = include_str!("../../../../tests/keys/sealed.json");
        let all: serde_json::Value = serde_json::from_str(text).unwrap();
        all[member].as_str().unwrap().to_owned()
    }

    #[test]
    fn a_file_encrypted_by_krakend_is_decrypted() {
        let (secret, key) = (fixture("secret_url"), fixture("cypher_key"));
        let key =
            KeyFileCipher::from_options(&secret, &key, &mut Diagnostics::default()).expect("a key");
        let file = BASE64_STANDARD.decode(fixture("file")).unwrap();
        let text = key.decrypt(file.clone()).expect("a text");
        assert!(text.starts_with(br#"{"keys": [{"kty": "oct""#));
        let mut changed = file;
        *changed.last_mut().unwrap() ^= 1;
        assert_eq!(key.decrypt(changed), None);
        assert_eq!(key.decrypt(b"{}".to_vec()), None);
    }

    #[test]
    fn an_unusable_secret_is_reported_without_revealing_it() {
        let short = "base64key://c2VjcmV0";
        let (secret, key) = (fixture("secret_url"), fixture("cypher_key"));
        let other = secret.replace("smG", "SmG");
        for (secret, key, pointer, severity) in [
            (
                short,
                key.as_str(),
                "/secret_url",
                DiagnosticSeverity::Error,
            ),
            (
                "base64key://",
                &key,
                "/secret_url",
                DiagnosticSeverity::Error,
            ),
            ("secret", &key, "/secret_url", DiagnosticSeverity::Error),
            (&other, &key, "/cypher_key", DiagnosticSeverity::Error),
            (&secret, "", "/cypher_key", DiagnosticSeverity::Error),
            (
                "hashivault://k",
                &key,
                "/secret_url",
                DiagnosticSeverity::Unsupported,
            ),
            (
                "AwsKMS://k?region=x",
                &key,
                "/secret_url",
                DiagnosticSeverity::Unsupported,
            ),
        ] {
            let mut diagnostics = Diagnostics::default();
            assert!(KeyFileCipher::from_options(secret, key, &mut diagnostics).is_none());
            let [diagnostic] = &diagnostics.entries[..] else {
                panic!("{secret}: {diagnostics:?}");
            };
            assert_eq!(
                (diagnostic.pointer.as_str(), diagnostic.severity),
                (pointer, severity)
            );
            assert!(!diagnostic.message.contains("smG") && !diagnostic.message.contains("c2Vj"));
        }
    }
}
