//! Coerces a document's values as KrakenD's parser does: `"8080"` is a number, `"*"` is a one-item list, and keys are
//! case-insensitive.
//!
//! KrakenD CE decodes with mapstructure's weak typing, and rejects any value that this cannot convert.

use std::borrow::Cow;

use krakend_document::{merged_objects, short_namespace};
use krakend_redact::push_token;
use serde_json::{Map, Value};

use super::linter::ConfigLinter;
use super::report::CheckStrictness;
use super::unfilled::variable_in;
use crate::config::parse_nanoseconds;
use crate::config::schema::{ConfigValueType, KeySchema, ROUTER, SERVICE, SectionSchema};

/// A duration without a unit below this value was probably not meant as nanoseconds.
const MIN_PLAUSIBLE_NANOSECONDS: i64 = 1_000_000;

/// Returns the document as KrakenD's parser reads it, for callers that inspect a configuration which KrakenD accepts. Values that
/// KrakenD would reject are left unchanged.
pub fn coerce_like_krakend(document: &Value) -> Cow<'_, Value> {
    coerce_document(&mut ConfigLinter::new(CheckStrictness::Lenient), document)
}

/// Like [`coerce_like_krakend`], but reports values that cannot be converted to `linter`.
pub fn coerce_document<'v>(linter: &mut ConfigLinter, document: &'v Value) -> Cow<'v, Value> {
    let mut coercer = TypeCoercer {
        linter,
        pointer: String::new(),
    };
    coercer.object(document, &SERVICE)
}

struct TypeCoercer<'w> {
    linter: &'w mut ConfigLinter,
    pointer: String,
}

impl TypeCoercer<'_> {
    fn descend<T>(&mut self, token: &str, read: impl FnOnce(&mut Self) -> T) -> T {
        let length = self.pointer.len();
        push_token(&mut self.pointer, token);
        let read = read(self);
        self.pointer.truncate(length);
        read
    }

    fn wrong_type<'v>(&mut self, expected: &str, value: &'v Value) -> Cow<'v, Value> {
        self.linter
            .wrong_type(self.pointer.clone(), expected, value);
        Cow::Borrowed(value)
    }

    fn value<'v>(&mut self, value: &'v Value, kind: ConfigValueType) -> Cow<'v, Value> {
        if value.is_null() {
            return Cow::Borrowed(value);
        }
        match kind {
            ConfigValueType::Text => self.scalar(value, "a string", coerce_string(value)),
            ConfigValueType::Number => self.scalar(
                value,
                "a whole number",
                coerce_integer(value).map(Value::from),
            ),
            ConfigValueType::Flag => self.scalar(value, "true or false", coerce_bool(value)),
            ConfigValueType::Duration => self.duration(value),
            ConfigValueType::Texts => self.list(value, ConfigValueType::Text),
            ConfigValueType::Numbers => self.list(value, ConfigValueType::Number),
            ConfigValueType::Objects(level) => self.list(value, ConfigValueType::Object(level)),
            ConfigValueType::Object(level) => self.object(value, level),
            ConfigValueType::TextMap => self.map(value, Some(ConfigValueType::Text)),
            ConfigValueType::Extra => self.map(value, None),
            ConfigValueType::Any => Cow::Borrowed(value),
        }
    }

    fn scalar<'v>(
        &mut self,
        value: &'v Value,
        expected: &str,
        coerced: Option<Value>,
    ) -> Cow<'v, Value> {
        match coerced {
            Some(coerced) if coerced == *value => Cow::Borrowed(value),
            Some(coerced) => Cow::Owned(coerced),
            None => self.wrong_type(expected, value),
        }
    }

    fn duration<'v>(&mut self, value: &'v Value) -> Cow<'v, Value> {
        if let Value::String(raw) = value {
            if let Err(reason) = parse_nanoseconds(raw) {
                let name = self.pointer.rsplit('/').next().unwrap_or_default();
                let reason = match variable_in(raw) {
                    Some(variable) => variable.message(),
                    None => reason.to_string(),
                };
                let message = format!("{name:?}: {reason}");
                self.linter
                    .error("bad-duration", self.pointer.clone(), message);
            }
            return Cow::Borrowed(value);
        }
        let Some(nanoseconds) = coerce_integer(value) else {
            return self.wrong_type("a duration such as \"3s\"", value);
        };
        if nanoseconds != 0 && nanoseconds < MIN_PLAUSIBLE_NANOSECONDS {
            let name = self.pointer.rsplit('/').next().unwrap_or_default();
            let message = format!(
                "{name:?}: KrakenD reads {value} without a unit as nanoseconds; write \"{value}s\" if you mean seconds"
            );
            self.linter
                .warn_at_value("wrong-type", self.pointer.clone(), message);
        }
        Cow::Owned(format!("{nanoseconds}ns").into())
    }

    /// Coerces a list and its items. A single value becomes a one-item list.
    fn list<'v>(&mut self, value: &'v Value, kind: ConfigValueType) -> Cow<'v, Value> {
        match value {
            Value::Array(items) => {
                let coerced = items.iter().enumerate();
                let coerced = coerced.map(|(index, item)| {
                    self.descend(&index.to_string(), |it| match (item, kind) {
                        // In a list of strings, `null` becomes the empty string.
                        (Value::Null, ConfigValueType::Text) => Cow::Owned("".into()),
                        (Value::Null, ConfigValueType::Object(_)) => {
                            it.wrong_type("an object", item)
                        }
                        _ => it.value(item, kind),
                    })
                });
                let coerced: Vec<_> = coerced.collect();
                if coerced.iter().any(|item| matches!(item, Cow::Owned(_))) {
                    Cow::Owned(coerced.into_iter().map(Cow::into_owned).collect())
                } else {
                    Cow::Borrowed(value)
                }
            }
            Value::Object(map) if map.is_empty() => Cow::Owned(Value::Array(Vec::new())),
            single => {
                let fits = match kind {
                    ConfigValueType::Text | ConfigValueType::Number => !single.is_object(),
                    _ => single.is_object(),
                };
                if fits {
                    Cow::Owned(vec![self.value(single, kind).into_owned()].into())
                } else {
                    self.wrong_type("an array", single)
                }
            }
        }
    }

    /// A list of objects is merged into one map. Some languages write an empty map as an empty list.
    fn map<'v>(&mut self, value: &'v Value, kind: Option<ConfigValueType>) -> Cow<'v, Value> {
        if let Some(merged) = merged_objects(value) {
            return Cow::Owned(self.map(&merged, kind).into_owned());
        }
        match (value, kind) {
            (Value::Object(map), None) => {
                let coerced = map.iter().map(|(name, options)| {
                    let is_router = short_namespace(name) == "router";
                    let options = if is_router {
                        router_options(options)
                    } else {
                        Cow::Borrowed(options)
                    };
                    (name.as_str(), options)
                });
                rebuild_if_changed(value, coerced.collect())
            }
            (Value::Object(map), Some(kind)) => {
                let coerced = map.iter().map(|(name, value)| {
                    let coerced = self.descend(name, |it| it.value(value, kind));
                    (name.as_str(), coerced)
                });
                rebuild_if_changed(value, coerced.collect())
            }
            _ => self.wrong_type("an object", value),
        }
    }

    fn object<'v>(&mut self, value: &'v Value, level: &'static SectionSchema) -> Cow<'v, Value> {
        let Value::Object(map) = value else {
            return self.wrong_type("an object", value);
        };
        let coerced = map.iter().map(|(raw, value)| {
            let Some(key) = resolve_key(map, raw, level) else {
                return (raw.as_str(), Cow::Borrowed(value));
            };
            let coerced = self.descend(raw, |it| it.value(value, key.kind));
            (key.name, coerced)
        });
        rebuild_if_changed(value, coerced.collect())
    }
}

/// The router's option names are case-insensitive too, but their values are not coerced.
fn router_options(options: &Value) -> Cow<'_, Value> {
    let Value::Object(map) = options else {
        return Cow::Borrowed(options);
    };
    let coerced = map.iter().map(|(raw, value)| {
        let name = resolve_key(map, raw, &ROUTER).map_or(raw.as_str(), |key| key.name);
        (name, Cow::Borrowed(value))
    });
    rebuild_if_changed(options, coerced.collect())
}

/// Looks up a member name case-insensitively. If the object also has the exact spelling, only that one counts.
fn resolve_key(
    map: &Map<String, Value>,
    raw: &str,
    level: &'static SectionSchema,
) -> Option<&'static KeySchema> {
    let key = level.key_ignore_case(raw)?;
    (key.name == raw || !map.contains_key(key.name)).then_some(key)
}

/// Borrows the original object if no member changed, and otherwise builds a new one from the coerced members.
fn rebuild_if_changed<'v>(
    object: &'v Value,
    coerced: Vec<(&str, Cow<'v, Value>)>,
) -> Cow<'v, Value> {
    let is_unchanged = |(name, value): &(&str, Cow<'_, Value>)| {
        matches!(value, Cow::Borrowed(_)) && object.get(name).is_some()
    };
    if coerced.iter().all(is_unchanged) {
        return Cow::Borrowed(object);
    }
    let members = coerced
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value.into_owned()));
    Cow::Owned(Value::Object(members.collect()))
}

fn coerce_string(value: &Value) -> Option<Value> {
    match value {
        Value::String(_) => Some(value.clone()),
        Value::Bool(set) => Some(if *set { "1" } else { "0" }.into()),
        Value::Number(number) => Some(number.as_f64()?.to_string().into()),
        _ => None,
    }
}

/// Coerces a value to an integer as KrakenD does.
pub fn coerce_integer(value: &Value) -> Option<i64> {
    match value {
        // Go truncates the fraction.
        Value::Number(number) => number.as_i64().or_else(|| Some(number.as_f64()? as i64)),
        Value::Bool(set) => Some(i64::from(*set)),
        Value::String(text) if text.is_empty() => Some(0),
        Value::String(text) => parse_go_integer(text),
        _ => None,
    }
}

/// Parses an integer as Go does when the base is inferred from a prefix such as `0x`.
fn parse_go_integer(text: &str) -> Option<i64> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = digits.to_ascii_lowercase();
    let bases = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8)];
    let prefixed = bases
        .iter()
        .find_map(|(prefix, base)| Some((lower.strip_prefix(prefix)?, *base)))
        .filter(|(rest, _)| !rest.is_empty());
    let (digits, base) = prefixed.unwrap_or((lower.as_str(), 10));
    if digits.starts_with(['+', '-']) {
        return None;
    }
    i64::from_str_radix(&format!("{sign}{digits}"), base).ok()
}

fn coerce_bool(value: &Value) -> Option<Value> {
    match value {
        Value::Bool(_) => Some(value.clone()),
        Value::Number(number) => Some((number.as_f64()? != 0.0).into()),
        Value::String(text) => match text.as_str() {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true.into()),
            "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false.into()),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_document_is_read_as_krakends_parser_reads_it() {
        let raw = json!({
            "Version": "3", "port": "0x1F90", "disable_rest": "true", "name": 7, "timeout": 3_000_000_000_u64,
            "host": "http://a", "extra_config": [], "@comment": "stays",
            "endpoints": {"Endpoint": "/a", "input_headers": "*", "concurrent_calls": true,
                "backend": [{"url_pattern": "/b", "mapping": {"a": 1.5}, "allow": {}, "deny": [null]}]},
        });
        let coerced = json!({
            "version": 3, "port": 8080, "disable_rest": true, "name": "7", "timeout": "3000000000ns",
            "host": ["http://a"], "extra_config": {}, "@comment": "stays",
            "endpoints": [{"endpoint": "/a", "input_headers": ["*"], "concurrent_calls": 1,
                "backend": [{"url_pattern": "/b", "mapping": {"a": "1.5"}, "allow": [], "deny": [""]}]}],
        });
        assert_eq!(*coerce_like_krakend(&raw), coerced);
        assert!(matches!(coerce_like_krakend(&coerced), Cow::Borrowed(_)));
    }

    #[test]
    fn an_exact_name_wins_over_one_in_another_case() {
        let coerced = coerce_like_krakend(&json!({"port": 1, "Port": 2})).into_owned();
        assert_eq!(coerced, json!({"port": 1, "Port": 2}));
    }

    #[test]
    fn whole_numbers_are_read_as_go_does() {
        for (text, number) in [
            ("8080", 8080),
            ("-3", -3),
            ("010", 8),
            ("0", 0),
            ("0x1F", 31),
        ] {
            assert_eq!(parse_go_integer(text), Some(number), "{text}");
        }
        for text in ["3.0", " 3", "", "$PORT", "+-3", "0x"] {
            assert_eq!(parse_go_integer(text), None, "{text}");
        }
    }

    #[test]
    fn a_list_of_objects_is_one_map() {
        let document = |extra: Value, mapping: Value| serde_json::json!({"extra_config": extra, "endpoints": [{"backend": [{"mapping": mapping}]}]});
        let map = serde_json::json!({"a": "b"});
        let list = Value::from(vec![map.clone()]);
        assert_eq!(
            *coerce_like_krakend(&document(list.clone(), list)),
            document(map.clone(), map)
        );
    }
}
