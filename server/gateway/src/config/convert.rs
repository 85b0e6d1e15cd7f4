//! Reads a document as KrakenD's parser does: `"8080"` is a number, `"*"` a list of one, and names count in any case.
//!
//! KrakenD CE decodes with mapstructure's weak typing; what that cannot convert, KrakenD refuses.

use std::borrow::Cow;

use krakend_document::{merged_objects, short_namespace};
use krakend_redact::push_token;
use serde_json::{Map, Value};

use super::{
    duration::nanoseconds,
    levels::{Key, Kind, Level, ROUTER, SERVICE},
    report::Strictness,
    unfilled::variable_in,
    walk::Walk,
};

/// Durations below this were not meant as nanoseconds.
const LEAST_MEANT_NANOSECONDS: i64 = 1_000_000;

/// The document as KrakenD's parser reads it: for whoever looks at a configuration that KrakenD takes. What KrakenD would
/// refuse stays as it was written.
pub fn as_krakend_reads(document: &Value) -> Cow<'_, Value> {
    converted(&mut Walk::new(Strictness::Lenient), document)
}

/// The same; the walk hears what cannot be converted.
pub fn converted<'v>(walk: &mut Walk, document: &'v Value) -> Cow<'v, Value> {
    let mut conversion = Conversion {
        walk,
        pointer: String::new(),
    };
    conversion.object(document, &SERVICE)
}

struct Conversion<'w> {
    walk: &'w mut Walk,
    pointer: String,
}

impl Conversion<'_> {
    fn below<T>(&mut self, token: &str, read: impl FnOnce(&mut Self) -> T) -> T {
        let length = self.pointer.len();
        push_token(&mut self.pointer, token);
        let read = read(self);
        self.pointer.truncate(length);
        read
    }

    fn wrong<'v>(&mut self, expected: &str, value: &'v Value) -> Cow<'v, Value> {
        self.walk.wrong_type(self.pointer.clone(), expected, value);
        Cow::Borrowed(value)
    }

    fn value<'v>(&mut self, value: &'v Value, kind: Kind) -> Cow<'v, Value> {
        if value.is_null() {
            return Cow::Borrowed(value);
        }
        match kind {
            Kind::Text => self.scalar(value, "a string", text(value)),
            Kind::Number => self.scalar(
                value,
                "a whole number",
                whole_number(value).map(Value::from),
            ),
            Kind::Flag => self.scalar(value, "true or false", flag(value)),
            Kind::Duration => self.duration(value),
            Kind::Texts => self.list(value, Kind::Text),
            Kind::Numbers => self.list(value, Kind::Number),
            Kind::Objects(level) => self.list(value, Kind::Object(level)),
            Kind::Object(level) => self.object(value, level),
            Kind::Renames => self.map(value, Some(Kind::Text)),
            Kind::Extra => self.map(value, None),
        }
    }

    fn scalar<'v>(
        &mut self,
        value: &'v Value,
        expected: &str,
        read: Option<Value>,
    ) -> Cow<'v, Value> {
        match read {
            Some(read) if read == *value => Cow::Borrowed(value),
            Some(read) => Cow::Owned(read),
            None => self.wrong(expected, value),
        }
    }

    fn duration<'v>(&mut self, value: &'v Value) -> Cow<'v, Value> {
        if let Value::String(written) = value {
            if let Err(why) = nanoseconds(written) {
                let name = self.pointer.rsplit('/').next().unwrap_or_default();
                let why = match variable_in(written) {
                    Some(variable) => variable.message(),
                    None => why,
                };
                let message = format!("{name:?}: {why}");
                self.walk
                    .error("bad-duration", self.pointer.clone(), message);
            }
            return Cow::Borrowed(value);
        }
        let Some(nanoseconds) = whole_number(value) else {
            return self.wrong("a duration such as \"3s\"", value);
        };
        if nanoseconds != 0 && nanoseconds < LEAST_MEANT_NANOSECONDS {
            let name = self.pointer.rsplit('/').next().unwrap_or_default();
            let message = format!(
                "{name:?}: KrakenD reads {value} without a unit as nanoseconds; write \"{value}s\" if you mean seconds"
            );
            self.walk
                .warn_at_value("wrong-type", self.pointer.clone(), message);
        }
        Cow::Owned(format!("{nanoseconds}ns").into())
    }

    /// One value is a list of one.
    fn list<'v>(&mut self, value: &'v Value, kind: Kind) -> Cow<'v, Value> {
        match value {
            Value::Array(items) => {
                let read = items.iter().enumerate();
                let read = read.map(|(at, item)| {
                    self.below(&at.to_string(), |it| match (item, kind) {
                        // Nothing is the empty text there.
                        (Value::Null, Kind::Text) => Cow::Owned("".into()),
                        (Value::Null, Kind::Object(_)) => it.wrong("an object", item),
                        _ => it.value(item, kind),
                    })
                });
                let read: Vec<_> = read.collect();
                match read.iter().any(|item| matches!(item, Cow::Owned(_))) {
                    true => Cow::Owned(read.into_iter().map(Cow::into_owned).collect()),
                    false => Cow::Borrowed(value),
                }
            }
            Value::Object(map) if map.is_empty() => Cow::Owned(Value::Array(Vec::new())),
            single => {
                let fits = match kind {
                    Kind::Text | Kind::Number => !single.is_object(),
                    _ => single.is_object(),
                };
                match fits {
                    true => Cow::Owned(vec![self.value(single, kind).into_owned()].into()),
                    false => self.wrong("an array", single),
                }
            }
        }
    }

    /// A list of objects is merged into one map. Some languages write an empty map as an empty list.
    fn map<'v>(&mut self, value: &'v Value, kind: Option<Kind>) -> Cow<'v, Value> {
        if let Some(merged) = merged_objects(value) {
            return Cow::Owned(self.map(&merged, kind).into_owned());
        }
        match (value, kind) {
            (Value::Object(map), None) => {
                let read = map.iter().map(|(name, options)| {
                    let is_router = short_namespace(name) == "router";
                    let options = if is_router {
                        router_options(options)
                    } else {
                        Cow::Borrowed(options)
                    };
                    (name.as_str(), options)
                });
                rebuilt(value, read.collect())
            }
            (Value::Object(map), Some(kind)) => {
                let read = map.iter().map(|(name, value)| {
                    let read = self.below(name, |it| it.value(value, kind));
                    (name.as_str(), read)
                });
                rebuilt(value, read.collect())
            }
            _ => self.wrong("an object", value),
        }
    }

    fn object<'v>(&mut self, value: &'v Value, level: &'static Level) -> Cow<'v, Value> {
        let Value::Object(map) = value else {
            return self.wrong("an object", value);
        };
        let read = map.iter().map(|(written, value)| {
            let Some(key) = meant(map, written, level) else {
                return (written.as_str(), Cow::Borrowed(value));
            };
            let read = self.below(written, |it| it.value(value, key.kind));
            (key.name, read)
        });
        rebuilt(value, read.collect())
    }
}

/// The router's options are matched in any case too, but their values are not converted.
fn router_options(options: &Value) -> Cow<'_, Value> {
    let Value::Object(map) = options else {
        return Cow::Borrowed(options);
    };
    let read = map.iter().map(|(written, value)| {
        let name = meant(map, written, &ROUTER).map_or(written.as_str(), |key| key.name);
        (name, Cow::Borrowed(value))
    });
    rebuilt(options, read.collect())
}

/// The key that a name stands for; an exact one wins over one in another case.
fn meant(map: &Map<String, Value>, written: &str, level: &'static Level) -> Option<&'static Key> {
    let key = level.key_in_any_case(written)?;
    (key.name == written || !map.contains_key(key.name)).then_some(key)
}

/// The object as it was, or with what changed in it.
fn rebuilt<'v>(object: &'v Value, read: Vec<(&str, Cow<'v, Value>)>) -> Cow<'v, Value> {
    let as_written = |(name, value): &(&str, Cow<'_, Value>)| {
        matches!(value, Cow::Borrowed(_)) && object.get(name).is_some()
    };
    if read.iter().all(as_written) {
        return Cow::Borrowed(object);
    }
    let members = read
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value.into_owned()));
    Cow::Owned(Value::Object(members.collect()))
}

fn text(value: &Value) -> Option<Value> {
    match value {
        Value::String(_) => Some(value.clone()),
        Value::Bool(set) => Some(if *set { "1" } else { "0" }.into()),
        Value::Number(number) => Some(number.as_f64()?.to_string().into()),
        _ => None,
    }
}

/// The whole number that KrakenD reads.
pub fn whole_number(value: &Value) -> Option<i64> {
    match value {
        // Go cuts the fraction off.
        Value::Number(number) => number.as_i64().or_else(|| Some(number.as_f64()? as i64)),
        Value::Bool(set) => Some(i64::from(*set)),
        Value::String(text) if text.is_empty() => Some(0),
        Value::String(text) => parsed(text),
        _ => None,
    }
}

/// As Go parses an integer that names its base itself.
fn parsed(text: &str) -> Option<i64> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = digits.to_ascii_lowercase();
    let bases = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8)];
    let based = bases
        .iter()
        .find_map(|(prefix, base)| Some((lower.strip_prefix(prefix)?, *base)))
        .filter(|(rest, _)| !rest.is_empty());
    let (digits, base) = based.unwrap_or((lower.as_str(), 10));
    if digits.starts_with(['+', '-']) {
        return None;
    }
    i64::from_str_radix(&format!("{sign}{digits}"), base).ok()
}

fn flag(value: &Value) -> Option<Value> {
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
        let written = json!({
            "Version": "3", "port": "0x1F90", "disable_rest": "true", "name": 7, "timeout": 3_000_000_000_u64,
            "host": "http://a", "extra_config": [], "@comment": "stays",
            "endpoints": {"Endpoint": "/a", "input_headers": "*", "concurrent_calls": true,
                "backend": [{"url_pattern": "/b", "mapping": {"a": 1.5}, "allow": {}, "deny": [null]}]},
        });
        let read = json!({
            "version": 3, "port": 8080, "disable_rest": true, "name": "7", "timeout": "3000000000ns",
            "host": ["http://a"], "extra_config": {}, "@comment": "stays",
            "endpoints": [{"endpoint": "/a", "input_headers": ["*"], "concurrent_calls": 1,
                "backend": [{"url_pattern": "/b", "mapping": {"a": "1.5"}, "allow": [], "deny": [""]}]}],
        });
        assert_eq!(*as_krakend_reads(&written), read);
        assert!(matches!(as_krakend_reads(&read), Cow::Borrowed(_)));
    }

    #[test]
    fn an_exact_name_wins_over_one_in_another_case() {
        let read = as_krakend_reads(&json!({"port": 1, "Port": 2})).into_owned();
        assert_eq!(read, json!({"port": 1, "Port": 2}));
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
            assert_eq!(parsed(text), Some(number), "{text}");
        }
        for text in ["3.0", " 3", "", "$PORT", "+-3", "0x"] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }

    #[test]
    fn a_list_of_objects_is_one_map() {
        let document = |extra: Value, mapping: Value| serde_json::json!({"extra_config": extra, "endpoints": [{"backend": [{"mapping": mapping}]}]});
        let map = serde_json::json!({"a": "b"});
        let list = Value::from(vec![map.clone()]);
        assert_eq!(
            *as_krakend_reads(&document(list.clone(), list)),
            document(map.clone(), map)
        );
    }
}
