//! Collects the errors and warnings that are found while a namespace's options are parsed.

use std::io;

use krakend_document::SyntaxVersion;
use krakend_redact::push_token;
use serde_json::Value;

use super::LayerBuildError;
use crate::config::{AffectedGateways, did_you_mean, is_zero_value};

/// Reads a file, given its path as written in the configuration.
pub type ReadFileFn<'r> = &'r dyn Fn(&str) -> io::Result<Vec<u8>>;

/// Options in KrakenD's schema that only the Enterprise edition reads.
const ENTERPRISE_OPTIONS: [&str; 6] = [
    "decompress_gzip",
    "revoke_server_api_key",
    "revoke_server_max_retries",
    "revoke_server_max_workers",
    "revoke_server_ping_interval",
    "revoke_server_ping_url",
];
/// Options in KrakenD's schema that KrakenD does not read: one of `security/http`, one of `auth/signer`.
const UNREAD_OPTIONS: [&str; 2] = ["hpkp_public_key", "leeway"];

/// The warning about an option that only KrakenD Enterprise reads.
pub fn enterprise_only(name: &str) -> String {
    format!("{name:?} is a feature of the Enterprise edition of KrakenD: other gateways ignore it")
}

/// The warning about a feature of KrakenD Enterprise that the embedded gateway has too.
pub fn ignored_by_community_edition(name: &str) -> String {
    format!("{name:?} is a feature of the Enterprise edition of KrakenD, and KrakenD CE ignores it")
}

/// The option names of a namespace.
pub struct OptionNames<'n> {
    pub known: &'n [&'n str],
    /// The known options that restrict access: omitting one lets more requests through.
    pub restricting: &'n [&'n str],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiagnosticSeverity {
    /// An error for both KrakenD and the embedded gateway.
    Fatal,
    /// A mistake that does not stop KrakenD from starting. The embedded gateway behaves the same way.
    Ignored,
    MissingFile,
    Error,
    /// A feature that only a real KrakenD supports, so it is an error for the embedded gateway.
    Unsupported,
    Suspicious,
    Warning,
    /// An option that KrakenD's schema does not have.
    UnknownOption,
    /// An option of the embedded gateway that KrakenD CE ignores.
    NeedsEmbedded,
    /// A protection that has no effect on these gateways.
    NoEffect(AffectedGateways),
}

/// Findings within the options of one namespace.
#[derive(Debug, Default)]
pub struct Diagnostics {
    pub(crate) entries: Vec<Diagnostic>,
    /// The syntax version of the document that the options are from.
    pub syntax: SyntaxVersion,
}

#[derive(Debug)]
pub(crate) struct Diagnostic {
    pub severity: DiagnosticSeverity,
    /// A JSON pointer relative to the options. Empty if the diagnostic concerns the options as a whole.
    pub pointer: String,
    pub message: String,
    pub drops_protection: bool,
    pub fails_requests: bool,
}

impl Diagnostics {
    pub fn for_syntax(syntax: SyntaxVersion) -> Self {
        Diagnostics {
            entries: Vec::new(),
            syntax,
        }
    }

    /// Reports an option that no gateway can use, although KrakenD's check accepts it.
    pub fn fatal(&mut self, pointer: impl Into<String>, message: impl Into<String>) {
        self.push(DiagnosticSeverity::Fatal, pointer.into(), message.into());
    }

    /// Reports a mistake that does not stop KrakenD from starting. The embedded gateway behaves the same way.
    pub fn ignored(&mut self, pointer: impl Into<String>, message: impl Into<String>) {
        self.push(DiagnosticSeverity::Ignored, pointer.into(), message.into());
    }

    /// Like [`Diagnostics::ignored`], for a mistake that disables or weakens a protection.
    pub fn unprotected(&mut self, pointer: impl Into<String>, message: impl Into<String>) {
        self.ignored(pointer, message);
        self.mark_last_as_unprotected();
    }

    /// Reports a protection that has no effect on some gateways, whatever values nodes fill in.
    pub fn no_effect(
        &mut self,
        affected: AffectedGateways,
        pointer: impl Into<String>,
        message: impl Into<String>,
    ) {
        self.push(
            DiagnosticSeverity::NoEffect(affected),
            pointer.into(),
            message.into(),
        );
    }

    /// Marks the latest diagnostic as a mistake that disables or weakens a protection.
    pub fn mark_last_as_unprotected(&mut self) {
        if let Some(diagnostic) = self.entries.last_mut() {
            diagnostic.drops_protection = true;
        }
    }

    /// Marks the latest diagnostic as a mistake with which every request fails.
    pub fn mark_last_as_failing(&mut self) {
        if let Some(diagnostic) = self.entries.last_mut() {
            diagnostic.fails_requests = true;
        }
    }

    /// Reports every option that is neither known nor a comment.
    pub fn unknown_options(&mut self, options: &Value, names: &OptionNames<'_>) {
        for (name, value) in options.as_object().into_iter().flatten() {
            if name.starts_with(['@', '$', '_', '#']) || names.known.contains(&name.as_str()) {
                continue;
            }
            let mut pointer = String::new();
            push_token(&mut pointer, name);
            if ENTERPRISE_OPTIONS.contains(&name.as_str()) {
                self.suspicious(pointer, enterprise_only(name));
                continue;
            }
            let Some(suggestion) = did_you_mean(name, names.known.iter().copied()) else {
                let severity = if UNREAD_OPTIONS.contains(&name.as_str()) {
                    DiagnosticSeverity::Warning
                } else {
                    DiagnosticSeverity::UnknownOption
                };
                self.push(
                    severity,
                    pointer,
                    format!("{name:?} is not an option here, and KrakenD ignores it; remove it"),
                );
                continue;
            };
            self.ignored(
                pointer,
                format!("KrakenD ignores the option {name:?}; did you mean {suggestion:?}?"),
            );
            if names.restricting.contains(&suggestion)
                && !value.is_null()
                && options.get(suggestion) != Some(value)
            {
                self.mark_last_as_unprotected();
            }
        }
    }

    /// Reads the file that the option at `pointer` names, or reports that it is missing.
    pub fn read_file(
        &mut self,
        pointer: &str,
        path: &str,
        read: ReadFileFn<'_>,
    ) -> Option<Vec<u8>> {
        let missing = |error| {
            let message =
                format!("{path} cannot be read: {error}; it must be there when the gateway starts");
            self.push(DiagnosticSeverity::MissingFile, pointer.to_owned(), message);
        };
        read(path).map_err(missing).ok()
    }

    /// Reports an option that the embedded gateway rejects, because KrakenD would crash on it or skip an entire check. `pointer`
    /// is relative to the options, such as `/alg`.
    pub fn error(&mut self, pointer: impl Into<String>, message: impl Into<String>) {
        self.push(DiagnosticSeverity::Error, pointer.into(), message.into());
    }

    /// Reports an option that does not do what its author intended, in KrakenD as well.
    pub fn suspicious(&mut self, pointer: impl Into<String>, message: impl Into<String>) {
        self.push(
            DiagnosticSeverity::Suspicious,
            pointer.into(),
            message.into(),
        );
    }

    /// Reports a warning that is shown only to users of the embedded gateway.
    pub fn warn(&mut self, pointer: impl Into<String>, message: impl Into<String>) {
        self.push(DiagnosticSeverity::Warning, pointer.into(), message.into());
    }

    /// Reports a feature that a real KrakenD supports and the embedded gateway does not.
    pub fn unsupported(&mut self, pointer: impl Into<String>, message: impl Into<String>) {
        self.push(
            DiagnosticSeverity::Unsupported,
            pointer.into(),
            message.into(),
        );
    }

    /// Reports the option `name` if it is in use, for fleets whose KrakenD CE would ignore it.
    pub fn needs_embedded(&mut self, options: &Value, name: &str) {
        if !is_zero_value(&options[name]) {
            let message = ignored_by_community_edition(name);
            self.push(
                DiagnosticSeverity::NeedsEmbedded,
                format!("/{name}"),
                message,
            );
        }
    }

    /// Runs `check` on the options at `pointer`.
    pub fn nested<T>(&mut self, pointer: &str, check: impl FnOnce(&mut Self) -> T) -> T {
        let mut nested = Self::for_syntax(self.syntax);
        let result = check(&mut nested);
        for mut diagnostic in nested.entries {
            diagnostic.pointer.insert_str(0, pointer);
            self.entries.push(diagnostic);
        }
        result
    }

    /// Fails with the message of the first error, if there is one. A layer cannot be built from options with errors.
    pub fn ensure_no_errors(&self) -> Result<(), LayerBuildError> {
        match self.entries.iter().find(|diagnostic| diagnostic.is_error()) {
            Some(diagnostic) => Err(LayerBuildError::InvalidOptions(diagnostic.message.clone())),
            None => Ok(()),
        }
    }

    /// Returns the options that `parse` reads, unless it reports an error.
    pub fn require<T>(parse: impl FnOnce(&mut Self) -> Option<T>) -> Result<T, LayerBuildError> {
        let mut diagnostics = Self::default();
        let options = parse(&mut diagnostics);
        diagnostics.ensure_no_errors()?;
        options
            .ok_or_else(|| LayerBuildError::InvalidOptions("its options are incomplete".to_owned()))
    }

    pub(crate) fn push(&mut self, severity: DiagnosticSeverity, pointer: String, message: String) {
        self.entries.push(Diagnostic {
            severity,
            pointer,
            message,
            drops_protection: false,
            fails_requests: false,
        });
    }
}

impl Diagnostic {
    pub fn is_error(&self) -> bool {
        matches!(
            self.severity,
            DiagnosticSeverity::Fatal | DiagnosticSeverity::Error | DiagnosticSeverity::Unsupported
        )
    }
}
