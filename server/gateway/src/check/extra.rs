//! Parses `extra_config` at the service, endpoint and backend levels.

use std::collections::HashSet;

use krakend_document::{NamespaceSpec, short_namespace};
use serde_json::Value;

use super::linter::{ConfigLinter, ConfigObject};
use super::namespaces::{
    check_edition, check_long_name, check_options, check_unhandled_namespace, is_overridden,
    is_read_at,
};
use super::{access_checks, protections, router};
use crate::config::model::{ExtraConfig, RouterOptions};
use crate::features::{self, ConfigLevel, Diagnostic, DiagnosticSeverity, Diagnostics};

/// Reads the service's `extra_config`.
pub fn read_service(
    linter: &mut ConfigLinter,
    root: &ConfigObject<'_>,
) -> (RouterOptions, ExtraConfig) {
    let mut options = RouterOptions::default();
    let mut layers = ExtraConfig::default();
    // The access log is enabled by default, even without a `router` section.
    let mut access_log = Value::Null;
    if let Some(extra) = root.object("extra_config") {
        for name in effective_names(linter, &extra) {
            if short_namespace(name) != "router" {
                read_layer(linter, &extra, name, ConfigLevel::Service, &mut layers);
            } else if let Some(raw) = extra.object(name) {
                let map = router::effective_options(linter, &raw);
                options = router::read(linter, &ConfigObject { map: &map, ..raw });
                access_log = Value::Object(map);
            }
        }
    }
    layers.0.push(("router", access_log));
    (options, layers)
}

/// Reads the `extra_config` of an endpoint or a backend.
pub fn read_endpoint_or_backend(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    level: ConfigLevel,
) -> ExtraConfig {
    let mut layers = ExtraConfig::default();
    if let Some(extra) = object.object("extra_config") {
        for name in effective_names(linter, &extra) {
            read_layer(linter, &extra, name, level, &mut layers);
        }
    }
    layers
}

/// The namespaces of an `extra_config`, omitting each long name whose short name is also present.
fn effective_names<'v>(linter: &mut ConfigLinter, extra: &ConfigObject<'v>) -> Vec<&'v String> {
    for name in extra.map.keys() {
        check_long_name(linter, extra, name);
    }
    extra
        .map
        .keys()
        .filter(|name| !is_overridden(extra, name))
        .collect()
}

fn read_layer(
    linter: &mut ConfigLinter,
    extra: &ConfigObject<'_>,
    name: &str,
    level: ConfigLevel,
    layers: &mut ExtraConfig,
) {
    if access_checks::read_ip_filter_plugin(linter, extra, name, level, layers) {
        return;
    }
    let found = features::find_checks(level, short_namespace(name));
    let (Some((namespace, checks)), Some(options)) = (found, extra.map.get(name)) else {
        // No layer reads these, but a wildcard is compared with the protections that only KrakenD has, too.
        if let Some(spec) = NamespaceSpec::find(name)
            && is_read_at(extra, name, level)
            && spec.effect.protects()
        {
            layers.0.push((spec.name, extra.map[name].clone()));
        }
        return check_unhandled_namespace(linter, extra, name, level);
    };
    check_edition(linter, extra, name, namespace);
    protections::check_nested(linter, "unknown-option", extra, name);
    let reported = check_options(linter, extra, name, namespace);
    // Compare case-insensitively, because some layers lower-case the names of their options.
    let reported: HashSet<_> = reported
        .iter()
        .map(|pointer| pointer.to_lowercase())
        .collect();
    let mut diagnostics = Diagnostics::for_syntax(linter.syntax);
    for check in checks {
        check(options, &mut diagnostics);
    }
    for diagnostic in diagnostics.entries {
        let pointer = format!("{}{}", extra.pointer_to(name), diagnostic.pointer);
        if !reported.contains(&pointer.to_lowercase()) {
            report(linter, pointer, diagnostic);
        }
    }
    layers.0.push((namespace, options.clone()));
}

/// Reports the diagnostics about the options at `pointer`.
pub fn report_all(linter: &mut ConfigLinter, pointer: &str, diagnostics: Diagnostics) {
    for diagnostic in diagnostics.entries {
        report(
            linter,
            format!("{pointer}{}", diagnostic.pointer),
            diagnostic,
        );
    }
}

fn report(linter: &mut ConfigLinter, pointer: String, diagnostic: Diagnostic) {
    let message = diagnostic.message;
    if diagnostic.fails_requests {
        linter.findings.mark_failing_setting(pointer.clone());
    }
    match diagnostic.severity {
        DiagnosticSeverity::Suspicious if diagnostic.drops_protection => {
            linter.warn_dropped_protection("doubtful-option", pointer, &message)
        }
        DiagnosticSeverity::Error if !linter.is_lenient() => {
            linter.error_if_embedded("bad-option", pointer, message)
        }
        _ if diagnostic.drops_protection => {
            linter.warn_dropped_protection("bad-option", pointer, &message)
        }
        DiagnosticSeverity::Fatal => linter.error("bad-option", pointer, message),
        DiagnosticSeverity::Unsupported => {
            linter.unsupported("unsupported-option", pointer, message)
        }
        DiagnosticSeverity::Error => linter.error_if_embedded("bad-option", pointer, message),
        DiagnosticSeverity::Ignored => linter.warn_at_value("bad-option", pointer, message),
        DiagnosticSeverity::Suspicious => linter.warn("doubtful-option", pointer, message),
        DiagnosticSeverity::Warning => linter.warn_if_embedded("option", pointer, message),
        DiagnosticSeverity::UnknownOption => {
            linter.findings.mark_unknown_option(pointer.clone());
            linter.warn_if_embedded("option", pointer, message)
        }
        DiagnosticSeverity::NeedsEmbedded => {
            linter.needs_embedded("doubtful-option", pointer, message.into())
        }
        DiagnosticSeverity::NoEffect(affected) => {
            linter.report_no_effect(affected, "doubtful-option", pointer, message)
        }
        DiagnosticSeverity::MissingFile => linter.warn_at_value("missing-file", pointer, message),
    }
}
