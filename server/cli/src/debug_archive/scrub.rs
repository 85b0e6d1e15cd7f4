//! Removes secrets from text: known values, and everything that the redaction rules for configurations and logs match.

use krakend_redact::redact_text;
use serde_json::Value;

const PLACEHOLDER: &str = "[removed]";
/// Shorter known secrets are ignored, because they would also match inside ordinary words.
const MIN_SECRET_LENGTH: usize = 8;

/// Replaces secrets with a placeholder and counts the replacements.
pub struct SecretScrubber {
    known_secrets: Vec<String>,
    removed: u64,
}

impl SecretScrubber {
    pub fn new<'a>(known_secrets: impl IntoIterator<Item = &'a str>) -> Self {
        let known_secrets = known_secrets
            .into_iter()
            .filter(|it| it.len() >= MIN_SECRET_LENGTH);
        Self {
            known_secrets: known_secrets.map(str::to_owned).collect(),
            removed: 0,
        }
    }

    pub fn removed(&self) -> u64 {
        self.removed
    }

    /// Scrubs a manager's response. JSON stays valid, because only its string values are scrubbed: the API returns no secret
    /// fields, so secrets can only occur within text.
    pub fn scrub_response(&mut self, text: &str) -> String {
        match serde_json::from_str(text) {
            Ok(mut document @ (Value::Object(_) | Value::Array(_))) => {
                self.scrub_values(&mut document);
                document.to_string()
            }
            _ => self.scrub(text),
        }
    }

    fn scrub_values(&mut self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.scrub(text),
            Value::Array(values) => values.iter_mut().for_each(|it| self.scrub_values(it)),
            Value::Object(fields) => fields.values_mut().for_each(|it| self.scrub_values(it)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    pub fn scrub(&mut self, text: &str) -> String {
        let mut text = redact_text(text, &mut |_| {
            self.removed += 1;
            PLACEHOLDER.to_owned()
        });
        for secret in &self.known_secrets {
            self.removed += text.matches(secret.as_str()).count() as u64;
            text = text.replace(secret.as_str(), PLACEHOLDER);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_secrets_and_those_that_look_like_one_are_gone_and_counted() {
        let mut scrubber = SecretScrubber::new(["known-admin-token", "short"]);
        let text = "the known-admin-token was here, in short\npassword: hunTer2";
        let scrubbed = "the [removed] was here, in short\npassword: [removed]";
        assert_eq!(scrubber.scrub(text), scrubbed);
        assert_eq!(scrubber.removed(), 2);
    }

    #[test]
    fn a_document_of_the_api_stays_json_and_keeps_what_is_no_secret() {
        let mut scrubber = SecretScrubber::new(["known-admin-token"]);
        let tokens = r#"{"tokens":[{"id":"38f6b103-92f0-46c8-bb48-7b146cea9cdd","name":"bob","role":"viewer"}],"api_tokens":2}"#;
        let same: Value = serde_json::from_str(&scrubber.scrub_response(tokens)).expect("JSON");
        assert_eq!(same, serde_json::from_str::<Value>(tokens).expect("JSON"));
        assert_eq!(scrubber.removed(), 0);
        let response =
            r#"{"message":"admin wrote known-admin-token","why":"http://u:hunTer2@db:80 is down"}"#;
        let scrubbed = scrubber.scrub_response(response);
        assert!(
            !scrubbed.contains("known-admin-token") && !scrubbed.contains("hunTer2"),
            "{scrubbed}"
        );
        assert_eq!(scrubber.removed(), 2);
    }
}
