//! Lazily parsed JSON for bodies that pass through the gateway. A backend's response is scanned once and normalised to the text
//! that Go's encoder would write: keys sorted, the last of duplicate keys kept, no whitespace, `<`, `>` and `&` escaped, and
//! numbers copied verbatim. Code that changes a value expands it one level at a time; the rest is never parsed again.

mod compact;
mod normalize;
mod reordering;
mod shape;
mod text;
mod unique_keys;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use compact_str::CompactString;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

pub use compact::{ENTRY_BYTES, OBJECT_BYTES};
pub use normalize::JsonError;
pub use shape::JsonShape;
pub use unique_keys::parse_claims;

/// The members of an object, sorted by name, which is also their output order.
pub type JsonObject = BTreeMap<CompactString, LazyJson>;

/// A JSON value that stays in serialised form until it has to be expanded.
#[derive(Clone, Debug)]
pub enum LazyJson {
    /// Any value, serialised as Go's encoder would write it.
    Raw(Bytes),
    /// An object that has been expanded into its members.
    Object(JsonObject),
    /// An array that has been expanded into its items.
    Array(Vec<LazyJson>),
    /// A number from a script or the configuration, as JSON text. KrakenD holds these as floats, whereas it keeps numbers from
    /// backends as strings of digits.
    Float(Bytes),
}

const NULL: LazyJson = LazyJson::Raw(Bytes::from_static(b"null"));

/// Decodes a client's body as Go does: invalid UTF-8 and lone surrogates, as in a cut emoji, become U+FFFD.
///
/// # Errors
/// The body is not exactly one value of this type.
pub fn decode_lossy<T: DeserializeOwned>(body: &[u8]) -> serde_json::Result<T> {
    serde_json::from_slice(body).or_else(|error| {
        serde_json::from_slice::<IgnoredAny>(body)?;
        let repaired = LazyJson::parse(&Bytes::copy_from_slice(body)).map_err(|_| error)?;
        serde_json::from_slice(&repaired.to_bytes())
    })
}

/// Replaces invalid UTF-8 and lone surrogates in strings with U+FFFD. Unlike [`decode_lossy`], it keeps duplicate keys. Returns
/// `None` if a string is malformed.
pub fn repair_strings(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut repaired = Vec::new();
    while let Some(quote) = rest.iter().position(|it| *it == b'"') {
        repaired.extend_from_slice(&rest[..quote]);
        let length = text::push_normalized_string(&mut repaired, &rest[quote + 1..]).ok()?;
        rest = &rest[quote + length + 2..];
    }
    repaired.extend_from_slice(rest);
    Some(repaired)
}

impl LazyJson {
    /// Parses the first value in `text` and ignores the rest, as Go's decoder does.
    ///
    /// # Errors
    /// The text does not begin with a valid value.
    pub fn parse(text: &Bytes) -> Result<Self, JsonError> {
        normalize::normalize(text).map(LazyJson::Raw)
    }

    pub const fn null() -> Self {
        NULL
    }

    pub fn empty_object() -> Self {
        LazyJson::Raw(Bytes::from_static(b"{}"))
    }

    pub fn string(content: &str) -> Self {
        Self::string_from_bytes(content.as_bytes())
    }

    /// Builds a string from arbitrary bytes. Invalid UTF-8 is replaced and escaped as Go does it.
    pub fn string_from_bytes(content: &[u8]) -> Self {
        let mut out = Vec::with_capacity(content.len() + 2);
        text::push_quoted(&mut out, content);
        LazyJson::Raw(out.into())
    }

    /// Converts any serialisable value. Yields `null` if serialisation fails.
    pub fn from_serializable(value: &impl Serialize) -> Self {
        let text = serde_json::to_vec(value).unwrap_or_default();
        Self::parse(&text.into()).unwrap_or(NULL)
    }

    fn begins_with(&self, byte: u8) -> bool {
        matches!(self, LazyJson::Raw(text) if text.first() == Some(&byte))
    }

    pub fn is_null(&self) -> bool {
        self.begins_with(b'n')
    }

    pub fn is_object(&self) -> bool {
        matches!(self, LazyJson::Object(_)) || self.begins_with(b'{')
    }

    pub fn is_array(&self) -> bool {
        matches!(self, LazyJson::Array(_)) || self.begins_with(b'[')
    }

    /// Whether the value is a non-empty object.
    pub fn has_members(&self) -> bool {
        match self {
            LazyJson::Raw(text) => text.first() == Some(&b'{') && text.len() > 2,
            LazyJson::Object(members) => !members.is_empty(),
            LazyJson::Array(_) | LazyJson::Float(_) => false,
        }
    }

    /// The content of a string.
    pub fn as_str(&self) -> Option<Cow<'_, str>> {
        match self {
            LazyJson::Raw(text) if text.first() == Some(&b'"') => Some(text::unquote(text)),
            _ => None,
        }
    }

    /// The text of a number, exactly as it was received.
    pub fn as_number(&self) -> Option<&str> {
        let (LazyJson::Raw(text) | LazyJson::Float(text)) = self else {
            return None;
        };
        let first = *text.first()?;
        let digits = first == b'-' || first.is_ascii_digit();
        std::str::from_utf8(text).ok().filter(|_| digits)
    }

    /// Formats a [`LazyJson::Float`] as Go prints a float, with an exponent from one million upwards.
    pub fn format_float(&self) -> Option<String> {
        let LazyJson::Float(text) = self else {
            return None;
        };
        let text = std::str::from_utf8(text).ok()?;
        let scientific = format!("{:e}", text.parse::<f64>().ok()?);
        let (digits, exponent) = scientific.split_once('e')?;
        let exponent: i32 = exponent.parse().ok()?;
        let sign = if exponent < 0 { '-' } else { '+' };
        Some(match exponent {
            -4..6 => text.to_owned(),
            _ => format!("{digits}e{sign}{:02}", exponent.abs()),
        })
    }

    pub fn as_bool(&self) -> Option<bool> {
        match self {
            LazyJson::Raw(text) if text.as_ref() == b"true" => Some(true),
            LazyJson::Raw(text) if text.as_ref() == b"false" => Some(false),
            _ => None,
        }
    }

    /// Expands an object into its members; `None` for any other value.
    pub fn into_object(self) -> Option<JsonObject> {
        match self {
            LazyJson::Object(members) => Some(members),
            LazyJson::Raw(text) if text.first() == Some(&b'{') => Some(text::members(&text)),
            _ => None,
        }
    }

    /// Expands an array into its items; `None` for any other value.
    pub fn into_array(self) -> Option<Vec<LazyJson>> {
        match self {
            LazyJson::Array(items) => Some(items),
            LazyJson::Raw(text) if text.first() == Some(&b'[') => Some(text::items(&text)),
            _ => None,
        }
    }

    /// The number of members or items, counted without expanding the value.
    pub fn entry_count(&self) -> usize {
        match self {
            LazyJson::Object(members) => members.len(),
            LazyJson::Array(items) => items.len(),
            LazyJson::Raw(text) if self.is_object() => text::count_tokens(text) / 2,
            LazyJson::Raw(text) if self.is_array() => text::count_tokens(text),
            _ => 0,
        }
    }

    /// Expands an object in place and returns its members; `None` for any other value.
    pub fn object_mut(&mut self) -> Option<&mut JsonObject> {
        if self.begins_with(b'{') {
            let members = std::mem::replace(self, NULL).into_object();
            *self = LazyJson::Object(members.unwrap_or_default());
        }
        match self {
            LazyJson::Object(members) => Some(members),
            _ => None,
        }
    }

    /// The member at the end of a path of names.
    pub fn get_path<'n>(&self, path: impl IntoIterator<Item = &'n str>) -> Option<LazyJson> {
        let mut value = self.clone();
        for name in path {
            value = value.into_object()?.remove(name)?;
        }
        Some(value)
    }

    /// Converts to a `serde_json` value, which may lose numeric precision.
    #[cfg(test)]
    pub fn to_value(&self) -> serde_json::Value {
        serde_json::from_slice(&self.to_bytes()).unwrap_or_default()
    }

    /// Serialises the value as JSON text.
    pub fn to_bytes(&self) -> Bytes {
        match self {
            LazyJson::Raw(text) | LazyJson::Float(text) => text.clone(),
            _ => {
                let mut out = Vec::with_capacity(512);
                self.write(&mut out);
                out.into()
            }
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            LazyJson::Raw(text) | LazyJson::Float(text) => out.extend_from_slice(text),
            LazyJson::Object(members) => {
                out.push(b'{');
                for (index, (name, value)) in members.iter().enumerate() {
                    if index > 0 {
                        out.push(b',');
                    }
                    text::push_quoted(out, name.as_bytes());
                    out.push(b':');
                    value.write(out);
                }
                out.push(b'}');
            }
            LazyJson::Array(items) => {
                out.push(b'[');
                for (index, item) in items.iter().enumerate() {
                    if index > 0 {
                        out.push(b',');
                    }
                    item.write(out);
                }
                out.push(b']');
            }
        }
    }
}

impl PartialEq for LazyJson {
    fn eq(&self, other: &Self) -> bool {
        self.to_bytes() == other.to_bytes()
    }
}

impl From<JsonObject> for LazyJson {
    fn from(members: JsonObject) -> Self {
        LazyJson::Object(members)
    }
}
