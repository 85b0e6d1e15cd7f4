//! Labels: what rollouts and people tell nodes apart by.

use std::collections::BTreeMap;
use std::fmt;

use krakend_domain::is_label_key;
use krakend_settings::{SettingsDiagnostics, SettingsError};
use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};

const MAX_LABELS: usize = 32;
/// Of a key, and of a value.
const MAX_CHARACTERS: usize = 63;

/// A map, a list or a text, as texts of `key=value`: for `deserialize_with`.
pub(super) fn written<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    deserializer.deserialize_any(LabelsVisitor)
}

struct LabelsVisitor;

impl<'de> Visitor<'de> for LabelsVisitor {
    type Value = Option<Vec<String>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("labels, such as {zone: ams, rack: r12}")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Some(vec![text.to_owned()]))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Self::Value, A::Error> {
        krakend_settings::texts(de::value::SeqAccessDeserializer::new(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut texts = Vec::new();
        // Read as text, a number stays as it was written: 1.10 is not 1.1.
        while let Some((key, value)) = entries.next_entry::<String, Option<String>>()? {
            let value = value.unwrap_or_default();
            // Here, because in a text a comma would begin another label.
            let (key, value) = validate(&key, &value)
                .map_err(|reason| de::Error::custom(format!("the label `{key}`: {reason}")))?;
            texts.push(format!("{key}={value}"));
        }
        Ok(Some(texts))
    }
}

/// The labels in texts of `key=value,key=value`. Those that cannot hold are found.
pub(super) fn parse(
    texts: &[String],
    diagnostics: &mut SettingsDiagnostics,
) -> BTreeMap<String, String> {
    let mut report_invalid = |value: &str, reason: String| {
        let (key, value) = ("labels", value.to_owned());
        let error = SettingsError::Value { key, value, reason };
        diagnostics.errors.push(error);
    };
    let mut labels = BTreeMap::new();
    let items = texts.iter().flat_map(|text| text.split([',', '\n']));
    for item in items.map(str::trim).filter(|item| !item.is_empty()) {
        let Some((key, value)) = item.split_once('=') else {
            report_invalid(item, "write a label as key=value, such as zone=ams".into());
            continue;
        };
        match validate(key, value) {
            Ok((key, value)) => {
                let previous = labels.insert(key.to_owned(), value.to_owned());
                if let Some(previous) = previous.filter(|previous| previous != value) {
                    report_invalid(item, format!("`{key}` is {previous:?} already; keep one"));
                }
            }
            Err(reason) => report_invalid(item, reason),
        }
        if labels.len() > MAX_LABELS {
            let reason = format!("a node has at most {MAX_LABELS} labels; remove some");
            report_invalid(item, reason);
            break;
        }
    }
    labels
}

/// Without the blanks around them.
fn validate<'a>(key: &'a str, value: &'a str) -> Result<(&'a str, &'a str), String> {
    let (key, value) = (key.trim(), value.trim());
    if !is_label_key(key) {
        return Err(format!(
            "a key has 1 to {MAX_CHARACTERS} letters, digits, `_`, `-`, `.` or `/`"
        ));
    }
    let fits = (1..=MAX_CHARACTERS).contains(&value.chars().count());
    if !fits || value.contains(|it: char| it.is_control() || ",=".contains(it)) {
        return Err(format!(
            "a value has 1 to {MAX_CHARACTERS} printable characters, and no comma or `=`"
        ));
    }
    Ok((key, value))
}
