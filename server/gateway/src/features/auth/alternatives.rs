//! `krakend-node/auth`: further token issuers, any of several audiences, and a key in place of a token.
//!
//! These extend an endpoint's `auth/validator` and `auth/api-keys`, which act on them. They have a
//! namespace of their own so that a real KrakenD, which would ignore them, can be refused.

use serde_json::{Map, Value};

use super::{api_keys, validator};
use crate::config::ExtraConfig;
use crate::features::{Diagnostics, OptionReader, lowercased};

pub const NAMESPACE: &str = "krakend-node/auth";

const MAX_ISSUERS: usize = 100;
/// An issuer with keys of its own inherits none of these options.
const KEY_SOURCE_OPTIONS: [&str; 4] = ["jwk_url", "jwk_local_path", "secret_url", "cypher_key"];
/// The token is read before its issuer is known.
const TOKEN_LOCATION_OPTIONS: [&str; 2] = ["auth_header_name", "cookie_key"];

#[derive(Default)]
pub struct AuthAlternatives {
    pub key_or_token: bool,
    /// A token needs one of these, unless there are none.
    pub audiences: Vec<String>,
    /// Each overrides options of `auth/validator`. Their names are in lower case.
    issuers: Vec<Map<String, Value>>,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    AuthAlternatives::parse(options, diagnostics);
}

impl AuthAlternatives {
    pub fn of(extra: &ExtraConfig) -> Self {
        let options = extra.get(NAMESPACE);
        let parse = |options| Self::parse(options, &mut Diagnostics::default());
        options.map(parse).unwrap_or_default()
    }

    fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Self {
        let mut reader = OptionReader::strict(options, diagnostics);
        let key_or_token = reader.read_strictly("key_or_token", "true or false", Value::as_bool);
        let audiences = reader.list("audiences", "a list of audiences", |text| {
            Some(text.to_owned())
        });
        let expected =
            format!("a list of up to {MAX_ISSUERS} objects with options of \"auth/validator\"");
        let issuers = reader.read_strictly("issuers", &expected, |value| {
            let items = value
                .as_array()
                .filter(|items| items.len() <= MAX_ISSUERS)?;
            items
                .iter()
                .map(|item| lowercased(item).as_object().cloned())
                .collect()
        });
        reader.finish_with_restricting(&["audiences"]);
        Self {
            key_or_token: key_or_token.unwrap_or(false),
            audiences: audiences.unwrap_or_default(),
            issuers: issuers.unwrap_or_default(),
        }
    }

    /// The complete options of `auth/validator` for each further issuer.
    pub fn issuer_options(&self, validator: &Value) -> Vec<Value> {
        let merge = |overrides: &Map<String, Value>| {
            let mut merged = lowercased(validator)
                .as_object()
                .cloned()
                .unwrap_or_default();
            if KEY_SOURCE_OPTIONS
                .iter()
                .any(|name| overrides.contains_key(*name))
            {
                merged.retain(|name, _| !KEY_SOURCE_OPTIONS.contains(&name.as_str()));
            }
            merged.extend(overrides.clone());
            Value::Object(merged)
        };
        self.issuers.iter().map(merge).collect()
    }

    /// Checks these options against the endpoint's other namespaces.
    pub fn check_endpoint(&self, extra: &ExtraConfig, diagnostics: &mut Diagnostics) {
        if self.key_or_token && extra.get(api_keys::NAMESPACE).is_none() {
            diagnostics.error(
                "/key_or_token",
                r#"the endpoint checks no key; add "auth/api-keys""#,
            );
        }
        let Some(base) = extra.get(validator::NAMESPACE) else {
            let message = format!(
                r#"{NAMESPACE:?} extends a token check, and the endpoint has none; add "auth/validator""#
            );
            return diagnostics.error("", message);
        };
        let mut names = vec![lowercased(base)["issuer"].clone()];
        let is_named = |name: &Value| name.as_str().is_some_and(|name| !name.is_empty());
        if !self.issuers.is_empty() && !is_named(&names[0]) {
            let message =
                r#"a token's "iss" selects its issuer, so "auth/validator" needs an "issuer" too"#;
            diagnostics.error("/issuers", message);
        }
        for (index, options) in self.issuer_options(base).iter().enumerate() {
            diagnostics.nested(&format!("/issuers/{index}"), |diagnostics| {
                let name = &options["issuer"];
                if !is_named(name) || names.contains(name) {
                    diagnostics.error("", r#"each entry needs an "issuer" of its own"#);
                }
                names.push(name.clone());
                for option in TOKEN_LOCATION_OPTIONS {
                    if self.issuers[index].contains_key(option) {
                        let message = format!(
                            r#"{option:?} is the same for all issuers; set it in "auth/validator""#
                        );
                        diagnostics.error(format!("/{option}"), message);
                    }
                }
                validator::check(options, diagnostics);
            });
        }
    }
}
