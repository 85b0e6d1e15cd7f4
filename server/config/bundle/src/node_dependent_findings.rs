//! Distinguishes definite findings about a published document from those that depend on values which only the nodes have.

use serde_json::Value;

/// Codes of findings about names and structure, which no variable value can change.
const DEFINITE_FINDING_CODES: [&str; 7] = [
    "no-effect",
    "unknown-key",
    "unknown-option",
    "unknown-namespace",
    "misplaced-namespace",
    "ignored-key",
    "duplicate-key",
];

/// Whether the finding with this `code` at `pointer` may disappear once a node has filled in its values. `is_filled_in` selects
/// the strings that a node will fill in.
pub fn depends_on_node_values(
    root: &Value,
    pointer: &str,
    code: &str,
    is_filled_in: &dyn Fn(&str) -> bool,
) -> bool {
    if DEFINITE_FINDING_CODES.contains(&code) {
        return false;
    }
    let is_unresolved = |value: &Value| value.as_str().is_some_and(is_filled_in);
    // A backend lacks a host as long as the service's is unresolved, and thus invalid.
    let pointer = if code == "no-host" { "/host" } else { pointer };
    let is_own_value = match root.pointer(pointer) {
        Some(Value::Array(items)) => items.iter().any(is_unresolved),
        value => value.is_some_and(is_unresolved),
    };
    // One option of the wrong type makes a whole namespace unreadable, with findings on its other options.
    let is_untyped = |text: &str| text.starts_with("${json:") && is_filled_in(text);
    let options = namespace_pointer(pointer).and_then(|it| root.pointer(it));
    is_own_value || options.is_some_and(|it| has_string(it, &is_untyped))
}

/// The pointer of the `extra_config` member that `pointer` is in.
fn namespace_pointer(pointer: &str) -> Option<&str> {
    const EXTRA_CONFIG: &str = "/extra_config/";
    let start = pointer.find(EXTRA_CONFIG)? + EXTRA_CONFIG.len();
    let length = pointer[start..].find('/');
    Some(length.map_or(pointer, |length| &pointer[..start + length]))
}

fn has_string(value: &Value, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    match value {
        Value::String(text) => is_wanted(text),
        Value::Array(items) => items.iter().any(|it| has_string(it, is_wanted)),
        Value::Object(members) => members.values().any(|it| has_string(it, is_wanted)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::has_reference;

    #[test]
    fn a_json_reference_leaves_its_namespace_undecided_except_for_names() {
        let root = json!({"host": ["${HOST}"], "timeout": "x", "extra_config": {
            "auth/validator": {"alg": "", "roles": "${json:ROLES}", "rolez": "${X}"},
            "security/http": {"ssl_host": "${HOST}", "sts_seconds": "x"},
        }});
        for (pointer, code, expected) in [
            ("/host", "bad-host", true),
            ("/endpoints/0/backend/0", "no-host", true),
            ("/timeout", "bad-duration", false),
            ("/extra_config/auth~1validator", "bad-option", true),
            ("/extra_config/auth~1validator/alg", "bad-option", true),
            (
                "/extra_config/auth~1validator/rolez",
                "unknown-option",
                false,
            ),
            (
                "/extra_config/security~1http/sts_seconds",
                "bad-option",
                false,
            ),
        ] {
            let depends = depends_on_node_values(&root, pointer, code, &has_reference);
            assert_eq!(depends, expected, "{pointer}");
        }
    }
}
