//! Reads and writes group secrets, and derives keys from them.

use std::{
    fs,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use hkdf::Hkdf;
use krakend_domain::SecretId;
use krakend_settings::read_secret;
use sha2::Sha256;
use zeroize::Zeroizing;

/// The 32 random bytes that the managers of one group share. Every key is derived from it by HKDF-SHA256 (RFC 5869), each with
/// its own label.
#[derive(Clone)]
pub struct GroupSecret(Zeroizing<[u8; 32]>);

impl std::fmt::Debug for GroupSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("GroupSecret(hidden)")
    }
}

/// An error in reading, parsing or writing a group secret.
#[derive(Debug, thiserror::Error)]
pub enum GroupSecretError {
    #[error(
        "the group secret {path} is missing: make one with `(umask 077; openssl rand -hex 32 > {path})` and copy the same file to every manager of the group"
    )]
    Missing { path: PathBuf },
    #[error("the group secret {0}")]
    Unusable(#[from] krakend_settings::SecretError),
    #[error("the group secret {path} cannot be written: {source}")]
    Unwritable {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error(
        "the group secret in {origin} is not 64 hexadecimal digits (32 bytes): make one with `openssl rand -hex 32`"
    )]
    Malformed { origin: String },
    #[error(
        "{origin} holds more than {MAX_SECRETS} group secrets: remove those that are no longer used"
    )]
    TooMany { origin: String },
}

/// Maximum number of secrets loaded at a time: the current, the upcoming and the outgoing one, plus a spare.
pub const MAX_SECRETS: usize = 4;

impl GroupSecret {
    /// The first secret of a file: see [`Self::read_all`].
    pub fn read(path: &Path) -> Result<Self, GroupSecretError> {
        let mut secrets = Self::read_all(path)?;
        Ok(secrets.swap_remove(0))
    }

    /// Reads one secret per line, newest first, from a file that must not be world-readable.
    pub fn read_all(path: &Path) -> Result<Vec<Self>, GroupSecretError> {
        let secret = read_secret(path).map_err(|error| {
            if error.is_missing() {
                GroupSecretError::Missing { path: path.into() }
            } else {
                error.into()
            }
        })?;
        Self::parse_all(&secret.text, &path.display().to_string())
    }

    /// Parses a list of secrets, newest first, ignoring empty lines and `#` comments. The result is never empty and has no
    /// duplicates.
    pub fn parse_all(text: &str, origin: &str) -> Result<Vec<Self>, GroupSecretError> {
        let lines = text.lines().map(|line| line.split('#').next());
        let items = lines
            .flatten()
            .flat_map(|line| line.split(|it: char| it == ',' || it.is_whitespace()));
        let mut secrets: Vec<Self> = Vec::new();
        for item in items.filter(|item| !item.is_empty()) {
            let secret = Self::parse(item, origin)?;
            if !secrets.iter().any(|it| it.0 == secret.0) {
                secrets.push(secret);
            }
        }
        let origin = origin.to_owned();
        match secrets.len() {
            0 => Err(GroupSecretError::Malformed { origin }),
            1..=MAX_SECRETS => Ok(secrets),
            _ => Err(GroupSecretError::TooMany { origin }),
        }
    }

    /// Parses 64 hexadecimal digits. `origin` names their source in error messages.
    pub fn parse(text: &str, origin: &str) -> Result<Self, GroupSecretError> {
        let malformed = || GroupSecretError::Malformed {
            origin: origin.into(),
        };
        let digest: krakend_domain::Digest = text.trim().parse().map_err(|_| malformed())?;
        Ok(Self(Zeroizing::new(digest.0)))
    }

    /// Generates a secret and writes it to a file that only its owner can read.
    pub fn create(path: &Path) -> Result<Self, GroupSecretError> {
        let secret = Self(Zeroizing::new(rand::random()));
        Self::write_all(std::slice::from_ref(&secret), path)?;
        Ok(secret)
    }

    /// Builds a secret from the bytes received from another manager.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes = <[u8; 32]>::try_from(bytes).ok()?;
        Some(Self(Zeroizing::new(bytes)))
    }

    /// Writes secrets, the newest first, readable by their owner only.
    pub fn write_all(secrets: &[Self], path: &Path) -> Result<(), GroupSecretError> {
        let mut text = Zeroizing::new(String::new());
        for secret in secrets {
            text.push_str(&krakend_domain::Digest(*secret.0).to_string());
            text.push('\n');
        }
        let write = || -> std::io::Result<()> {
            let mut file = fs::OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        write().map_err(|source| GroupSecretError::Unwritable {
            path: path.into(),
            source,
        })
    }

    /// The secret's public identifier, which reveals nothing about its value.
    pub fn id(&self) -> SecretId {
        let mut id = [0; 8];
        id.copy_from_slice(&self.derive("secret-id", b"")[..8]);
        SecretId(id)
    }

    /// Returns the raw secret, to be sent to a joining manager.
    pub fn reveal(&self) -> Zeroizing<[u8; 32]> {
        self.0.clone()
    }

    /// Derives a 32-byte key for the purpose named by `label`.
    pub fn derive(&self, label: &str, context: &[u8]) -> Zeroizing<[u8; 32]> {
        let hkdf = Hkdf::<Sha256>::new(Some(b"krakend-cluster-manager"), self.0.as_ref());
        let mut out = Zeroizing::new([0; 32]);
        // 32 bytes are within HKDF's limit of 255 blocks, so this cannot fail.
        let _ = hkdf.expand_multi_info(&[label.as_bytes(), b"\0", context], out.as_mut());
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_holds_one_secret_or_several_the_newest_first() {
        let (a, b) = ("a".repeat(64), "b".repeat(64));
        let ids = |text: &str| -> Vec<SecretId> {
            let secrets = GroupSecret::parse_all(text, "the test").expect("secrets");
            secrets.iter().map(GroupSecret::id).collect()
        };
        let one = ids(&format!("{a}\n"));
        assert_eq!(one.len(), 1);
        let both = ids(&format!("# new\n{b}  # of May\n\n{a}\r\n{b}\n"));
        assert_eq!(both.len(), 2, "none counts twice");
        assert_eq!(both[1], one[0]);
        assert_eq!(ids(&format!("{b},{a}")), both, "as in the environment");
    }

    #[test]
    fn a_malformed_secret_list_is_rejected_without_quoting_it() {
        let error_text = |text: &str| {
            let error = GroupSecret::parse_all(text, "the file").err();
            error.expect("refused").to_string()
        };
        assert!(error_text("").contains("64 hexadecimal digits"));
        let half = error_text(&format!("{}\nabcdef\n", "a".repeat(64)));
        assert!(
            half.contains("the file") && !half.contains("abcdef"),
            "{half}"
        );
        let many: String = (0..5).map(|n| format!("{n:064x}\n")).collect();
        assert!(error_text(&many).contains("more than 4"));
    }

    #[test]
    fn a_name_is_always_the_same_and_no_part_of_the_secret() {
        let secret = GroupSecret::parse(&"a".repeat(64), "the test").expect("a secret");
        assert_eq!(secret.id(), secret.clone().id());
        assert_ne!(secret.id().0, [0xaa; 8]);
    }
}
