//! Parses JSON as `serde_json` does, where the last of several members with one name wins, and retains the overwritten values.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::map::Entry;
use serde_json::{Map, Value};

/// Bounds the work on one member, because each overwritten value is compared with the winning one.
const MAX_OVERWRITTEN_VALUES: usize = 32;

/// The duplicates at and below one value. The tree is sparse: a document without duplicates allocates nothing for it.
#[derive(Debug, Default)]
pub struct DuplicateKeyTree {
    /// The earlier values of this member.
    pub overwritten: Vec<Value>,
    /// The duplicates inside the winning value, keyed by member name or array index.
    pub children: BTreeMap<String, DuplicateKeyTree>,
}

/// Parses a whole document in one pass.
pub fn parse(text: &str) -> serde_json::Result<(Value, DuplicateKeyTree)> {
    let mut duplicates = DuplicateKeyTree::default();
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let value = JsonValueSeed(&mut duplicates).deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok((value, duplicates))
}

/// Builds one value, and records the duplicates inside it.
struct JsonValueSeed<'d>(&'d mut DuplicateKeyTree);

impl<'de> DeserializeSeed<'de> for JsonValueSeed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for JsonValueSeed<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        let mut inner = DuplicateKeyTree::default();
        while let Some(item) = access.next_element_seed(JsonValueSeed(&mut inner))? {
            if !inner.children.is_empty() {
                self.0
                    .children
                    .insert(items.len().to_string(), std::mem::take(&mut inner));
            }
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some(name) = access.next_key::<String>()? {
            let mut inner = DuplicateKeyTree::default();
            let value = access.next_value_seed(JsonValueSeed(&mut inner))?;
            match members.entry(name) {
                Entry::Vacant(entry) => {
                    if !inner.children.is_empty() {
                        self.0.children.insert(entry.key().clone(), inner);
                    }
                    entry.insert(value);
                }
                Entry::Occupied(mut entry) => {
                    let member = self.0.children.entry(entry.key().clone()).or_default();
                    member.children = inner.children;
                    let earlier = entry.insert(value);
                    if member.overwritten.len() < MAX_OVERWRITTEN_VALUES {
                        member.overwritten.push(earlier);
                    }
                }
            }
        }
        Ok(Value::Object(members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_errors_are_those_of_serde_json() {
        let too_deep = "[".repeat(200);
        for text in [
            r#"{"b": [1, -2, 0.1, 1e300, 18446744073709551616], "a": "\u00e9", "b": {"c": null, "d": true}}"#,
            "[1, -2, 0.1, -0, 1e300, 18446744073709551615, 18446744073709551616]",
            "{} x",
            "{1: 2}",
            &too_deep,
        ] {
            let render = |result: serde_json::Result<Value>| format!("{result:?}");
            let parsed = parse(text).map(|(value, _)| value);
            assert_eq!(render(parsed), render(serde_json::from_str(text)));
        }
    }
}
