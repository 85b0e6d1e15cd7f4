//! KrakenD configuration, syntax versions 3 and 4: parsing and linting.

mod backend;
mod client_ip;
mod convert;
mod duplicate_parser;
mod duplicates;
mod duration;
mod endpoint;
mod exposed_routes;
mod extra;
mod files;
mod findings;
mod heard;
mod judge;
mod levels;
mod model;
mod namespaces;
mod nearest;
mod old_names;
mod paths;
mod positions;
mod protections;
mod report;
mod response_filters;
mod router;
mod routes;
mod service;
mod source;
mod synonyms;
mod tls_keys;
mod token_rules;
mod transport;
mod unfilled;
mod walk;
mod websocket;

#[cfg(test)]
mod tests;

pub(crate) use nearest::did_you_mean;
pub(crate) use paths::{Piece, UrlPattern, placeholder};
pub(crate) use routes::{MAX_PARAMETERS, parameter_count};
pub(crate) use transport::{ClientTls, Transport};
pub(crate) use walk::is_inert;

pub use client_ip::ClientIpRules;
pub use convert::as_krakend_reads;
pub use duration::{nanoseconds, parse_duration};
pub(crate) use endpoint::METHODS;
pub use exposed_routes::may_have_wildcards;
pub use files::check_files;
pub use heard::Heard;
pub use model::{
    AllowList, Backend, CATCH_ALL, Discovery, Encoding, Endpoint, Extra, GzipProfile,
    OutputEncoding, RouterOptions, ServiceConfig,
};
pub use report::{Finding, Report, Severity, Strictness, Summary};
pub use router::health_route;
pub use source::MAX_DOCUMENT_BYTES;

use std::collections::BTreeSet;

use serde_json::Value;

use crate::engine::RouteTable;
use source::Source;
use walk::Walk;

/// Whether KrakenD reads this key at the top level of a document.
pub fn is_root_key(name: &str) -> bool {
    levels::SERVICE.key(name).is_some()
}

/// Everything wrong or remarkable in a document. Never fails: what cannot be read is a finding too.
pub fn check(document: &[u8], strictness: Strictness) -> Report {
    match parse(document, strictness) {
        Ok((_, report)) | Err(report) => report,
    }
}

/// As [`check`] for a document that is new, with the document as it was read. `None` when it is refused, also for a placeholder
/// where a secret should be: gateways take one, because they may have served it for long.
pub fn examine(document: &[u8], strictness: Strictness) -> (Report, Option<Value>) {
    let (report, value) = examine_before_krakend(document, strictness);
    let value = value.filter(|_| !report.has_errors());
    (report, value)
}

/// The same where a KrakenD has the last word ([`Report::with_word`]): the document is there with its errors as well, unless
/// nobody needs to be asked about them.
pub fn examine_before_krakend(document: &[u8], strictness: Strictness) -> (Report, Option<Value>) {
    if let Some(report) = hidden_secrets(document) {
        return (report, None);
    }
    let (config, report, value) = look(document, strictness);
    (report, value.filter(|_| config.is_some()))
}

/// Reads a document. The report of a good one holds its warnings; that of a refused one at least one error.
pub fn parse(document: &[u8], strictness: Strictness) -> Result<(ServiceConfig, Report), Report> {
    match look(document, strictness) {
        (Some(config), report, _) if !report.has_errors() => Ok((config, report)),
        (_, report, _) => Err(report),
    }
}

/// The routes of a document that a real KrakenD serves, even if [`parse`] finds errors in it. `None` if it is not JSON, or has
/// an unknown syntax version.
pub fn parse_routes(document: &[u8]) -> Option<RouteTable> {
    Some(RouteTable::new(&read_leniently(document)?))
}

fn read_leniently(document: &[u8]) -> Option<ServiceConfig> {
    let source = source::read(document).ok()?;
    read_source(&mut Walk::new(Strictness::Lenient), &source)
}

/// The [`Finding::subject`] of every protection in a document that has no effect.
pub fn unprotected(document: &[u8]) -> BTreeSet<String> {
    let mut walk = Walk::new(Strictness::Lenient);
    if let Ok(source) = source::read(document) {
        read_source(&mut walk, &source);
    }
    walk.findings.into_dropped_protections()
}

/// What there is to a document: no value without JSON, no configuration without a version that is read here.
fn look(document: &[u8], strictness: Strictness) -> (Option<ServiceConfig>, Report, Option<Value>) {
    let source = match source::read(document) {
        Ok(source) => source,
        Err(finding) => return (None, Report::of_one(*finding), None),
    };
    let mut walk = Walk::new(strictness);
    let mut config = read_source(&mut walk, &source);
    if let Some(config) = &mut config {
        config.unsupported = std::mem::take(&mut walk.unsupported);
    }
    (config, walk.report(source.text), Some(source.value))
}

fn read_source(walk: &mut Walk, source: &Source<'_>) -> Option<ServiceConfig> {
    let value = &source.value;
    // Looked at first: every other line of an older version has its own mistakes.
    if !service::has_version(walk, value) {
        return None;
    }
    duplicates::check(walk, value, &source.duplicates);
    let value = convert::converted(walk, value);
    unfilled::check_leftovers(walk, &value, &mut String::new());
    service::read(walk, &value)
}

/// The placeholders alone: whatever else is wrong where they stand may be their fault.
fn hidden_secrets(document: &[u8]) -> Option<Report> {
    let text = std::str::from_utf8(document).ok()?;
    let value = match text.contains(krakend_redact::PLACEHOLDER_PREFIX) {
        true => serde_json::from_str(text).ok()?,
        false => return None,
    };
    let mut walk = Walk::new(Strictness::Strict);
    for pointer in krakend_redact::find_placeholders(&value) {
        let message = "this is a placeholder for a hidden secret; enter the secret, or start from `config export` (needs the operator role)".to_owned();
        walk.error("hidden-secret", pointer, message);
    }
    Some(walk.report(text)).filter(Report::has_errors)
}
