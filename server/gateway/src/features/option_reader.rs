//! Reads the options of namespaces in which KrakenD silently ignores values of an unexpected type.

use std::time::Duration;

use serde_json::Value;

use super::{Diagnostics, OptionNames};
use crate::config::parse_duration;

const MAX_DURATION: Duration = Duration::from_secs(30 * 24 * 3_600);

/// Reads typed options and reports invalid or unknown ones.
pub struct OptionReader<'o, 'd> {
    options: &'o Value,
    diagnostics: &'d mut Diagnostics,
    known: Vec<&'static str>,
}

impl<'o, 'd> OptionReader<'o, 'd> {
    pub fn new(options: &'o Value, diagnostics: &'d mut Diagnostics) -> Self {
        if !options.is_object() {
            diagnostics.ignored(
                "",
                "the options must be an object; KrakenD ignores anything else",
            );
        }
        OptionReader {
            options,
            diagnostics,
            known: Vec::new(),
        }
    }

    /// Like [`OptionReader::new`], for a protection that KrakenD CE does not have. Its options must
    /// be an object.
    pub fn strict(options: &'o Value, diagnostics: &'d mut Diagnostics) -> Self {
        if !options.is_object() {
            diagnostics.error("", "the options must be an object");
        }
        OptionReader {
            options,
            diagnostics,
            known: Vec::new(),
        }
    }

    fn read<T>(
        &mut self,
        key: &'static str,
        expected: &str,
        read: fn(&'o Value) -> Option<T>,
    ) -> Option<T> {
        self.known.push(key);
        let value = self.options.get(key).filter(|value| !value.is_null())?;
        let read = read(value);
        if read.is_none() {
            let message = format!("{key:?} must be {expected}; KrakenD ignores anything else");
            self.diagnostics.ignored(format!("/{key}"), message);
        }
        read
    }

    pub fn flag(&mut self, key: &'static str) -> bool {
        let flag = self.read(key, "true or false", Value::as_bool);
        flag.unwrap_or_default()
    }

    /// Reads a string option, which is empty if it is not set.
    pub fn string(&mut self, key: &'static str) -> &'o str {
        let string = self.read(key, "a string", Value::as_str);
        string.unwrap_or_default()
    }

    /// Reads a number and truncates it to an integer. Returns 0 if it is not set.
    pub fn integer(&mut self, key: &'static str) -> i64 {
        let truncate = |value: &Value| {
            value
                .as_i64()
                .or_else(|| value.as_f64().map(|it| it as i64))
        };
        let integer = self.read(key, "a number", truncate);
        integer.unwrap_or_default()
    }

    /// The strings of a list; other items are skipped.
    pub fn strings(&mut self, key: &'static str) -> Vec<String> {
        let all_strings =
            |value: &Value| value.as_array()?.iter().all(Value::is_string).then_some(());
        self.read(key, "an array of strings", all_strings);
        let items = self.options[key].as_array().into_iter().flatten();
        items.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// The members of an object that are strings; others are skipped.
    pub fn string_pairs(&mut self, key: &'static str) -> Vec<(String, String)> {
        let all_strings = |value: &Value| {
            value
                .as_object()?
                .values()
                .all(Value::is_string)
                .then_some(())
        };
        self.read(key, "an object of strings", all_strings);
        let members = self.options[key].as_object().into_iter().flatten();
        members
            .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
            .collect()
    }

    /// Reads a positive duration, for features that KrakenD CE does not have. Any other value is an error.
    pub fn duration(&mut self, key: &'static str) -> Option<Duration> {
        let expected = r#"a duration above zero and up to 30 days, such as "10s""#;
        self.read_strictly(key, expected, |value| {
            let duration = parse_duration(value.as_str()?).ok()?;
            (!duration.is_zero() && duration <= MAX_DURATION).then_some(duration)
        })
    }

    /// Reads a whole number up to `max`, which may be written as a string. Any other value is an error.
    pub fn count(&mut self, key: &'static str, max: u64) -> Option<u64> {
        self.read_strictly(key, &format!("a whole number from 0 to {max}"), |value| {
            let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
            number.filter(|it| *it <= max)
        })
    }

    /// Reports an error if the option is set and `read` rejects its value.
    pub fn read_strictly<T>(
        &mut self,
        key: &'static str,
        expected: &str,
        read: impl FnOnce(&'o Value) -> Option<T>,
    ) -> Option<T> {
        self.known.push(key);
        let read = read(self.options.get(key).filter(|value| !value.is_null())?);
        if read.is_none() {
            self.error(key, format!("{key:?} must be {expected}"));
        }
        read
    }

    /// Like [`OptionReader::read_strictly`], and also reports an error if the option is not set.
    pub fn require<T>(
        &mut self,
        key: &'static str,
        expected: &str,
        read: impl FnOnce(&'o Value) -> Option<T>,
    ) -> Option<T> {
        if self.options[key].is_null() {
            self.diagnostics
                .error("", format!("{key:?} is missing; it must be {expected}"));
        }
        self.read_strictly(key, expected, read)
    }

    /// Reads a list of strings. Any other value, or an item that `parse` rejects, is an error.
    pub fn list<T>(
        &mut self,
        key: &'static str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<Vec<T>> {
        let items = self.read_strictly(key, expected, Value::as_array)?;
        let mut parsed = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let Some(value) = item.as_str().and_then(&parse) else {
                let message = format!("{item} is invalid; {key:?} must be {expected}");
                self.error(&format!("{key}/{index}"), message);
                return None;
            };
            parsed.push(value);
        }
        Some(parsed)
    }

    /// Marks an option that is read elsewhere, so that it is not reported as unknown.
    pub fn mark_known(&mut self, key: &'static str) {
        self.known.push(key);
    }

    pub fn error(&mut self, key: &str, message: impl Into<String>) {
        self.diagnostics.error(format!("/{key}"), message);
    }

    pub fn ignored(&mut self, key: &str, message: impl Into<String>) {
        self.diagnostics.ignored(format!("/{key}"), message);
    }

    pub fn suspicious(&mut self, key: &str, message: impl Into<String>) {
        self.diagnostics.suspicious(format!("/{key}"), message);
    }

    pub fn warn(&mut self, key: &str, message: impl Into<String>) {
        self.diagnostics.warn(format!("/{key}"), message);
    }

    /// Reports the options that were not read.
    pub fn finish(self) {
        self.finish_with_restricting(&[]);
    }

    /// Like [`OptionReader::finish`], but reports a misspelling of one of the `restricting` options as a disabled protection.
    pub fn finish_with_restricting(self, restricting: &[&str]) {
        let names = OptionNames {
            known: &self.known,
            restricting,
        };
        self.diagnostics.unknown_options(self.options, &names);
    }
}

/// The options with their names in lower case, for namespaces that KrakenD reads with Go's JSON decoder. `null` counts as absent.
pub fn lowercased(options: &Value) -> Value {
    let Some(members) = options.as_object() else {
        return options.clone();
    };
    let mut members = Vec::from_iter(members.iter().filter(|(_, value)| !value.is_null()));
    // KrakenD passes the options to that decoder sorted by name, so of two spellings the later one in that order wins.
    members.sort_by_key(|(name, _)| *name);
    Value::Object(
        members
            .into_iter()
            .map(|(name, value)| (name.to_lowercase(), value.clone()))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_option_in_lower_case_wins_over_another_spelling_in_any_order() {
        for options in [
            json!({"roles": ["a"], "Roles": []}),
            json!({"Roles": [], "roles": ["a"]}),
        ] {
            assert_eq!(lowercased(&options), json!({"roles": ["a"]}));
        }
    }
}
