//! Checks the files that a document names, without running a script or opening a socket.

use std::io;

use krakend_document::short_namespace;

use super::coerce::coerce_like_krakend;
use super::linter::{ConfigLinter, ConfigObject};
use super::namespaces::is_read_at;
use super::report::{CheckStrictness, ConfigReport};
use super::{source, tls_files};
use crate::features::{self, ConfigLevel, DiagnosticSeverity, Diagnostics};

/// Findings about the scripts, key sets, GraphQL queries and certificates that a document names.
///
/// `read` gets each path as it is written. A file that it cannot read is a `missing-file` warning, and a broken one is a
/// `bad-file` error. Mistakes in the document itself are left to [`crate::check`].
pub fn check_files(
    document: &[u8],
    strictness: CheckStrictness,
    read: &dyn Fn(&str) -> io::Result<Vec<u8>>,
) -> ConfigReport {
    let Ok(source::ParsedDocument { text, value, .. }) = source::read(document) else {
        return ConfigReport::default();
    };
    let value = coerce_like_krakend(&value);
    let Some(root) = ConfigObject::new(&value, String::new()) else {
        return ConfigReport::default();
    };
    let mut linter = ConfigLinter::new(strictness);
    let mut diagnostics = Diagnostics::default();
    tls_files::check_files(&value, read, &mut diagnostics);
    report(&mut linter, "", diagnostics);
    check_level(&mut linter, &root, ConfigLevel::Service, read);
    for endpoint in root.objects("endpoints") {
        check_level(&mut linter, &endpoint, ConfigLevel::Endpoint, read);
        for backend in endpoint.objects("backend") {
            check_level(&mut linter, &backend, ConfigLevel::Backend, read);
        }
    }
    linter.into_report(text)
}

fn check_level(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    level: ConfigLevel,
    read: features::ReadFileFn<'_>,
) {
    let Some(extra) = object.object("extra_config") else {
        return;
    };
    for (name, options) in extra.map {
        if is_read_at(&extra, name, level) {
            let mut diagnostics = Diagnostics::default();
            features::check_files(short_namespace(name), options, read, &mut diagnostics);
            report(linter, &extra.pointer_to(name), diagnostics);
        }
    }
}

fn report(linter: &mut ConfigLinter, base: &str, diagnostics: Diagnostics) {
    for diagnostic in diagnostics.entries {
        let pointer = format!("{base}{}", diagnostic.pointer);
        match diagnostic.severity {
            DiagnosticSeverity::MissingFile => {
                linter.warn_at_value("missing-file", pointer, diagnostic.message)
            }
            DiagnosticSeverity::Error | DiagnosticSeverity::Unsupported if linter.is_lenient() => {}
            DiagnosticSeverity::Fatal
            | DiagnosticSeverity::Error
            | DiagnosticSeverity::Unsupported => {
                linter.error("bad-file", pointer, diagnostic.message)
            }
            DiagnosticSeverity::Ignored
            | DiagnosticSeverity::Suspicious
            | DiagnosticSeverity::Warning
            | DiagnosticSeverity::UnknownOption
            | DiagnosticSeverity::NoEffect(_)
            | DiagnosticSeverity::NeedsEmbedded => {
                linter.warn_at_value("bad-file", pointer, diagnostic.message)
            }
        }
    }
}
