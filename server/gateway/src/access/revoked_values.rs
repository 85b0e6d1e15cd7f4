//! The revoked values of one claim.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use crate::base::clock::wall_clock_ms;
use crate::base::json::parse_claims;

#[derive(Debug, Default)]
pub(super) struct RevokedValues {
    /// The end of each value's revocation, in Unix milliseconds.
    ends_ms: HashMap<String, u64>,
    /// The values that are numbers, by the spelling that they have in a parsed token, if that is another.
    by_parsed_number: HashMap<String, HashSet<String>>,
}

impl RevokedValues {
    pub fn insert(&mut self, value: &str, end_ms: u64) {
        self.ends_ms.insert(value.into(), end_ms);
        if let Some(parsed) = parsed_number(value) {
            self.by_parsed_number
                .entry(parsed)
                .or_default()
                .insert(value.into());
        }
    }

    pub fn remove(&mut self, value: &str) {
        self.ends_ms.remove(value);
        if let Some(parsed) = parsed_number(value)
            && let Some(values) = self.by_parsed_number.get_mut(&parsed)
            && values.remove(value)
            && values.is_empty()
        {
            self.by_parsed_number.remove(&parsed);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.ends_ms.is_empty()
    }

    pub fn matches(&self, claim: &Value) -> bool {
        let is_revoked = |text: &String| {
            self.ends_ms
                .get(text)
                .is_some_and(|end| wall_clock_ms() < *end)
        };
        match claim {
            Value::String(text) => is_revoked(text),
            Value::Number(_) | Value::Bool(_) => {
                let text = claim.to_string();
                let mut spellings = self.by_parsed_number.get(&text).into_iter().flatten();
                is_revoked(&text) || spellings.any(is_revoked)
            }
            Value::Array(items) => items.iter().any(|it| self.matches(it)),
            Value::Null | Value::Object(_) => false,
        }
    }
}

/// Parsing turns `2.50` into `2.5`, and rounds a number beyond 64 bits.
fn parsed_number(value: &str) -> Option<String> {
    value.parse::<serde_json::Number>().ok()?;
    let claims = parse_claims(format!(r#"{{"n":{value}}}"#).as_bytes()).ok()?;
    Some(claims.get("n")?.to_string()).filter(|it| it != value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_matches_in_the_spelling_of_its_token() {
        for number in [
            "108234567890123456789",
            "-9223372036854775809",
            "2.50",
            "7.0",
            "1e3",
        ] {
            let claims = parse_claims(format!(r#"{{"own":{number},"other":8}}"#).as_bytes());
            let (claims, mut values) = (claims.expect("claims"), RevokedValues::default());
            values.insert(number, u64::MAX);
            assert!(
                values.matches(&claims["own"]) && !values.matches(&claims["other"]),
                "{number}"
            );
            values.remove(number);
            assert!(values.is_empty() && values.by_parsed_number.is_empty());
        }
    }
}
