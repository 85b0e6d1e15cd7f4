//! Secrets in documents.

use serde_json::{Map, Value};

use super::{
    Mark, is_placeholder,
    looks::{is_odd, is_path, is_reference},
    names::{is_secret_name, may_name_secret},
    text::{Looks, hide},
};

/// Names that tell of a secret in a document only: elsewhere they are words. New Relic's key is a `license`.
const DOCUMENT_NAMES: [&str; 3] = ["license", "pass", "pwd"];
/// Members that hold secrets whatever these look like, by what they are in.
const PLACES: [(&str, &str); 2] = [
    ("auth/basic", "users"),
    ("telemetry/moesif", "application_id"),
];
/// Members of an object of secrets that are none themselves.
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
/// Members with what everybody may know, and what may look generated: who signs and for whom, fingerprints, public paths.
const PUBLIC: [&str; 13] = [
    "endpoint",
    "audience",
    "issuer",
    "client_id",
    "kid",
    "jwk_url",
    "jwk_fingerprints",
    "public_key",
    "certificate",
    "ca_certs",
    "scopes",
    "$schema",
    "$id",
];
/// Members of a JSON Web Key (RFC 7518) that only its owner has.
const PRIVATE_PARTS: [&str; 7] = ["k", "d", "p", "q", "dp", "dq", "qi"];
/// How a list of headers or parameters calls their parts.
const NAMES: [&str; 3] = ["name", "key", "header"];
const VALUES: [&str; 2] = ["value", "values"];

/// What the place says of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Secret,
    /// Secret where it does not look like a name.
    Perhaps,
    Public,
    Any,
}

/// Puts `mark` of each secret in its place: whatever stands where secrets do or under a name that tells of one, what looks like
/// one, and what texts have of them.
pub fn hide_in_json(document: &mut Value, mark: Mark<'_>) {
    walk(document, ("", Place::Any), mark);
}

fn walk(value: &mut Value, (name, place): (&str, Place), mark: Mark<'_>) {
    match value {
        Value::String(text) => {
            if let Some(hidden) = without(text, place, mark) {
                *text = hidden;
            }
        }
        Value::Number(number) if place == Place::Secret => {
            *value = mark(&number.to_string()).into()
        }
        Value::Array(items) => {
            for item in items {
                walk(item, (name, place), mark);
            }
        }
        Value::Object(map) => {
            let pair = pair(map);
            let is_key = map.contains_key("kty");
            for (key, value) in map {
                let key = key.as_str();
                let place = match place {
                    Place::Secret if !PLAIN_MEMBERS.contains(&key) => Place::Secret,
                    _ if VALUES.contains(&key) && pair != Place::Any => pair,
                    _ if is_key && PRIVATE_PARTS.contains(&key) => Place::Secret,
                    _ if is_key => Place::Public,
                    _ if PLACES.contains(&(name, key)) => Place::Secret,
                    _ => place_of(key),
                };
                walk(value, (key, place), mark);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn without(text: &str, place: Place, mark: Mark<'_>) -> Option<String> {
    let looks = match place {
        _ if text.is_empty() || is_reference(text) => return None,
        Place::Secret if is_path(text) => return None,
        Place::Secret => return Some(mark(text)),
        Place::Perhaps if is_odd(text) && !text.contains('/') => return Some(mark(text)),
        Place::Public => Looks::Public,
        Place::Perhaps | Place::Any => Looks::Document,
    };
    Some(hide(text, looks, mark))
}

fn place_of(name: &str) -> Place {
    match name {
        _ if PUBLIC.contains(&name) => Place::Public,
        _ if DOCUMENT_NAMES.contains(&name) || is_secret_name(name) => Place::Secret,
        _ if may_name_secret(name) => Place::Perhaps,
        _ => Place::Any,
    }
}

/// What the values are of `{"name": "Authorization", "value": ..}`, as martian modifiers write headers.
fn pair(map: &Map<String, Value>) -> Place {
    if !VALUES.iter().any(|key| map.contains_key(*key)) {
        return Place::Any;
    }
    let names = NAMES.iter().filter_map(|key| map.get(*key)?.as_str());
    let places: Vec<_> = names.map(place_of).collect();
    let first = [Place::Secret, Place::Perhaps];
    let found = first.into_iter().find(|place| places.contains(place));
    found.unwrap_or(Place::Any)
}

/// JSON pointers (RFC 6901) of the texts that hold a placeholder in the place of a secret.
pub fn placeholders(document: &Value) -> Vec<String> {
    let mut found = Vec::new();
    look(document, &mut String::new(), &mut found);
    found
}

fn look(value: &Value, pointer: &mut String, found: &mut Vec<String>) {
    let length = pointer.len();
    match value {
        Value::String(text) if is_placeholder(text) => found.push(pointer.clone()),
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                push_token(pointer, &index.to_string());
                look(item, pointer, found);
                pointer.truncate(length);
            }
        }
        Value::Object(map) => {
            for (key, value) in map {
                push_token(pointer, key);
                look(value, pointer, found);
                pointer.truncate(length);
            }
        }
        _ => {}
    }
}

/// Appends one reference token, escaped after RFC 6901.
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

    /// Every kind of place where KrakenD's configurations have secrets.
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
        let mut hidden = document();
        hide_in_json(&mut hidden, &mut |_| placeholder(None));
        let text = hidden.to_string();
        assert!(!text.contains("s3cret") && !text.contains("5313"), "{text}");
        for kept in [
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
            assert!(text.contains(kept), "{kept} is gone: {text}");
        }
    }

    #[test]
    fn every_placeholder_is_found_again() {
        let mut hidden = document();
        let mut count = 0;
        hide_in_json(&mut hidden, &mut |_| {
            count += 1;
            placeholder(Some(count))
        });
        let found = placeholders(&hidden);
        assert_eq!(found.len(), count, "{found:?}");
        assert!(found.contains(&"/host/0".to_owned()), "{found:?}");
        assert!(placeholders(&document()).is_empty());
        let earlier = json!({"a": "(hidden)", "b": "(hidden, value 2)", "c": "a (hidden) page"});
        assert_eq!(placeholders(&earlier), ["/a", "/b"]);
    }
}
