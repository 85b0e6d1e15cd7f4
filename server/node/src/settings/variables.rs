//! Parses the `variables` setting, whose values this node substitutes into versions.

use std::collections::BTreeMap;
use std::fmt;

use krakend_settings::{SettingsDiagnostics, SettingsError};
use serde::de::{self, Deserializer, MapAccess, Visitor};

/// Deserializes a map or a single `NAME=value` string, for `deserialize_with`. A value may contain commas.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    deserializer.deserialize_any(VariablesVisitor)
}

struct VariablesVisitor;

impl<'de> Visitor<'de> for VariablesVisitor {
    type Value = Option<Vec<String>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("variables, such as {ORDERS_HOST: \"http://orders:8000\"}")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Some(vec![text.to_owned()]))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut texts = Vec::new();
        while let Some((name, value)) = entries.next_entry::<String, Option<String>>()? {
            texts.push(format!("{name}={}", value.unwrap_or_default()));
        }
        Ok(Some(texts))
    }
}

pub(super) fn parse(
    texts: &[String],
    diagnostics: &mut SettingsDiagnostics,
) -> BTreeMap<String, String> {
    let pairs = texts.iter().filter_map(|text| {
        let pair = text
            .split_once('=')
            .filter(|(name, _)| !name.trim().is_empty());
        if pair.is_none() {
            let (key, value, reason) = (
                "variables",
                text.clone(),
                "write a variable as NAME=value".into(),
            );
            diagnostics
                .errors
                .push(SettingsError::Value { key, value, reason });
        }
        pair.map(|(name, value)| (name.trim().to_owned(), value.to_owned()))
    });
    pairs.collect()
}
