//! Reads a KrakenD configuration, syntax versions 3 and 4, and reports its mistakes.
//!
//! It lies above the features, because their own parsers check their options.

mod accepted_findings;
mod access_checks;
mod backend;
mod client_addresses;
mod client_limits;
mod coerce;
mod duplicate_parser;
mod duplicates;
mod endpoint;
mod exposed_routes;
mod extra;
mod files;
mod findings;
mod ignored_features;
mod krakend_check;
mod linter;
mod namespaces;
mod old_names;
mod paths;
mod positions;
mod protection_gaps;
mod protections;
mod report;
mod response_filters;
mod router;
mod routes;
mod rule_inputs;
mod service;
mod severity_rules;
mod source;
mod synonyms;
mod tls_files;
mod tls_keys;
mod token_rules;
mod transport;
mod unfilled;
mod websocket;

#[cfg(test)]
mod tests;

pub use accepted_findings::acceptance_advice;
pub use coerce::coerce_like_krakend;
pub use exposed_routes::may_have_wildcards;
pub use files::check_files;
pub use ignored_features::{IgnoredFeature, ServingEdition, ignored_features};
pub use krakend_check::KrakendCheckResult;
pub use paths::sanitize_host;
pub use protection_gaps::{ProtectionGap, protection_gaps};
pub use protections::NO_EFFECT;
pub use report::{
    CheckStrictness, CheckTarget, ConfigReport, Finding, FindingGroup, FindingSeverity,
};
pub use router::health_route;
pub use source::MAX_DOCUMENT_BYTES;

use krakend_routing::Router;
use serde_json::Value;

use crate::config::{ServiceConfig, route_table, schema};
use linter::ConfigLinter;
use source::ParsedDocument;

/// Whether KrakenD reads this key at the top level of a document.
pub fn is_root_key(name: &str) -> bool {
    schema::SERVICE.key(name).is_some()
}

/// Returns all errors and warnings for a document. Never fails: an unparsable document is reported as a finding too.
pub fn check(document: &[u8], target: impl Into<CheckTarget>) -> ConfigReport {
    match parse(document, target) {
        Ok((_, report)) | Err(report) => report,
    }
}

/// Like [`check`], for a new document. Also returns the parsed JSON, or `None` if the document is rejected. A placeholder instead
/// of a secret is rejected here, whereas gateways accept one, because they may have been serving it for a long time.
pub fn check_new(document: &[u8], target: impl Into<CheckTarget>) -> (ConfigReport, Option<Value>) {
    let (report, value) = check_new_before_krakend(document, target);
    let value = value.filter(|_| !report.has_errors());
    (report, value)
}

/// Like [`check_new`], for when a real KrakenD makes the final decision ([`ConfigReport::merge_krakend_check`]). Returns the JSON
/// even if it has errors, unless they make KrakenD's check pointless.
pub fn check_new_before_krakend(
    document: &[u8],
    target: impl Into<CheckTarget>,
) -> (ConfigReport, Option<Value>) {
    if let Some(report) = check_secret_placeholders(document) {
        return (report, None);
    }
    let (config, report, value) = analyze(document, target);
    (report, value.filter(|_| config.is_some()))
}

/// Parses a document. On success the report holds the warnings; on failure it holds at least one error.
pub fn parse(
    document: &[u8],
    target: impl Into<CheckTarget>,
) -> Result<(ServiceConfig, ConfigReport), ConfigReport> {
    match analyze(document, target) {
        (Some(config), report, _) if !report.has_errors() => Ok((config, report)),
        (_, report, _) => Err(report),
    }
}

/// The routes of a document that a real KrakenD serves, even if [`parse`] finds errors in it. `None` if it is not JSON, or has
/// an unknown syntax version.
pub fn parse_routes(document: &[u8]) -> Option<Router> {
    Some(route_table(&read_leniently(document)?))
}

pub(crate) fn read_leniently(document: &[u8]) -> Option<ServiceConfig> {
    let source = source::read(document).ok()?;
    read_source(&mut ConfigLinter::new(CheckStrictness::Lenient), &source)
}

/// Describes the features of a document that the embedded gateway has and KrakenD CE lacks, at most 100.
pub fn embedded_only_features(document: &[u8]) -> Vec<String> {
    let mut linter = ConfigLinter::new(CheckStrictness::Strict);
    if let Ok(source) = source::read(document) {
        read_source(&mut linter, &source);
    }
    linter.embedded_only.into_iter().take(100).collect()
}

/// Parses and lints a document. The value is `None` if it is not JSON, and the configuration is also `None` if its syntax version
/// is unsupported.
fn analyze(
    document: &[u8],
    target: impl Into<CheckTarget>,
) -> (Option<ServiceConfig>, ConfigReport, Option<Value>) {
    let source = match source::read(document) {
        Ok(source) => source,
        Err(finding) => return (None, ConfigReport::from_finding(*finding), None),
    };
    let mut linter = ConfigLinter::new(target);
    let mut config = read_source(&mut linter, &source);
    if let Some(config) = &mut config {
        config.unsupported = std::mem::take(&mut linter.unsupported);
    }
    (config, linter.into_report(source.text), Some(source.value))
}

fn read_source(linter: &mut ConfigLinter, source: &ParsedDocument<'_>) -> Option<ServiceConfig> {
    let value = &source.value;
    // Check the version first, because a document in an older syntax would produce findings all over.
    if !service::check_version(linter, value) {
        return None;
    }
    linter.accepted = accepted_findings::AcceptedFindings::read(linter, value);
    duplicates::check(linter, value, &source.duplicates);
    let value = coerce::coerce_document(linter, value);
    unfilled::check_placeholders(linter, &value, &mut String::new());
    service::read(linter, &value)
}

/// Reports the placeholders of redacted secrets and nothing else, because they may be the cause of other errors.
fn check_secret_placeholders(document: &[u8]) -> Option<ConfigReport> {
    let text = std::str::from_utf8(document).ok()?;
    let value = if text.contains(krakend_redact::PLACEHOLDER_PREFIX) {
        serde_json::from_str(text).ok()?
    } else {
        return None;
    };
    let mut linter = ConfigLinter::new(CheckStrictness::Strict);
    for pointer in krakend_redact::find_placeholders(&value) {
        let message = "this is a placeholder for a hidden secret; enter the secret, or start from `config export`, as an operator or for your team".to_owned();
        linter.error("hidden-secret", pointer, message);
    }
    Some(linter.into_report(text)).filter(ConfigReport::has_errors)
}
