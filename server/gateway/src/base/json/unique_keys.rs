//! A JSON parser that rejects duplicate keys, because two parsers could read different claims from such a token.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use crate::base::json::repair_strings;

/// Parses a JSON object. Integers of up to 64 bits stay exact, because rounding them to Go's float64 could turn one user's ID
/// into another's. Invalid UTF-8 and lone surrogates become U+FFFD, as in KrakenD.
pub fn parse_claims(text: &[u8]) -> Result<Map<String, Value>, serde_json::Error> {
    let parsed = serde_json::from_slice(text)
        .or_else(|error| serde_json::from_slice(&repair_strings(text).ok_or(error)?));
    match parsed? {
        UniqueKeyJson(Value::Object(members)) => Ok(members),
        UniqueKeyJson(_) => Err(serde_json::Error::custom("it is not an object")),
    }
}

struct UniqueKeyJson(Value);

impl<'de> Deserialize<'de> for UniqueKeyJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(UniqueKeyVisitor)
    }
}

struct UniqueKeyVisitor;

impl<'de> Visitor<'de> for UniqueKeyVisitor {
    type Value = UniqueKeyJson;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<UniqueKeyJson, E> {
        Ok(UniqueKeyJson(Value::Null))
    }

    fn visit_bool<E>(self, value: bool) -> Result<UniqueKeyJson, E> {
        Ok(UniqueKeyJson(value.into()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<UniqueKeyJson, E> {
        Ok(UniqueKeyJson(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<UniqueKeyJson, E> {
        Ok(UniqueKeyJson(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<UniqueKeyJson, E> {
        let is_integer = value.fract() == 0.0 && value.abs() < i64::MAX as f64;
        Ok(UniqueKeyJson(if is_integer {
            (value as i64).into()
        } else {
            value.into()
        }))
    }

    fn visit_str<E>(self, value: &str) -> Result<UniqueKeyJson, E> {
        Ok(UniqueKeyJson(value.into()))
    }

    fn visit_string<E>(self, value: String) -> Result<UniqueKeyJson, E> {
        Ok(UniqueKeyJson(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<UniqueKeyJson, A::Error> {
        let mut parsed = Vec::new();
        while let Some(UniqueKeyJson(item)) = items.next_element()? {
            parsed.push(item);
        }
        Ok(UniqueKeyJson(parsed.into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<UniqueKeyJson, A::Error> {
        let mut parsed = Map::new();
        while let Some((name, UniqueKeyJson(value))) = members.next_entry::<String, _>()? {
            if parsed.contains_key(&name) {
                return Err(A::Error::custom(format_args!("{name:?} appears twice")));
            }
            parsed.insert(name, value);
        }
        Ok(UniqueKeyJson(parsed.into()))
    }
}
