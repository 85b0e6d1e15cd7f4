//! Documents for who may not see their secrets.

use std::collections::HashMap;

use krakend_redact::{placeholder, redact_json};
use serde_json::Value;

/// Hides secrets in two documents so that one can still see where they differ: equal values get equal numbers.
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
