//! Redacts secrets in JSON documents.

use krakend_document::{NamespaceSpec, is_public_url_option};
use serde_json::{Map, Value};

use super::{
    SecretReplacer,
    heuristics::{is_key_file_path, is_reference, is_suspicious},
    is_placeholder,
    literals::{Member, Position},
    names::{is_secret_name, may_name_secret},
    text::{SecretDetectionMode, redact},
};

/// Names that indicate a secret only as document keys; in other text they are ordinary words. New Relic calls its key `license`.
const DOCUMENT_SECRET_NAMES: [&str; 3] = ["license", "pass", "pwd"];
/// Members that are not secret even inside an object that holds secrets.
const PLAIN_MEMBERS: [&str; 11] = [
    "@comment",
    "propagate_role",
    "name",
    "id",
    "url",
    "roles",
    "strategy",
    "identifier",
    "type",
    "scope",
    "kid",
];
/// Members whose values are public but may look randomly generated: issuers, audiences, fingerprints and public paths.
const PUBLIC_MEMBERS: [&str; 12] = [
    "endpoint",
    "audience",
    "issuer",
    "client_id",
    "kid",
    "jwk_fingerprints",
    "public_key",
    "certificate",
    "ca_certs",
    "scopes",
    "$schema",
    "$id",
];
/// The members of a JSON Web Key (RFC 7518) that hold private key material.
const JWK_PRIVATE_MEMBERS: [&str; 7] = ["k", "d", "p", "q", "dp", "dq", "qi"];
/// The keys under which a header or parameter entry stores its name, followed by those for its value.
const PAIR_NAME_KEYS: [&str; 3] = ["name", "key", "header"];
const PAIR_VALUE_KEYS: [&str; 2] = ["value", "values"];

/// Whether a value is secret, judging by its position in the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueSensitivity {
    Secret,
    /// The value is secret unless it looks like an ordinary name.
    MaybeSecret,
    Public,
    Unknown,
}

/// Replaces each secret with the result of `replace`. This covers values at known secret positions or under a name that indicates
/// a secret, values that look like secrets, and secrets embedded in strings.
pub fn redact_json(document: &mut Value, replace: SecretReplacer<'_>) {
    redact_value(document, "", ValueSensitivity::Unknown, None, replace);
}

/// Like [`redact_json`], for a reader who may see no secret. It also replaces each literal where credentials go: in headers,
/// queries, Martian modifiers, Lua and CEL.
pub fn redact_configuration(document: &mut Value, replace: SecretReplacer<'_>) {
    let position = Some(Position::Elsewhere);
    redact_value(document, "", ValueSensitivity::Unknown, position, replace);
}

/// Without a `position`, only recognisable secrets are replaced.
fn redact_value(
    value: &mut Value,
    name: &str,
    sensitivity: ValueSensitivity,
    position: Option<Position>,
    replace: SecretReplacer<'_>,
) {
    match value {
        Value::String(text) => {
            if let Some(redacted) = redact_string(text, sensitivity, position, replace) {
                *text = redacted;
            }
        }
        Value::Number(number)
            if sensitivity == ValueSensitivity::Secret || position == Some(Position::Value) =>
        {
            *value = replace(&number.to_string()).into()
        }
        Value::Array(items) => {
            for item in items {
                redact_value(item, name, sensitivity, position, replace);
            }
        }
        Value::Object(map) => {
            let pair_sensitivity = pair_sensitivity(map);
            let secret_options =
                NamespaceSpec::find(name).map_or(&[][..], |spec| spec.secret_options);
            let is_jwk = map.contains_key("kty");
            let is_pair = PAIR_NAME_KEYS.iter().any(|key| map.contains_key(*key));
            for (key, value) in map {
                let key = key.as_str();
                let sensitivity = match sensitivity {
                    ValueSensitivity::Secret if !PLAIN_MEMBERS.contains(&key) => {
                        ValueSensitivity::Secret
                    }
                    _ if PAIR_VALUE_KEYS.contains(&key)
                        && pair_sensitivity != ValueSensitivity::Unknown =>
                    {
                        pair_sensitivity
                    }
                    _ if is_jwk && JWK_PRIVATE_MEMBERS.contains(&key) => ValueSensitivity::Secret,
                    _ if is_jwk => ValueSensitivity::Public,
                    _ if secret_options.contains(&key) => ValueSensitivity::Secret,
                    _ => sensitivity_of(key),
                };
                let member = Member {
                    key,
                    is_object: value.is_object(),
                    is_pair_value: is_pair && PAIR_VALUE_KEYS.contains(&key),
                };
                let position = position.map(|position| position.of_member(member));
                redact_value(value, key, sensitivity, position, replace);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn redact_string(
    text: &str,
    sensitivity: ValueSensitivity,
    position: Option<Position>,
    replace: SecretReplacer<'_>,
) -> Option<String> {
    let mode = match sensitivity {
        _ if text.is_empty() || is_reference(text) => return None,
        ValueSensitivity::Secret if is_key_file_path(text) => return None,
        ValueSensitivity::Secret => return Some(replace(text)),
        ValueSensitivity::MaybeSecret if is_suspicious(text) && !text.contains('/') => {
            return Some(replace(text));
        }
        ValueSensitivity::Public => SecretDetectionMode::Public,
        ValueSensitivity::MaybeSecret | ValueSensitivity::Unknown => SecretDetectionMode::Document,
    };
    Some(match position {
        Some(position) => position.redact(text, mode, replace),
        None => redact(text, mode, replace),
    })
}

fn sensitivity_of(name: &str) -> ValueSensitivity {
    match name {
        _ if PUBLIC_MEMBERS.contains(&name) || is_public_url_option(name) => {
            ValueSensitivity::Public
        }
        _ if DOCUMENT_SECRET_NAMES.contains(&name) || is_secret_name(name) => {
            ValueSensitivity::Secret
        }
        _ if may_name_secret(name) => ValueSensitivity::MaybeSecret,
        _ => ValueSensitivity::Unknown,
    }
}

/// The sensitivity of the value in a pair such as `{"name": "Authorization", "value": ..}`, which is how martian modifiers write
/// headers.
fn pair_sensitivity(map: &Map<String, Value>) -> ValueSensitivity {
    if !PAIR_VALUE_KEYS.iter().any(|key| map.contains_key(*key)) {
        return ValueSensitivity::Unknown;
    }
    let names = PAIR_NAME_KEYS
        .iter()
        .filter_map(|key| map.get(*key)?.as_str());
    let sensitivities: Vec<_> = names.map(sensitivity_of).collect();
    let by_priority = [ValueSensitivity::Secret, ValueSensitivity::MaybeSecret];
    let found = by_priority
        .into_iter()
        .find(|sensitivity| sensitivities.contains(sensitivity));
    found.unwrap_or(ValueSensitivity::Unknown)
}

/// The JSON pointers (RFC 6901) of the strings that contain a placeholder instead of a secret.
pub fn find_placeholders(document: &Value) -> Vec<String> {
    let mut found = Vec::new();
    collect_placeholders(document, &mut String::new(), &mut found);
    found
}

fn collect_placeholders(value: &Value, pointer: &mut String, found: &mut Vec<String>) {
    let length = pointer.len();
    match value {
        Value::String(text) if is_placeholder(text) => found.push(pointer.clone()),
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                push_token(pointer, &index.to_string());
                collect_placeholders(item, pointer, found);
                pointer.truncate(length);
            }
        }
        Value::Object(map) => {
            for (key, value) in map {
                push_token(pointer, key);
                collect_placeholders(value, pointer, found);
                pointer.truncate(length);
            }
        }
        _ => {}
    }
}

/// Appends one reference token to a JSON pointer, escaped according to RFC 6901.
pub fn push_token(pointer: &mut String, token: &str) {
    pointer.push('/');
    for c in token.chars() {
        match c {
            '~' => pointer.push_str("~0"),
            '/' => pointer.push_str("~1"),
            c => pointer.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::placeholder;

    /// A document with a secret in every kind of position where KrakenD configurations have them.
    fn document() -> Value {
        json!({
            "host": ["http://user:s3cret@10.0.0.1:8000"],
            "endpoints": [{
                "endpoint": "/a",
                "extra_config": {
                    "auth/api-keys": {"strategy": "header", "keys": [{"key": "s3cret", "roles": ["user"]}]},
                    "auth/basic": {"users": {"admin": "$2y$05$s3cretAs3cretB"}},
                    "auth/validator": {"jwk_url": "https://idp/jwk", "cookie_key": "session", "secret_url": "base64key://s3cret"},
                    "modifier/lua-proxy": {"pre": "local password = 's3cret'; go()"}
                },
                "backend": [{
                    "url_pattern": "/b?api_key=s3cret&page={page}",
                    "extra_config": {
                        "auth/client-credentials": {"client_id": "me", "client_secret": "s3cret", "token_url": "https://idp/token",
                            "endpoint_params": {"password": ["s3cret"], "audience": ["x"]}},
                        "modifier/martian": {"header.Modifier": {"name": "Authorization", "value": "Basic s3cret"}}
                    }
                }]
            }],
            "extra_config": {
                "telemetry/influx": {"address": "http://influx:8086", "passwd": "s3cret", "pin_token": 5313, "ttl": "5s"},
                "telemetry/newrelic": {"license": "s3cret"},
                "tls": {"private_key": "-----BEGIN PRIVATE KEY-----\ns3cret\n-----END PRIVATE KEY-----\n"}
            }
        })
    }

    #[test]
    fn no_secret_of_a_configuration_is_left_and_everything_else_is() {
        let mut redacted = document();
        redact_json(&mut redacted, &mut |_| placeholder(None));
        let text = redacted.to_string();
        assert!(!text.contains("s3cret") && !text.contains("5313"), "{text}");
        for expected in [
            "10.0.0.1:8000",
            "\"strategy\":\"header\"",
            "\"roles\":[\"user\"]",
            "https://idp/jwk",
            "\"cookie_key\":\"session\"",
            "local password = '",
            "; go()",
            "&page={page}",
            "\"client_id\":\"me\"",
            "https://idp/token",
            "\"audience\":[\"x\"]",
            "http://influx:8086",
            "\"ttl\":\"5s\"",
        ] {
            assert!(text.contains(expected), "{expected} is gone: {text}");
        }
    }

    #[test]
    fn every_placeholder_is_found_again() {
        let mut redacted = document();
        let mut count = 0;
        redact_json(&mut redacted, &mut |_| {
            count += 1;
            placeholder(Some(count))
        });
        let found = find_placeholders(&redacted);
        assert_eq!(found.len(), count, "{found:?}");
        assert!(found.contains(&"/host/0".to_owned()), "{found:?}");
        assert!(find_placeholders(&document()).is_empty());
        let earlier = json!({"a": "(hidden)", "b": "(hidden, value 2)", "c": "a (hidden) page"});
        assert_eq!(find_placeholders(&earlier), ["/a", "/b"]);
    }
}
