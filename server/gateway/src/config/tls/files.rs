//! Loads certificates and keys from PEM files into rustls types.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use krakend_connect::certificate::certified_key;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::TlsError;

/// The modification time, size and inode of each file. They change when a file is renewed, even if only a symlink is redirected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileChangeStamps(Vec<Option<(SystemTime, u64, u64)>>);

impl FileChangeStamps {
    pub fn read<'p>(files: impl Iterator<Item = &'p PathBuf>) -> Self {
        let stamp = |it: Metadata| Some((it.modified().ok()?, it.len(), it.ino()));
        let stamps = files.map(|path| std::fs::metadata(path).ok().and_then(stamp));
        Self(stamps.collect())
    }
}

/// Loads a certificate chain with its private key. Each path is followed by the name of its setting, for error messages.
pub fn load_certified_key(
    certificate: &Path,
    certificate_setting: &str,
    key: &Path,
    key_setting: &str,
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>, TlsError> {
    let chain = load_certificates(certificate, certificate_setting)?;
    let invalid = |reason: String| TlsError::new(key_setting, message_with_path(key, &reason));
    let pem = std::fs::read(key).map_err(|error| invalid(error.to_string()))?;
    let pem = zeroize::Zeroizing::new(pem);
    let key = PrivateKeyDer::from_pem_slice(&pem);
    let key = key.map_err(|error| invalid(format!("it contains no PEM private key: {error}")))?;
    let certified = certified_key(chain, key, provider).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            let certificate = certificate.display();
            invalid(format!(
                "it is not the key of the certificate {certificate}"
            ))
        }
        error => invalid(error.to_string()),
    })?;
    Ok(Arc::new(certified))
}

pub fn load_certificates(
    path: &Path,
    setting: &str,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let invalid = |reason: &str| TlsError::new(setting, message_with_path(path, reason));
    let pem = std::fs::read(path).map_err(|error| invalid(&error.to_string()))?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let found = found.map_err(|error| invalid(&error.to_string()))?;
    if found.is_empty() {
        Err(invalid("it contains no PEM certificate"))
    } else {
        Ok(found)
    }
}

pub fn message_with_path(path: &Path, reason: &str) -> String {
    format!("{}: {reason}", path.display())
}
