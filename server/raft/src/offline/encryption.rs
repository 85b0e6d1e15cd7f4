//! Encrypts backups to `age` recipients, so that a manager holds no key to them.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
};

use age::{
    Decryptor, Encryptor, IdentityFile, Recipient, armor::ArmoredReader, stream::StreamWriter,
};

/// Public keys that are valid together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupRecipients(Vec<String>);

/// No message quotes a key, because it may be a secret one by mistake.
#[derive(Debug, thiserror::Error)]
pub enum BackupEncryptionError {
    #[error(
        "recipient {position} is no age public key: use the line `age1…` that `age-keygen -y KEY_FILE` prints"
    )]
    Recipient { position: usize },
    #[error("these recipients cannot share a file: {0}")]
    Recipients(#[from] age::EncryptError),
    #[error(
        "the identity file has no usable key: use an unencrypted file from `age-keygen`, or decrypt the backup with `age` first"
    )]
    Identity,
    #[error("the backup cannot be decrypted: {0}")]
    Decrypt(#[from] age::DecryptError),
    #[error("the backup cannot be decrypted: {0}")]
    Io(#[from] io::Error),
}

#[expect(deprecated, reason = "age before 1.3 has only X25519 keys")]
fn parse_recipient(text: &str) -> Option<Box<dyn Recipient>> {
    if let Ok(recipient) = text.parse::<age::pq::Recipient>() {
        return Some(Box::new(recipient));
    }
    Some(Box::new(text.parse::<age::x25519::Recipient>().ok()?))
}

impl BackupRecipients {
    pub fn new(keys: Vec<String>) -> Result<Self, BackupEncryptionError> {
        let recipients = Self(keys);
        recipients.encryptor()?;
        Ok(recipients)
    }

    fn encryptor(&self) -> Result<Encryptor, BackupEncryptionError> {
        let mut recipients = Vec::new();
        for (index, key) in self.0.iter().enumerate() {
            let position = index + 1;
            recipients
                .push(parse_recipient(key).ok_or(BackupEncryptionError::Recipient { position })?);
        }
        Ok(Encryptor::with_recipients(
            recipients.iter().map(AsRef::as_ref),
        )?)
    }

    /// The caller must finish the returned writer.
    pub(super) fn encrypt<W: Write>(&self, output: W) -> io::Result<StreamWriter<W>> {
        self.encryptor()
            .map_err(io::Error::other)?
            .wrap_output(output)
    }
}

/// Without the key, only the header can be checked.
pub(super) fn has_age_header(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| Decryptor::new_buffered(ArmoredReader::new(file)).is_ok())
}

/// Decrypts a backup with any of the keys in `identities`, which is the text of an identity file.
pub fn decrypt_backup(
    encrypted: File,
    identities: &str,
    output: &mut impl Write,
) -> Result<(), BackupEncryptionError> {
    let file = IdentityFile::from_buffer(identities.as_bytes());
    let identities = file.ok().and_then(|file| file.into_identities().ok());
    let identities = identities
        .filter(|keys| !keys.is_empty())
        .ok_or(BackupEncryptionError::Identity)?;
    let decryptor = Decryptor::new_buffered(ArmoredReader::new(encrypted))?;
    let mut plain = decryptor.decrypt(
        identities
            .iter()
            .map(|key| key.as_ref() as &dyn age::Identity),
    )?;
    io::copy(&mut plain, output)?;
    Ok(())
}
