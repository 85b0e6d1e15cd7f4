//! Checks the PEM files of `tls` and `client_tls` before a document is served.
//!
//! A broken file in `tls` prevents a gateway from starting. A broken file in `client_tls` is logged and skipped, so it is only a
//! warning.

use krakend_connect::certificate::certified_key;
use krakend_connect::crypto_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;
use zeroize::Zeroizing;

use crate::features::{DiagnosticSeverity, Diagnostics, ReadFileFn};

struct PemFileChecker<'f> {
    /// The document as KrakenD's parser reads it.
    root: &'f Value,
    read: ReadFileFn<'f>,
    diagnostics: &'f mut Diagnostics,
}

/// Reports missing and broken files. Pointers are relative to the document.
pub fn check_files(root: &Value, read: ReadFileFn<'_>, diagnostics: &mut Diagnostics) {
    let mut files = PemFileChecker {
        root,
        read,
        diagnostics,
    };
    if root["tls"]["disabled"] != true {
        for pair in files
            .items("/tls/keys")
            .into_iter()
            .chain(["/tls".to_owned()])
        {
            files.check_pair(&pair, "public_key", DiagnosticSeverity::Fatal);
        }
        if root["tls"]["enable_mtls"] == true {
            for pointer in files.items("/tls/ca_certs") {
                // KrakenD starts without this CA; the embedded gateway does not.
                files.certificates(&pointer, DiagnosticSeverity::Error);
            }
        }
    }
    for pair in files.items("/client_tls/client_certs") {
        files.check_pair(&pair, "certificate", DiagnosticSeverity::Suspicious);
    }
    for pointer in files.items("/client_tls/ca_certs") {
        files.certificates(&pointer, DiagnosticSeverity::Suspicious);
    }
}

impl<'f> PemFileChecker<'f> {
    /// The pointers of a list's items.
    fn items(&self, pointer: &str) -> Vec<String> {
        let count = self
            .root
            .pointer(pointer)
            .and_then(Value::as_array)
            .map_or(0, Vec::len);
        (0..count)
            .map(|index| format!("{pointer}/{index}"))
            .collect()
    }

    fn path(&self, pointer: &str) -> Option<&'f str> {
        self.root
            .pointer(pointer)?
            .as_str()
            .filter(|path| !path.is_empty())
    }

    fn certificates(
        &mut self,
        pointer: &str,
        severity: DiagnosticSeverity,
    ) -> Option<Vec<CertificateDer<'static>>> {
        let path = self.path(pointer)?;
        let pem = self.diagnostics.read_file(pointer, path, self.read)?;
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
        let chain = chain.ok().filter(|chain| !chain.is_empty());
        if chain.is_none() {
            self.diagnostics.push(
                severity,
                pointer.to_owned(),
                format!("{path} contains no valid PEM certificate"),
            );
        }
        chain
    }

    fn check_pair(
        &mut self,
        pair: &str,
        certificate_key: &str,
        severity: DiagnosticSeverity,
    ) -> Option<()> {
        let chain = self.certificates(&format!("{pair}/{certificate_key}"), severity);
        let pointer = format!("{pair}/private_key");
        let path = self.path(&pointer)?;
        let pem = Zeroizing::new(self.diagnostics.read_file(&pointer, path, self.read)?);
        let (severity, problem) = match PrivateKeyDer::from_pem_slice(&pem) {
            Err(_) => (severity, "contains no PEM private key".to_owned()),
            Ok(key) => match certified_key(chain?, key, &crypto_provider()).err()? {
                rustls::Error::InconsistentKeys(_) => {
                    (severity, "is not the key of its certificate".to_owned())
                }
                // Go supports more key types than rustls, so a real KrakenD may accept this key.
                error if severity == DiagnosticSeverity::Fatal => (
                    DiagnosticSeverity::Error,
                    format!("cannot be used: {error}"),
                ),
                _ => return None,
            },
        };
        self.diagnostics
            .push(severity, pointer, format!("{path} {problem}"));
        Some(())
    }
}
