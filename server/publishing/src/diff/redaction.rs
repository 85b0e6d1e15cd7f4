//! Redacts documents for callers that may not see their secrets.

use std::collections::HashMap;

use krakend_redact::{placeholder, redact_json};
use serde_json::Value;

/// Replaces the secrets in two documents with numbered placeholders. Equal values get equal numbers, so a diff still shows which
/// secrets changed.
pub fn redact_secrets(old: &mut Value, new: &mut Value) {
    let mut numbers: HashMap<String, usize> = HashMap::new();
    for document in [old, new] {
        redact_json(document, &mut |secret| {
            let next = numbers.len() + 1;
            let number = numbers.entry(secret.to_owned()).or_insert(next);
            placeholder(Some(*number))
        });
    }
}
