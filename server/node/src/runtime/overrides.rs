//! `KRAKEND_<KEY>` variables, which override root keys of the configuration. The node applies them, so both gateways follow them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use krakend_forwarded::IpNet;
use krakend_gateway::{CheckStrictness, check, coerce_like_krakend, node_members};
use serde_json::{Map, Value};

const PREFIX: &str = "KRAKEND_";
/// Root keys that are never overridden as a whole. No string is a valid value for them, and images and scripts use such variable
/// names for other purposes.
const IGNORED_KEYS: [&str; 8] = [
    "version",
    "host",
    "endpoints",
    "extra_config",
    "tls",
    "client_tls",
    "plugin",
    "async_agent",
];

/// A variable names a root key, and its value does not fit that key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the environment variable {variable} overrides the configuration, but {reason}")]
pub struct OverrideError {
    variable: String,
    reason: String,
}

#[derive(Debug, Clone, PartialEq)]
struct ConfigOverride {
    variable: String,
    text: String,
    /// The path of keys from the document's root to the overridden value.
    path: Vec<String>,
    /// `text`, converted as KrakenD converts it.
    value: Value,
}

/// The overrides of root keys that are applied to every configuration.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ConfigOverrides(Vec<ConfigOverride>);

impl ConfigOverrides {
    /// The overrides in this process's environment.
    ///
    /// # Errors
    /// A value does not fit its key.
    pub fn from_environment() -> Result<Self, OverrideError> {
        Self::from_variables(krakend_settings::variables())
    }

    fn from_variables(
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, OverrideError> {
        let sorted: BTreeMap<String, String> = variables.into_iter().collect();
        let mut overrides = Self::default();
        for (variable, text) in sorted {
            let text = text.trim();
            let intended_path = root_path(&variable).filter(|path| !is_accidental(path, text));
            if let Some(path) = intended_path {
                overrides
                    .0
                    .push(ConfigOverride::parse(variable, text, path)?);
            }
        }
        Ok(overrides)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the override that enables `debug_endpoint`, as `run -d` does.
    pub fn open_debug_endpoint(&mut self) {
        self.0.push(ConfigOverride {
            variable: "--debug".into(),
            text: "true".into(),
            path: vec!["debug_endpoint".into()],
            value: true.into(),
        });
    }

    /// Adds the node's setting `trusted_proxies`, which counts in a document that names none.
    pub fn trust_proxies(&mut self, networks: Option<&[IpNet]>) {
        let Some(networks) = networks else {
            return;
        };
        let listed = Vec::from_iter(networks.iter().map(ToString::to_string));
        self.0.push(ConfigOverride {
            variable: node_members::PROXIES_SETTING.into(),
            text: if listed.is_empty() {
                "none".into()
            } else {
                listed.join(",")
            },
            path: vec![node_members::TRUSTED_PROXIES.into()],
            value: listed.into(),
        });
    }

    /// Adds the indexes of the endpoints that respond with 503.
    pub(crate) fn close_endpoints(&mut self, indexes: Vec<usize>) {
        self.0.push(ConfigOverride {
            variable: String::new(),
            text: String::new(),
            path: vec![node_members::CLOSED_ENDPOINTS.into()],
            value: indexes.into(),
        });
    }

    /// Whether KrakenD would read this variable as a root key. Such variables are hidden from KrakenD, because the node has
    /// already applied or ignored them.
    pub(crate) fn names_root_key(variable: &str) -> bool {
        root_path(variable).is_some()
    }

    /// Returns the variables and their values, with anything that looks like a secret redacted.
    pub fn redacted(&self) -> BTreeMap<String, String> {
        let redacted = |it: &ConfigOverride| {
            let is_secret = it
                .path
                .iter()
                .any(|key| krakend_redact::is_secret_name(key));
            if is_secret {
                krakend_redact::placeholder(None)
            } else {
                krakend_redact::without_secrets(&it.text)
            }
        };
        let all = self.0.iter();
        all.map(|it| (it.variable.clone(), redacted(it))).collect()
    }

    /// Returns the document with the overrides applied. They are appended as members, which win over earlier ones of the same
    /// name, so that findings keep their line numbers. A document that is not a JSON object is returned unchanged, for the
    /// gateway's check to reject.
    pub fn apply<'d>(&self, document: &'d [u8]) -> Cow<'d, [u8]> {
        let parsed = (!self.is_empty()).then(|| serde_json::from_slice(document).ok());
        let (Some(Value::Object(root)), Some(body)) = (
            parsed.flatten(),
            document.trim_ascii_end().strip_suffix(b"}"),
        ) else {
            return document.into();
        };
        let mut members = Value::Object(Map::new());
        for ConfigOverride { path, value, .. } in &self.0 {
            let existing_key = root.keys().find(|key| key.eq_ignore_ascii_case(&path[0]));
            let key = existing_key.unwrap_or(&path[0]);
            if members.get(key).is_none() && path.len() > 1 {
                members[key] = root.get(key).cloned().unwrap_or_default();
            }
            set(&mut members[key], &path[1..], value.clone());
        }
        let comma = if root.is_empty() { "" } else { "," };
        let appended = format!("{comma}{}\n", &members.to_string()[1..]);
        [body, appended.as_bytes()].concat().into()
    }
}

impl ConfigOverride {
    fn parse(variable: String, text: &str, path: Vec<String>) -> Result<Self, OverrideError> {
        let document = document_with(&path, text.into());
        let pointer = path.iter().fold(String::new(), |mut pointer, key| {
            krakend_redact::push_token(&mut pointer, key);
            pointer
        });
        let report = check(document.to_string().as_bytes(), CheckStrictness::Lenient);
        if let Some(error) = report.errors().find(|it| it.pointer == pointer) {
            let reason = error.message.clone();
            return Err(OverrideError { variable, reason });
        }
        let converted = coerce_like_krakend(&document).pointer(&pointer).cloned();
        Ok(Self {
            variable,
            text: text.to_owned(),
            path,
            value: converted.unwrap_or_else(|| text.into()),
        })
    }
}

/// Returns the key path that a variable names, if it starts with a root key. As in KrakenD, underscores are part of a key and
/// dots separate nested keys.
fn root_path(variable: &str) -> Option<Vec<String>> {
    let name = variable.strip_prefix(PREFIX)?.to_ascii_lowercase();
    let path: Vec<String> = name.split('.').map(str::to_owned).collect();
    krakend_gateway::is_root_key(&path[0]).then_some(path)
}

fn is_accidental(path: &[String], text: &str) -> bool {
    match path {
        _ if text.is_empty() => true,
        // For a service called `krakend`, Kubernetes sets `KRAKEND_PORT` to a value like `tcp://10.0.0.1:8080`.
        [key] if key == "port" => text.contains("://"),
        [key] => IGNORED_KEYS.contains(&key.as_str()),
        _ => false,
    }
}

fn document_with(path: &[String], value: Value) -> Value {
    let mut document = serde_json::json!({"version": 3});
    set(&mut document, path, value);
    document
}

fn set(slot: &mut Value, path: &[String], value: Value) {
    let Some((key, rest)) = path.split_first() else {
        *slot = value;
        return;
    };
    if !slot.is_object() {
        *slot = Value::Object(Map::new());
    }
    set(&mut slot[key], rest, value);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn overrides(variables: &[(&str, &str)]) -> Result<ConfigOverrides, OverrideError> {
        ConfigOverrides::from_variables(variables.iter().map(|it| (it.0.into(), it.1.into())))
    }

    #[test]
    fn variables_override_root_keys_with_their_types_and_move_no_line() {
        let overrides = overrides(&[
            ("KRAKEND_PORT", "9000\r"),
            ("KRAKEND_TIMEOUT", "5s"),
            ("KRAKEND_DEBUG_ENDPOINT", "false"),
            ("KRAKEND_TLS.DISABLED", "true"),
        ]);
        let document =
            "{\"version\": 3,\n\"Port\": \"$PORT\", \"tls\": {\"public_key\": \"a\"}\n}\n";
        let applied = overrides
            .expect("valid")
            .apply(document.as_bytes())
            .into_owned();
        assert!(applied.starts_with(document.trim_end_matches(['}', '\n']).as_bytes()));
        let expected = json!({
            "version": 3, "Port": 9000, "timeout": "5s", "debug_endpoint": false, "tls": {"public_key": "a", "disabled": true},
        });
        assert_eq!(
            serde_json::from_slice::<Value>(&applied).ok(),
            Some(expected)
        );
    }

    #[test]
    fn names_that_other_tools_set_override_nothing() {
        let accidental = overrides(&[
            ("KRAKEND_PORT", "tcp://10.0.0.1:8080"),
            ("KRAKEND_PORT_8080_TCP_PORT", "8080"),
            ("KRAKEND_SERVICE_HOST", "10.0.0.1"),
            ("KRAKEND_VERSION", "2.13.8"),
            ("KRAKEND_HOST", "gateway"),
            ("KRAKEND_TIMEOUT", ""),
            ("KRAKEND_NODE_NAME", "gw"),
            ("PORT", "1"),
        ]);
        assert_eq!(accidental, Ok(ConfigOverrides::default()));
    }

    #[test]
    fn a_value_that_does_not_fit_names_its_variable() {
        for (name, value) in [
            ("KRAKEND_TIMEOUT", "5"),
            ("KRAKEND_PORT", "eighty"),
            ("KRAKEND_PORT", "70000"),
        ] {
            let error = overrides(&[(name, value)]).expect_err(value).to_string();
            assert!(error.contains(name), "{error}");
        }
    }
}
