//! Parses the node's labels, by which rollouts and operators select nodes.

use std::collections::BTreeMap;
use std::fmt;

use krakend_domain::is_label_key;
use krakend_settings::{SettingsDiagnostics, SettingsError};
use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};

const MAX_LABELS: usize = 32;
/// The maximum length of a label's key, and of its value.
const MAX_CHARACTERS: usize = 63;

/// Deserializes a map, a list or a string into `key=value` strings, for `deserialize_with`.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(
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
        // Read values as strings, so that a number such as 1.10 does not become 1.1.
        while let Some((key, value)) = entries.next_entry::<String, Option<String>>()? {
            let value = value.unwrap_or_default();
            // Validate before joining, because a comma in the joined string would begin another label.
            let (key, value) = validate(&key, &value)
                .map_err(|reason| de::Error::custom(format!("the label `{key}`: {reason}")))?;
            texts.push(format!("{key}={value}"));
        }
        Ok(Some(texts))
    }
}

/// Parses strings of the form `key=value,key=value`. Invalid labels are reported to `diagnostics`.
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

/// Validates a label, and returns its key and value with surrounding whitespace trimmed.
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
