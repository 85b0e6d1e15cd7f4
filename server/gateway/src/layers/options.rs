//! Reads the options of a namespace whose reader in KrakenD skips what has another type than it expects.

use serde_json::{Map, Value};

use super::Notes;

/// The options, with what is wrong with them.
pub struct Options<'o> {
    map: Option<&'o Map<String, Value>>,
    notes: &'o mut Notes,
    known: Vec<&'static str>,
}

impl<'o> Options<'o> {
    pub fn new(options: &'o Value, notes: &'o mut Notes) -> Self {
        let map = options.as_object();
        if map.is_none() {
            notes.error(
                "",
                "the options must be an object; KrakenD ignores anything else",
            );
        }
        Options {
            map,
            notes,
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
        let value = self.map?.get(key).filter(|value| !value.is_null())?;
        let read = read(value);
        if read.is_none() {
            let message = format!("{key:?} must be {expected}; KrakenD ignores anything else");
            self.notes.error(format!("/{key}"), message);
        }
        read
    }

    pub fn flag(&mut self, key: &'static str) -> bool {
        let flag = self.read(key, "true or false", Value::as_bool);
        flag.unwrap_or_default()
    }

    /// Empty where it is not set.
    pub fn text(&mut self, key: &'static str) -> &'o str {
        let text = self.read(key, "a string", Value::as_str);
        text.unwrap_or_default()
    }

    /// Without its decimals.
    pub fn number(&mut self, key: &'static str) -> i64 {
        let whole = |value: &Value| {
            value
                .as_i64()
                .or_else(|| value.as_f64().map(|it| it as i64))
        };
        let number = self.read(key, "a number", whole);
        number.unwrap_or_default()
    }

    pub fn texts(&mut self, key: &'static str) -> Vec<String> {
        let texts = |value: &'o Value| -> Option<Vec<String>> {
            let items = value.as_array()?.iter();
            items.map(|item| item.as_str().map(str::to_owned)).collect()
        };
        let texts = self.read(key, "an array of strings", texts);
        texts.unwrap_or_default()
    }

    pub fn renames(&mut self, key: &'static str) -> Vec<(String, String)> {
        let pairs = |value: &'o Value| -> Option<Vec<(String, String)>> {
            let members = value.as_object()?.iter();
            let pair =
                |(name, value): (&String, &Value)| Some((name.clone(), value.as_str()?.to_owned()));
            members.map(pair).collect()
        };
        let pairs = self.read(key, "an object of strings", pairs);
        pairs.unwrap_or_default()
    }

    /// One that is read elsewhere.
    pub fn leave(&mut self, key: &'static str) {
        self.known.push(key);
    }

    pub fn error(&mut self, key: &str, message: impl Into<String>) {
        self.notes.error(format!("/{key}"), message);
    }

    pub fn warn(&mut self, key: &str, message: impl Into<String>) {
        self.notes.warn(format!("/{key}"), message);
    }

    /// Tells of everything that nobody asked for.
    pub fn end(self) {
        for name in self.map.into_iter().flat_map(Map::keys) {
            let is_comment = name.starts_with(['@', '$', '_', '#']);
            if !is_comment && !self.known.contains(&name.as_str()) {
                let message =
                    format!("{name:?} is not an option here, and KrakenD ignores it; remove it");
                self.notes.warn(format!("/{name}"), message);
            }
        }
    }
}
