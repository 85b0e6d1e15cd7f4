//! The file formats that KrakenD reads, and their conversion to JSON.

use std::fmt;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use serde_yaml_ng::Value as Yaml;

use crate::view::for_each_extra_config;

/// The format of a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigFormat {
    Json,
    Yaml,
    Toml,
}

/// A file is not valid in its format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not valid {format}: {reason}")]
pub struct FormatError {
    pub format: ConfigFormat,
    /// The parser's message, with line and column if available. It never quotes the line, which could hold a secret.
    pub reason: String,
}

impl fmt::Display for ConfigFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Json => "JSON",
            Self::Yaml => "YAML",
            Self::Toml => "TOML",
        })
    }
}

impl ConfigFormat {
    /// The format that a file name stands for. As in KrakenD, every unknown extension means JSON.
    pub fn from_path(path: impl AsRef<Path>) -> Self {
        let extension = path.as_ref().extension().unwrap_or_default();
        match extension.to_ascii_lowercase().to_str() {
            Some("yml" | "yaml") => Self::Yaml,
            Some("toml") => Self::Toml,
            _ => Self::Json,
        }
    }

    /// Parses text in this format into a JSON value.
    ///
    /// # Errors
    /// The text is not valid in this format.
    pub fn parse(self, text: &str) -> Result<Value, FormatError> {
        let parsed = match self {
            Self::Json => serde_json::from_str(text).map_err(|error| error.to_string()),
            Self::Yaml => parse_yaml(text).map_err(|error| error.to_string()),
            Self::Toml => parse_toml(text),
        };
        let mut document = parsed.map_err(|reason| FormatError {
            format: self,
            reason,
        })?;
        // As a side effect, the traversal merges each `extra_config` that is a list, which a stray dash in YAML produces.
        for_each_extra_config(&mut document, &mut |_, _| {});
        Ok(document)
    }

    /// The text as JSON. JSON itself is passed on unchecked, so that the gateway's check can name lines and causes.
    ///
    /// # Errors
    /// The text is not valid YAML or TOML.
    pub fn to_json(self, text: String) -> Result<String, FormatError> {
        if self == Self::Json {
            return Ok(text);
        }
        Ok(format!("{:#}\n", self.parse(&text)?))
    }
}

/// Like KrakenD, reads only the first document of a stream.
fn parse_yaml(text: &str) -> Result<Value, serde_yaml_ng::Error> {
    let first = serde_yaml_ng::Deserializer::from_str(text).next();
    let value = first.map(Yaml::deserialize).transpose()?;
    from_yaml(value.unwrap_or_default())
}

fn from_yaml(value: Yaml) -> Result<Value, serde_yaml_ng::Error> {
    Ok(match value {
        Yaml::Null => Value::Null,
        Yaml::Bool(flag) => flag.into(),
        Yaml::Number(number) => serde_json::to_value(number).unwrap_or_default(),
        Yaml::String(text) => text.into(),
        Yaml::Tagged(tagged) => from_yaml(tagged.value)?,
        Yaml::Sequence(items) => items.into_iter().map(from_yaml).collect::<Result<_, _>>()?,
        Yaml::Mapping(mapping) => from_yaml_mapping(mapping)?,
    })
}

/// Resolves `<<` merge keys bottom-up, so that a merged mapping may itself merge another.
fn from_yaml_mapping(mapping: serde_yaml_ng::Mapping) -> Result<Value, serde_yaml_ng::Error> {
    let mut members = serde_json::Map::new();
    let mut merged = Vec::new();
    for (key, value) in mapping {
        match (from_yaml(key)?, from_yaml(value)?) {
            (key, Value::Array(bases)) if key == "<<" => merged.extend(bases),
            (key, base) if key == "<<" => merged.push(base),
            (Value::Array(_) | Value::Object(_), _) => {
                return Err(serde::de::Error::custom(
                    "a key is a mapping or a list; if that is a template's {{ … }}, set FC_ENABLE=1",
                ));
            }
            (Value::String(key), value) => drop(members.insert(key, value)),
            (key, value) => drop(members.insert(key.to_string(), value)),
        }
    }
    for base in merged {
        let Value::Object(base) = base else {
            return Err(serde::de::Error::custom(
                "`<<` needs a mapping or a list of mappings",
            ));
        };
        for (key, value) in base {
            members.entry(key).or_insert(value);
        }
    }
    Ok(members.into())
}

fn parse_toml(text: &str) -> Result<Value, String> {
    let table = text.parse::<toml::Table>().map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.map_or(1, |before| before.matches('\n').count() + 1);
        format!("{} at line {line}", error.message().trim_end())
    })?;
    Ok(from_toml(table.into()))
}

fn from_toml(value: toml::Value) -> Value {
    match value {
        toml::Value::String(text) => text.into(),
        toml::Value::Integer(number) => number.into(),
        toml::Value::Float(number) => number.into(),
        toml::Value::Boolean(flag) => flag.into(),
        toml::Value::Datetime(time) => time.to_string().into(),
        toml::Value::Array(items) => items.into_iter().map(from_toml).collect(),
        toml::Value::Table(table) => {
            let members = table.into_iter();
            members.map(|(key, item)| (key, from_toml(item))).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_anchors_merges_and_odd_keys_become_plain_json() {
        let text = "version: 3\r\nbase: &base {method: GET, timeout: 1s}\r\nslow: &slow {<<: *base, timeout: 9s}\r\n\
            endpoints:\r\n  - <<: [*slow]\r\n    codes: {404: no}\r\n---\r\nversion: 4\r\n";
        let parsed = ConfigFormat::from_path("a/krakend.yml")
            .parse(text)
            .expect("YAML");
        assert_eq!(parsed["version"], 3);
        let expected = json!([{"codes": {"404": "no"}, "timeout": "9s", "method": "GET"}]);
        assert_eq!(parsed["endpoints"], expected);
    }

    #[test]
    fn toml_tables_become_objects() {
        let text = "version = 3\n[[endpoints]]\nendpoint = \"/a\"\n[endpoints.extra_config.\"qos/ratelimit/router\"]\nmax_rate = 0.5\n";
        let expected = json!({"version": 3, "endpoints": [{"endpoint": "/a", "extra_config": {"qos/ratelimit/router": {"max_rate": 0.5}}}]});
        assert_eq!(
            ConfigFormat::from_path("krakend.toml").parse(text),
            Ok(expected)
        );
    }

    #[test]
    fn an_error_names_the_line_and_quotes_no_value() {
        for (format, text) in [
            (ConfigFormat::Yaml, "a: 1\nb: hunter2: c\n"),
            (ConfigFormat::Toml, "a = 1\nb = \"hunter2\n"),
        ] {
            let error = format.parse(text).expect_err(text).to_string();
            assert!(error.contains("line 2"), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn an_action_is_no_yaml_and_a_list_of_namespaces_is_one_object() {
        let error = ConfigFormat::Yaml.parse("extra_config: {{ marshal .s }}");
        assert!(error.is_err_and(|it| it.to_string().contains("FC_ENABLE")));
        let parsed = ConfigFormat::Yaml.parse("extra_config:\n- a: 1\n- b: 2\n");
        assert_eq!(parsed, Ok(json!({"extra_config": {"a": 1, "b": 2}})));
    }
}
