//! Redacts documents for callers that may not see their secrets.

use std::collections::HashMap;

use krakend_redact::{placeholder, redact_configuration, redact_json};
use serde_json::Value;

/// How much of a document is hidden.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redaction {
    /// For a caller who may export the document, and has to review its rules and scripts.
    RecognizedSecrets,
    /// Also every literal where credentials go.
    Literals,
}

/// Replaces the secrets in two documents with numbered placeholders. Equal values get equal numbers, so a diff still shows which
/// secrets changed.
pub fn redact_secrets(old: &mut Value, new: &mut Value, redaction: Redaction) {
    let redact = match redaction {
        Redaction::RecognizedSecrets => redact_json,
        Redaction::Literals => redact_configuration,
    };
    let mut numbers: HashMap<String, usize> = HashMap::new();
    for document in [old, new] {
        redact(document, &mut |secret| {
            let next = numbers.len() + 1;
            let number = numbers.entry(secret.to_owned()).or_insert(next);
            placeholder(Some(*number))
        });
    }
}
