//! The options of `auth/api-keys` in the service and in an endpoint. No message quotes a key.

use std::collections::HashMap;
use std::sync::Arc;

use crate::features::auth::fnv1_128;
use http::{HeaderName, HeaderValue};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use serde_json::Value;

use super::source::KeyLocation;
use crate::access::{ApiKey, KeyDigest};
use crate::features::{Diagnostics, OptionReader};

/// How the keys in the configuration are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum KeyHash {
    #[default]
    Plain,
    Fnv128,
    Sha1,
    Sha256,
}

/// The service's options, with the keys of the configuration.
#[derive(Default)]
pub struct ServiceOptions {
    pub(super) location: KeyLocation,
    pub role_header: Option<HeaderName>,
    pub(super) name_header: Option<HeaderName>,
    hash: KeyHash,
    salt: String,
    /// By [`KeyHash::digest`], so that the time of a lookup reveals nothing about a key.
    keys: HashMap<Vec<u8>, Arc<ApiKey>>,
}

pub(super) struct EndpointOptions {
    pub location: KeyLocation,
    pub roles: Vec<(String, HeaderValue)>,
    pub client_max_rate: f64,
}

impl KeyHash {
    fn from_name(name: &str) -> Option<Self> {
        match name.to_lowercase().as_str() {
            "" | "plain" => Some(Self::Plain),
            "fnv128" => Some(Self::Fnv128),
            "sha1" => Some(Self::Sha1),
            "sha256" => Some(Self::Sha256),
            _ => None,
        }
    }

    fn digest(self, salt: &str, key: &[u8]) -> Vec<u8> {
        let salted = [salt.as_bytes(), key].concat();
        match self {
            Self::Plain | Self::Sha256 => digest(&SHA256, &salted).as_ref().into(),
            Self::Sha1 => digest(&SHA1_FOR_LEGACY_USE_ONLY, &salted).as_ref().into(),
            Self::Fnv128 => fnv1_128(&salted).to_be_bytes().into(),
        }
    }

    /// The digest of a key as the configuration writes it.
    fn read(self, salt: &str, written: &str) -> Option<Vec<u8>> {
        let own = self.digest(salt, written.as_bytes());
        if self == Self::Plain {
            return Some(own);
        }
        hex::decode(written)
            .ok()
            .filter(|digest| digest.len() == own.len())
    }
}

fn strings(value: &Value) -> Option<Vec<String>> {
    let items = value.as_array()?.iter();
    items.map(|it| it.as_str().map(str::to_owned)).collect()
}

fn read_header(reader: &mut OptionReader<'_, '_>, key: &'static str) -> Option<HeaderName> {
    reader.read_strictly(key, "a header's name", |value| match value.as_str()? {
        "" => Some(None),
        name => name.parse().ok().map(Some),
    })?
}

impl ServiceOptions {
    /// The headers in which backends get a key's role and its name.
    pub fn propagated_headers(&self) -> impl Iterator<Item = &HeaderName> {
        self.role_header.iter().chain(&self.name_header)
    }

    pub fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Self {
        if options.get("roles").is_some() {
            let message = "in the service, \"auth/api-keys\" only lists keys and checks none; add it with its \"roles\" to each endpoint";
            diagnostics.unprotected("/roles", message);
        }
        let mut reader = OptionReader::new(options, diagnostics);
        reader.mark_known("roles");
        let hash = reader.read_strictly("hash", r#""plain", "fnv128", "sha1" or "sha256""#, |it| {
            KeyHash::from_name(it.as_str()?)
        });
        let role_header = read_header(&mut reader, "propagate_role");
        let name_header = read_header(&mut reader, "propagate_name");
        let mut parsed = Self {
            location: KeyLocation::read(&mut reader),
            role_header,
            name_header,
            hash: hash.unwrap_or_default(),
            salt: reader
                .read_strictly("salt", "a string", Value::as_str)
                .unwrap_or_default()
                .into(),
            keys: HashMap::new(),
        };
        let keys = reader.read_strictly("keys", r#"a list of {"key", "roles"}"#, Value::as_array);
        for (index, key) in keys.into_iter().flatten().enumerate() {
            parsed.add_key(index, key, &mut reader);
        }
        reader.finish_with_restricting(&["hash", "propagate_name", "propagate_role"]);
        parsed
    }

    fn add_key(&mut self, index: usize, entry: &Value, reader: &mut OptionReader<'_, '_>) {
        let pointer = format!("keys/{index}");
        let Some(written) = entry["key"].as_str().filter(|it| !it.is_empty()) else {
            return reader.error(&pointer, r#"each key needs a "key", which is a string"#);
        };
        let Some(digest) = self.hash.read(&self.salt, written) else {
            return reader.error(
                &pointer,
                r#"this "key" is not a hexadecimal value of the kind that "hash" names"#,
            );
        };
        let Some(roles) = strings(&entry["roles"]).or(entry["roles"].is_null().then(Vec::new))
        else {
            return reader.error(&pointer, r#""roles" must be a list of strings"#);
        };
        // The name must be the same on all nodes and in all versions, because it names the key's rate limits.
        let fingerprint = KeyHash::Sha256.digest("", &digest);
        let name = hex::encode(&fingerprint[..6]);
        let key = ApiKey::new(None, format!("#{name}"), roles, u64::MAX);
        if self.keys.insert(digest, key).is_some() {
            reader.warn(&pointer, "this key is listed twice; only these roles count");
        }
    }

    pub(super) fn find_key(&self, text: &[u8], sha256: &KeyDigest) -> Option<Arc<ApiKey>> {
        let keys = Some(&self.keys).filter(|it| !it.is_empty())?;
        if self.salt.is_empty() && matches!(self.hash, KeyHash::Plain | KeyHash::Sha256) {
            return keys.get(sha256.as_slice()).cloned();
        }
        keys.get(&self.hash.digest(&self.salt, text)).cloned()
    }
}

impl EndpointOptions {
    pub fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Self {
        if !options.is_object() {
            diagnostics.error(
                "",
                r#"the options must be an object, such as {"roles": ["user"]}"#,
            );
        }
        let names = options.as_object().into_iter().flat_map(|it| it.keys());
        for name in names.filter(|it| it.ends_with("_roles") || it.contains("scope")) {
            diagnostics.unprotected(
                format!("/{name}"),
                r#"only "roles" restricts the keys of an endpoint"#,
            );
        }
        let mut reader = OptionReader::new(options, diagnostics);
        let roles = reader.read_strictly("roles", "a list of strings", |it| {
            let with_value = |role: String| HeaderValue::try_from(&role).ok().map(|it| (role, it));
            strings(it)?.into_iter().map(with_value).collect()
        });
        let client_max_rate =
            reader.read_strictly("client_max_rate", "a number of at least 0", |it| {
                it.as_f64().filter(|rate| *rate >= 0.0)
            });
        let location = KeyLocation::read(&mut reader);
        reader.finish_with_restricting(&["roles", "client_max_rate"]);
        Self {
            location,
            roles: roles.unwrap_or_default(),
            client_max_rate: client_max_rate.unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The first two are the examples of KrakenD's documentation.
    #[test]
    fn each_hash_finds_its_key_and_is_no_key_itself() {
        for (hash, written, key) in [
            (
                "sha256",
                "2ad27678dd4fdf811ffe7f9c77801ab66e2cc62d08abb393451ddda48c1eba3f",
                "abc",
            ),
            (
                "fnv128",
                "e0f7fce642685956791e58b835e26786",
                "4d2c61e1-34c4-e96c-9456-15bd983c5019",
            ),
            ("sha1", "798AA67F4DC7CE69F58168C030EA54FB2B9DD72D", "abc"),
        ] {
            let mut diagnostics = Diagnostics::default();
            let options =
                json!({"hash": hash, "salt": "mySalt", "keys": [{"key": written, "roles": []}]});
            let options = ServiceOptions::parse(&options, &mut diagnostics);
            assert!(diagnostics.entries.is_empty(), "{diagnostics:?}");
            assert!(
                options.find_key(key.as_bytes(), &[0; 32]).is_some(),
                "{hash}"
            );
            assert!(
                options.find_key(written.as_bytes(), &[0; 32]).is_none(),
                "{hash}"
            );
        }
    }
}
