//! `www_authenticate`: the challenge that a 401 carries (RFC 9110, 11.6.1).

use http::{HeaderName, HeaderValue};
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ChallengeOptions {
    auth_scheme: String,
    token68: String,
    params: Vec<ChallengeParam>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ChallengeParam {
    key: String,
    value: String,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChallengeError {
    #[error("auth_scheme and each key must be one word")]
    NotAWord,
    #[error("token68 must be base64, and cannot stand beside params")]
    Token68,
    #[error("a value has a control character")]
    ControlCharacter,
}

impl ChallengeOptions {
    pub fn header_value(&self) -> Result<HeaderValue, ChallengeError> {
        let keys = self.params.iter().map(|param| &param.key);
        let mut words = keys.chain([&self.auth_scheme]);
        // A header's name has the syntax of a token.
        if words.any(|word| HeaderName::from_bytes(word.as_bytes()).is_err()) {
            return Err(ChallengeError::NotAWord);
        }
        let mut items = Vec::from_iter(self.params.iter().map(|param| {
            let value = param.value.replace('\\', "\\\\").replace('"', "\\\"");
            format!("{}=\"{value}\"", param.key)
        }));
        if !self.token68.is_empty() {
            if !items.is_empty() || !is_token68(&self.token68) {
                return Err(ChallengeError::Token68);
            }
            items.push(self.token68.clone());
        }
        let challenge = format!("{} {}", self.auth_scheme, items.join(", "));
        HeaderValue::try_from(challenge.trim_end()).map_err(|_| ChallengeError::ControlCharacter)
    }
}

fn is_token68(text: &str) -> bool {
    let text = text.trim_end_matches('=');
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_challenge_is_rendered_or_rejected_as_in_krakend() {
        let realm = |value| json!([{"key": "realm", "value": value}]);
        for (options, expected) in [
            (json!({"auth_scheme": "Bearer"}), Ok("Bearer")),
            (json!({"auth_scheme": "A", "token68": "YQ=="}), Ok("A YQ==")),
            (
                json!({"auth_scheme": "A", "params": realm("a\"b")}),
                Ok(r#"A realm="a\"b""#),
            ),
            (json!({"params": realm("a")}), Err(ChallengeError::NotAWord)),
            (
                json!({"auth_scheme": "A", "token68": "a b"}),
                Err(ChallengeError::Token68),
            ),
            (
                json!({"auth_scheme": "A", "params": realm("a\nb")}),
                Err(ChallengeError::ControlCharacter),
            ),
        ] {
            let options: ChallengeOptions = serde_json::from_value(options).unwrap();
            assert_eq!(
                options.header_value(),
                expected.map(HeaderValue::from_static)
            );
        }
    }
}
