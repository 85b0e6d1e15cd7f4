//! The source of a validator's or signer's keys: a local file or a JWKS server.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE;
use http::Uri;
use serde::Deserialize;

use super::encrypted_file::KeyFileCipher;
use super::error::{KeyError, KeySourceError};
use super::remote::{JwksEndpoint, RemoteKeySet};
use super::set::{KeyIdStrategy, KeySet};
use super::sign::SigningKey;
use super::verify::VerifyingKey;
use crate::config::jws_algorithm::JwsAlgorithm;
use crate::features::{BuildContext, Diagnostics, GatewayLog, PrefixedLog, ReadFileFn};

/// How long keys are reused when `cache` is off. KrakenD fetches them for every request in that case.
const UNCACHED_KEY_LIFETIME: Duration = Duration::from_secs(10);
/// KrakenD's own default for `cache_duration`.
const DEFAULT_CACHE_DURATION: Duration = Duration::from_secs(15 * 60);

/// The options that validators and signers share.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct KeySourceOptions {
    jwk_url: String,
    jwk_local_path: String,
    jwk_local_ca: String,
    jwk_fingerprints: Vec<String>,
    disable_jwk_security: bool,
    cipher_suites: Vec<u16>,
    secret_url: String,
    cypher_key: String,
    cache: bool,
    cache_duration: u32,
}

impl KeySourceOptions {
    pub const NAMES: [&str; 8] = [
        "jwk_url",
        "jwk_local_path",
        "jwk_local_ca",
        "jwk_fingerprints",
        "disable_jwk_security",
        "cipher_suites",
        "secret_url",
        "cypher_key",
    ];

    /// Whether the keys come over HTTPS, or the check for that is disabled.
    pub fn is_source_allowed(&self) -> bool {
        self.jwk_url.starts_with("https://") || self.disable_jwk_security
    }

    /// Reports any problems with these options.
    pub fn validate(&self, diagnostics: &mut Diagnostics) {
        let is_local = !self.jwk_local_path.is_empty();
        if !self.is_source_allowed() {
            let message = if is_local {
                "with jwk_local_path alone KrakenD answers every request with 401; add \"disable_jwk_security\": true"
            } else {
                "without an https:// address in jwk_url KrakenD answers every request with 401; use one, or add \"disable_jwk_security\": true"
            };
            diagnostics.suspicious("/jwk_url", message);
            diagnostics.mark_last_as_failing();
        } else if !is_local && self.uri().is_err() {
            let message = format!(
                "jwk_url {:?} is not a valid URL, so every request would get 401; use a value like https://id.example.com/jwks.json",
                self.jwk_url
            );
            diagnostics.suspicious("/jwk_url", message);
            diagnostics.mark_last_as_failing();
        }
        if is_local && self.cache {
            let message = "KrakenD cannot use both jwk_local_path and cache; remove cache";
            diagnostics.error("/cache", message);
        }
        if !self.pins(diagnostics).is_empty() && (is_local || !self.jwk_url.starts_with("https://"))
        {
            let message = "KrakenD checks fingerprints only if jwk_url begins with https://";
            diagnostics.suspicious("/jwk_fingerprints", message);
        }
        if is_local {
            self.file_cipher(diagnostics);
        } else if !self.secret_url.is_empty() {
            let message =
                "KrakenD ignores this without jwk_local_path: only key files can be encrypted";
            diagnostics.warn("/secret_url", message);
        }
    }

    fn pins(&self, diagnostics: &mut Diagnostics) -> Vec<Vec<u8>> {
        let mut pins = Vec::new();
        for (index, fingerprint) in self.jwk_fingerprints.iter().enumerate() {
            let pointer = format!("/jwk_fingerprints/{index}");
            let Ok(bytes) = BASE64_URL_SAFE.decode(fingerprint) else {
                let message = "KrakenD cannot decode this: a fingerprint is the SHA-256 of a public key in base64url, with - and _ in place of + and /, and = at its end";
                diagnostics.error(pointer, message);
                continue;
            };
            if bytes.len() != 32 {
                let message = "this can match no public key: a fingerprint is a SHA-256 in base64url, 44 characters long";
                diagnostics.suspicious(pointer, message);
            }
            pins.push(bytes);
        }
        pins
    }

    /// Returns the cipher for the key file, if the file is encrypted.
    fn file_cipher(&self, diagnostics: &mut Diagnostics) -> Option<KeyFileCipher> {
        let is_encrypted = !self.secret_url.is_empty();
        is_encrypted
            .then(|| KeyFileCipher::from_options(&self.secret_url, &self.cypher_key, diagnostics))?
    }

    fn uri(&self) -> Result<Uri, KeySourceError> {
        let uri: Uri = self
            .jwk_url
            .parse()
            .map_err(|_| KeySourceError::InvalidUrl)?;
        let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
        if is_http && uri.host().is_some_and(|host| !host.is_empty()) {
            Ok(uri)
        } else {
            Err(KeySourceError::InvalidUrl)
        }
    }

    /// Reports missing and invalid files, and returns the local key set if there is a usable one.
    pub fn check_files(
        &self,
        read_file: ReadFileFn<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<KeySet> {
        const POINTER: &str = "/jwk_local_path";
        let path = &self.jwk_local_path;
        if !self.disable_jwk_security && !self.jwk_url.starts_with("https://") {
            return None;
        }
        if path.is_empty() {
            if !self.jwk_local_ca.is_empty() {
                diagnostics.read_file("/jwk_local_ca", &self.jwk_local_ca, read_file);
            }
            return None;
        }
        let mut text = diagnostics.read_file(POINTER, path, read_file)?;
        if !self.secret_url.is_empty() {
            let Some(decrypted) = self.file_cipher(&mut Diagnostics::default())?.decrypt(text)
            else {
                diagnostics.fatal(
                    POINTER,
                    format!("{path} was not encrypted with the key in cypher_key"),
                );
                return None;
            };
            text = decrypted;
        }
        let set = KeySet::parse(
            &text,
            &PrefixedLog::new(&Arc::new(GatewayLog::disabled()), ""),
        );
        if set.is_err() {
            // The parser's own error message is not used, because it could quote key material.
            let message =
                format!("{path} is not a key set; it must hold JSON such as {{\"keys\": […]}}");
            match serde_json::from_slice::<serde_json::Value>(&text) {
                // KrakenD reads an object without keys as an empty set.
                Ok(value) if value.is_object() && value["keys"].is_null() => {
                    diagnostics.error(POINTER, message)
                }
                Ok(_) => diagnostics.fatal(POINTER, message),
                Err(error) => diagnostics.fatal(POINTER, format!("{message} ({error})")),
            }
        }
        set.ok()
    }

    /// Opens the key source. A local file is read once, here. If KrakenD would find no keys with these options, the set is empty
    /// and every request is rejected.
    pub fn open(&self, context: &BuildContext<'_>) -> Result<KeySource, KeySourceError> {
        let (path, log) = (&self.jwk_local_path, context.layer_log("JWK"));
        let is_secure = self.disable_jwk_security || self.jwk_url.starts_with("https://");
        if !is_secure || (path.is_empty() && self.uri().is_err()) {
            return Ok(KeySource::Local(Arc::default()));
        }
        if path.is_empty() {
            let lifetime = if !self.cache {
                UNCACHED_KEY_LIFETIME
            } else if self.cache_duration == 0 {
                DEFAULT_CACHE_DURATION
            } else {
                Duration::from_secs(self.cache_duration.into())
            };
            let ca_file = Some(&self.jwk_local_ca).filter(|path| !path.is_empty());
            if let Some(path) = ca_file {
                let readable = std::fs::File::open(path);
                readable.map_err(|error| KeySourceError::UnreadableCa {
                    path: path.clone(),
                    error,
                })?;
            }
            let set = context.key_sets.get(JwksEndpoint {
                uri: self.uri()?,
                allow_insecure: self.disable_jwk_security,
                ca_file: ca_file.map(PathBuf::from),
                pins: self.pins(&mut Diagnostics::default()),
            });
            return Ok(KeySource::Remote(set, lifetime, log));
        }
        let mut text = std::fs::read(path).map_err(|error| KeySourceError::UnreadableKeys {
            path: path.clone(),
            error,
        })?;
        if let Some(cipher) = self.file_cipher(&mut Diagnostics::default()) {
            let reason = || KeySourceError::WrongCipherKey { path: path.clone() };
            text = cipher.decrypt(text).ok_or_else(reason)?;
        }
        let set = KeySet::parse(&text, &log).map_err(|error| KeySourceError::InvalidKeys {
            path: path.clone(),
            error,
        })?;
        Ok(KeySource::Local(Arc::new(set)))
    }
}

/// Keys from a local file or from a JWKS server.
pub enum KeySource {
    Local(Arc<KeySet>),
    /// A remote key set, with the age at which its cached keys expire.
    Remote(Arc<RemoteKeySet>, Duration, PrefixedLog),
}

impl KeySource {
    async fn find<K>(&self, find: impl Fn(&KeySet) -> Option<K>) -> Option<K> {
        match self {
            KeySource::Local(set) => find(set),
            KeySource::Remote(set, lifetime, log) => set.find(*lifetime, log, find).await,
        }
    }

    /// Returns the verifying key with the identifier from a token's header.
    pub async fn verifying_key(
        &self,
        strategy: KeyIdStrategy,
        id: &str,
    ) -> Option<Arc<VerifyingKey>> {
        self.find(|set| set.verifying_key(strategy, id)).await
    }

    /// Returns the signing key with this `kid`, or an error if it is missing or cannot sign.
    pub async fn signing_key(
        &self,
        kid: &str,
        algorithm: JwsAlgorithm,
    ) -> Result<SigningKey, KeyError> {
        let missing = || Err(KeyError::NotFound(kid.to_owned()));
        // A key that exists but cannot sign counts as found, so it does not trigger another fetch.
        let found = self.find(|set| set.signing_key(kid, algorithm)).await;
        found.unwrap_or_else(missing)
    }
}
