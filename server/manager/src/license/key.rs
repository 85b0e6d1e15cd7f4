//! Keys that licences are issued and verified with, and their files.

use std::{
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};
use hmac::{Hmac, KeyInit, Mac};
use krakend_log::console;
use krakend_settings::{read_text, read_token};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::trust::GroupSecret;

/// Maximum number of keys in one file: the current key, plus others while an issuer rotates its key.
const MAX_KEYS: usize = 8;
/// RFC 7518 requires a key that is at least as long as the hash.
const MIN_HS256_BYTES: usize = 32;

/// A key that verifies licences.
#[derive(Clone)]
pub enum LicenseKey {
    /// A symmetric key for self-issued licences. Anyone who can verify with it can also forge.
    Hs256(Zeroizing<Vec<u8>>),
    /// A public key, for licences issued by a vendor.
    EdDsa(VerifyingKey),
}

/// A key that signs licences.
pub enum IssuerKey {
    Hs256(Zeroizing<Vec<u8>>),
    EdDsa(SigningKey),
}

/// The algorithm with which a licence is signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum SigningAlgorithm {
    /// Ed25519: managers only need the public key
    Eddsa,
    /// HMAC-SHA256: the verification key can also issue licences
    Hs256,
}

/// A key file that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LicenseKeyError {
    #[error("{path} cannot be read: {source}")]
    Unreadable {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error(transparent)]
    Secret(#[from] krakend_settings::SecretError),
    #[error("{path} cannot be written: {source}")]
    Unwritable {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{0}")]
    Malformed(String),
}

const FORMAT_HELP: &str = "write `ed25519:` and the 64 digits of the issuer's public key, or `hs256:` and at least 64 hexadecimal digits";

impl LicenseKey {
    /// Derives the default key from the group secret. It is used when no key is configured.
    pub fn from_group_secret(secret: &GroupSecret) -> Self {
        Self::Hs256(Zeroizing::new(secret.derive("license-hs256", b"").to_vec()))
    }

    /// Reads one key per line: `hs256:<hex>` or `ed25519:<hex of the public key>`. Lines that start with `#` are comments.
    pub fn read_all(path: &Path) -> Result<Vec<Self>, LicenseKeyError> {
        let text = read(path)?;
        let malformed =
            |error: String| LicenseKeyError::Malformed(format!("{}: {error}", path.display()));
        Self::parse_all(&text).map_err(malformed)
    }

    /// Parses keys from text in the format of [`Self::read_all`].
    pub fn parse_all(text: &str) -> Result<Vec<Self>, String> {
        let keys = lines(text)
            .map(Self::parse)
            .collect::<Result<Vec<_>, _>>()?;
        match keys.len() {
            0 => Err(format!("it holds no key: {FORMAT_HELP}")),
            1..=MAX_KEYS => Ok(keys),
            _ => Err(format!("it holds more than {MAX_KEYS} keys")),
        }
    }

    fn parse(line: &str) -> Result<Self, String> {
        let (kind, bytes) = split(line)?;
        match kind {
            "hs256" if bytes.len() >= MIN_HS256_BYTES => Ok(Self::Hs256(bytes)),
            "ed25519" => {
                let bytes: &[u8; 32] = bytes.as_slice().try_into().map_err(|_| FORMAT_HELP)?;
                let key = VerifyingKey::from_bytes(bytes);
                let key = key.map_err(|_| "this is not an Ed25519 public key".to_owned())?;
                if key.is_weak() {
                    Err("this Ed25519 public key is weak: it accepts any signature".into())
                } else {
                    Ok(Self::EdDsa(key))
                }
            }
            "ed25519-private" => Err(
                "this is the issuer's private key, which must stay off the managers: give managers the line that begins with `ed25519:`".into(),
            ),
            _ => Err(FORMAT_HELP.into()),
        }
    }

    pub fn algorithm(&self) -> &'static str {
        match self {
            Self::Hs256(_) => "HS256",
            Self::EdDsa(_) => "EdDSA",
        }
    }

    /// The key's display name: its algorithm and, for a public key, its first digits as written in the key file.
    pub fn name(&self) -> String {
        match self {
            Self::Hs256(_) => self.algorithm().into(),
            Self::EdDsa(key) => format!(
                "{}, key {}",
                self.algorithm(),
                hex::encode(&key.as_bytes()[..4])
            ),
        }
    }

    /// Whether `signature` is this key's signature of `signed`. The comparison takes constant time.
    pub fn verifies(&self, signed: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::Hs256(key) => mac(key, signed).verify_slice(signature).is_ok(),
            Self::EdDsa(key) => Signature::from_slice(signature)
                .and_then(|signature| key.verify_strict(signed, &signature))
                .is_ok(),
        }
    }
}

impl IssuerKey {
    /// Derives the key whose licences a group's managers accept when no key is configured.
    pub fn from_group_secret(secret: &GroupSecret) -> Self {
        Self::Hs256(Zeroizing::new(secret.derive("license-hs256", b"").to_vec()))
    }

    /// Reads `hs256:<hex>` or `ed25519-private:<hex of the seed>`, the first key of a file.
    pub fn read(path: &Path) -> Result<Self, LicenseKeyError> {
        let text = read_token(path)?.text;
        let malformed =
            |error: String| LicenseKeyError::Malformed(format!("{}: {error}", path.display()));
        let help = "an issuer's key file says `ed25519-private:` or `hs256:` and hexadecimal digits: make one with `license new-key`";
        let line = lines(&text).next().ok_or_else(|| malformed(help.into()))?;
        let (kind, bytes) = split(line).map_err(malformed)?;
        match kind {
            "hs256" if bytes.len() >= MIN_HS256_BYTES => Ok(Self::Hs256(bytes)),
            "ed25519-private" => {
                let seed: &[u8; 32] = bytes
                    .as_slice()
                    .try_into()
                    .map_err(|_| malformed(help.into()))?;
                Ok(Self::EdDsa(SigningKey::from_bytes(seed)))
            }
            "ed25519" => Err(malformed(
                "a public key only verifies: issue with the file that says `ed25519-private:`"
                    .into(),
            )),
            _ => Err(malformed(help.into())),
        }
    }

    /// Generates a key and writes it to a new file with mode 0600, or to standard output if the path is `-`. Also returns the
    /// line for the managers' `license_key_file`.
    pub fn create(
        path: &Path,
        algorithm: SigningAlgorithm,
    ) -> Result<(Self, String), LicenseKeyError> {
        let seed = Zeroizing::new(rand::random::<[u8; 32]>());
        let (key, kind, verifying_line) = match algorithm {
            SigningAlgorithm::Hs256 => {
                let line = format!("hs256:{}", hex::encode(seed.as_slice()));
                (Self::Hs256(Zeroizing::new(seed.to_vec())), "hs256", line)
            }
            SigningAlgorithm::Eddsa => {
                let key = SigningKey::from_bytes(&seed);
                let line = format!("ed25519:{}", hex::encode(key.verifying_key().as_bytes()));
                (Self::EdDsa(key), "ed25519-private", line)
            }
        };
        let text = Zeroizing::new(format!("{kind}:{}\n", hex::encode(seed.as_slice())));
        let write = || -> std::io::Result<()> {
            if krakend_settings::is_stdio(path) {
                krakend_settings::restrict_stdout_permissions();
                return console::write(text.as_bytes()).map(drop);
            }
            let mut file = std::fs::OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        let unwritable = |source| LicenseKeyError::Unwritable {
            path: path.into(),
            source,
        };
        write().map_err(unwritable)?;
        Ok((key, verifying_line))
    }

    pub fn algorithm(&self) -> &'static str {
        match self {
            Self::Hs256(_) => "HS256",
            Self::EdDsa(_) => "EdDSA",
        }
    }

    pub fn sign(&self, signed: &[u8]) -> Vec<u8> {
        match self {
            Self::Hs256(key) => mac(key, signed).finalize().into_bytes().to_vec(),
            Self::EdDsa(key) => key.sign(signed).to_bytes().to_vec(),
        }
    }
}

fn read(path: &Path) -> Result<Zeroizing<String>, LicenseKeyError> {
    let read = read_text(path);
    read.map(Zeroizing::new)
        .map_err(|source| LicenseKeyError::Unreadable {
            path: path.into(),
            source,
        })
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn split(line: &str) -> Result<(&str, Zeroizing<Vec<u8>>), String> {
    let (kind, digits) = line.split_once(':').ok_or(FORMAT_HELP)?;
    let bytes = hex::decode(digits.trim()).map_err(|_| FORMAT_HELP)?;
    Ok((kind, Zeroizing::new(bytes)))
}

fn mac(key: &[u8], signed: &[u8]) -> Hmac<Sha256> {
    // HMAC accepts keys of any length.
    let mut mac = Hmac::<Sha256>::new_from_slice(key).unwrap_or_else(|_| unreachable!());
    mac.update(signed);
    mac
}
