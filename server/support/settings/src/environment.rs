//! Reads settings from environment variables.

use serde::de::DeserializeOwned;
use serde_yaml_ng::{Mapping, Value};

use crate::{SettingsDiagnostics, SettingsError, SettingsSources, keys, text};

/// The environment variables of this process, except those that are not valid UTF-8.
pub fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Makes a command and its subcommands treat an empty environment variable as unset.
pub fn without_empty_variables(command: clap::Command) -> clap::Command {
    let is_empty = |argument: &clap::Arg| {
        let value = argument.get_env().and_then(std::env::var_os);
        value.is_some_and(|it| it.to_string_lossy().trim().is_empty())
    };
    let command = command.mut_args(|argument| {
        if is_empty(&argument) {
            argument.env(None::<&'static str>)
        } else {
            argument
        }
    });
    command.mut_subcommands(without_empty_variables)
}

impl SettingsSources {
    /// Reads settings from environment variables. Empty variables count as unset. Unknown ones only produce a warning, because
    /// the operator may have set them for another purpose.
    pub fn read_environment<P: Default + DeserializeOwned + clap::Args>(
        &self,
        variables: impl IntoIterator<Item = (String, String)>,
        diagnostics: &mut SettingsDiagnostics,
    ) -> P {
        let known_keys = keys::<P>();
        let mut map = Mapping::new();
        for (name, value) in variables {
            let Some(key) = name.strip_prefix(self.prefix).map(str::to_ascii_lowercase) else {
                continue;
            };
            let value = text::normalize_whitespace(&value);
            let value = value.trim();
            let is_other = self.other_variables.contains(&key.as_str());
            if value.is_empty() || is_other || is_kubernetes_service_variable(&key, value) {
                continue;
            }
            if !known_keys.contains(&key) {
                let hint = self.hint(&key, &known_keys);
                diagnostics.warnings.push(format!(
                    "the environment variable {name} is ignored: there is no setting `{key}`; {hint}"
                ));
                continue;
            }
            match parse::<P>(&key, value) {
                Ok(value) => drop(map.insert(key.into(), value)),
                Err(error) => diagnostics.errors.push(SettingsError::Environment {
                    name,
                    reason: self.friendly_message(&error.to_string(), &known_keys),
                }),
            }
        }
        // This cannot fail: each key was deserialised successfully on its own.
        serde_yaml_ng::from_value(map.into()).unwrap_or_default()
    }
}

/// Converts a variable's value to a YAML string if the setting accepts one, and otherwise to a number.
fn parse<P: DeserializeOwned>(key: &str, value: &str) -> Result<Value, serde_yaml_ng::Error> {
    let validate = |value: &Value| {
        let mut mapping = Mapping::new();
        mapping.insert(key.into(), value.clone());
        serde_yaml_ng::from_value::<P>(mapping.into()).map(drop)
    };
    let text = Value::String(value.into());
    let Err(error) = validate(&text) else {
        return Ok(text);
    };
    match serde_yaml_ng::from_str::<Value>(value) {
        Ok(number @ Value::Number(_)) => validate(&number).map(|()| number),
        _ => Err(error),
    }
}

/// Kubernetes gives each container the addresses of all services, named after them: `krakend-node` has
/// `KRAKEND_NODE_SERVICE_HOST` and, as Docker's links did, `KRAKEND_NODE_PORT=tcp://10.0.0.1:8080`.
fn is_kubernetes_service_variable(key: &str, value: &str) -> bool {
    let ends_with = |end: &str| key == end || key.ends_with(&format!("_{end}"));
    let has = |part: &str| key.starts_with(part) || key.contains(&format!("_{part}"));
    let is_url = ["tcp://", "udp://", "sctp://"]
        .iter()
        .any(|it| value.starts_with(it));
    let is_port_detail = key.rsplit_once("port_").is_some_and(|(_, rest)| {
        let mut segments = rest.split('_');
        let number = segments.next().is_some_and(|it| it.parse::<u16>().is_ok());
        number
            && segments
                .next()
                .is_some_and(|it| ["tcp", "udp", "sctp"].contains(&it))
    });
    ends_with("service_host")
        || has("service_port")
        || is_port_detail
        || (ends_with("port") && is_url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubernetes_service_variables_are_not_settings() {
        for (key, value) in [
            ("port", "tcp://10.0.0.1:8080"),
            ("service_host", "10.0.0.1"),
            ("service_port", "8080"),
            ("service_port_http", "8080"),
            ("port_8080_tcp", "tcp://10.0.0.1:8080"),
            ("port_8080_tcp_proto", "tcp"),
            ("port_8080_tcp_port", "8080"),
            ("port_8080_tcp_addr", "10.0.0.1"),
            ("port_7000_udp_addr", "10.0.0.1"),
            // The variables of a service that is called krakend-node-api.
            ("api_port", "tcp://10.0.0.1:8080"),
            ("api_service_host", "10.0.0.1"),
            ("api_port_7080_tcp_addr", "10.0.0.1"),
        ] {
            assert!(is_kubernetes_service_variable(key, value), "{key}");
        }
        for (key, value) in [
            ("port", "8080"),
            ("listen", "tcp://10.0.0.1:8080"),
            ("support_7_a", ""),
        ] {
            assert!(!is_kubernetes_service_variable(key, value), "{key}");
        }
    }
}
