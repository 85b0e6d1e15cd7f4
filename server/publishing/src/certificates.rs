//! Reads the certificates among a version's bundled files.

use krakend_alerting::describe_validity;
use krakend_bundle::for_each_file;
use krakend_domain::{CertificateValidity, ClusterState, Digest, FleetName, Millis};
use krakend_gateway::ConfigReport;
use serde_json::Value;

use crate::document::parse_manifest;

/// A larger file is not read. Even a long chain of certificates has only a few kilobytes.
const MAX_CERTIFICATE_FILE_BYTES: usize = 64 << 10;

pub fn read_validity(
    state: &ClusterState,
    fleet: &FleetName,
    file: &Digest,
) -> Option<CertificateValidity> {
    let body = &state.file(fleet, file)?.body;
    let pem = zstd::bulk::decompress(body, MAX_CERTIFICATE_FILE_BYTES).ok()?;
    let validity = krakend_gateway::CertificateValidity::from_pem(&pem)?;
    Some(CertificateValidity {
        not_before_ms: validity.not_before_ms,
        not_after_ms: validity.not_after_ms,
    })
}

pub fn warn_of_invalid_certificates(
    report: &mut ConfigReport,
    state: &ClusterState,
    fleet: &FleetName,
    document: &[u8],
    now: Millis,
) {
    for message in certificate_warnings(state, fleet, document, now) {
        report.warn_about_document("invalid-certificate", message);
    }
}

/// A warning for each stored certificate that the document's gateways would present, and that is not valid now.
pub fn certificate_warnings(
    state: &ClusterState,
    fleet: &FleetName,
    document: &[u8],
    now: Millis,
) -> Vec<String> {
    let Ok(Some(manifest)) = parse_manifest(document) else {
        return Vec::new();
    };
    let mut root: Value = serde_json::from_slice(document).unwrap_or_default();
    let mut paths = std::collections::BTreeSet::new();
    for_each_file(&mut root, &mut |path, key| {
        if matches!(key, "public_key" | "certificate") {
            paths.insert(path.clone());
        }
    });
    let presented = manifest.files.iter().filter(|it| paths.contains(it.0));
    let warnings = presented.filter_map(|(path, file)| {
        let validity = read_validity(state, fleet, &file.sha256.parse().ok()?).filter(|it| !it.is_valid_at(now))?;
        Some(format!(
            "the bundled certificate {path} {}, so every peer that verifies it fails; publish a valid one",
            describe_validity(&validity, now)
        ))
    });
    warnings.collect()
}
