//! JSON on its way through the gateway. A backend's answer is read once, and what comes out is the text that Go's encoder writes
//! for it: keys sorted, of equal keys the last, no blanks, `<`, `>` and `&` escaped, numbers digit by digit as they came. Whoever
//! changes a value opens it level by level; the rest is never looked at again.

mod normalize;
mod shape;
mod text;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use compact_str::CompactString;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

pub use normalize::JsonError;
pub use shape::JsonShape;

/// The members of an object, in the order in which they are written.
pub type JsonObject = BTreeMap<CompactString, LazyJson>;

/// A value.
#[derive(Clone, Debug)]
pub enum LazyJson {
    /// Any value as Go writes it.
    Raw(Bytes),
    /// One that was opened.
    JsonObject(JsonObject),
    /// One that was opened.
    Array(Vec<LazyJson>),
    /// A number of a script or of the configuration, as JSON has it. KrakenD knows these as numbers, and those of backends as digits.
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

impl LazyJson {
    /// The first value of a text; what follows is ignored, as Go's decoder does.
    ///
    /// # Errors
    /// The text does not begin with a value.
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

    /// A string of anybody's bytes: what is no UTF-8 is replaced, and written as Go does it.
    pub fn string_from_bytes(content: &[u8]) -> Self {
        let mut out = Vec::with_capacity(content.len() + 2);
        text::push_quoted(&mut out, content);
        LazyJson::Raw(out.into())
    }

    /// Whatever serde can write.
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
        matches!(self, LazyJson::JsonObject(_)) || self.begins_with(b'{')
    }

    pub fn is_array(&self) -> bool {
        matches!(self, LazyJson::Array(_)) || self.begins_with(b'[')
    }

    /// Whether it is an object with members.
    pub fn has_members(&self) -> bool {
        match self {
            LazyJson::Raw(text) => text.first() == Some(&b'{') && text.len() > 2,
            LazyJson::JsonObject(members) => !members.is_empty(),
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

    /// The digits of a number, as they came.
    pub fn as_number(&self) -> Option<&str> {
        let (LazyJson::Raw(text) | LazyJson::Float(text)) = self else {
            return None;
        };
        let first = *text.first()?;
        let digits = first == b'-' || first.is_ascii_digit();
        std::str::from_utf8(text).ok().filter(|_| digits)
    }

    /// A number of the gateway's own as Go prints one: with an exponent from a million on.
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

    /// Opens an object; `None` for anything else.
    pub fn into_object(self) -> Option<JsonObject> {
        match self {
            LazyJson::JsonObject(members) => Some(members),
            LazyJson::Raw(text) if text.first() == Some(&b'{') => Some(text::members(&text)),
            _ => None,
        }
    }

    /// Opens an array; `None` for anything else.
    pub fn into_array(self) -> Option<Vec<LazyJson>> {
        match self {
            LazyJson::Array(items) => Some(items),
            LazyJson::Raw(text) if text.first() == Some(&b'[') => Some(text::items(&text)),
            _ => None,
        }
    }

    /// Opens an object in its place; `None` for anything else.
    pub fn object_mut(&mut self) -> Option<&mut JsonObject> {
        if self.begins_with(b'{') {
            let members = std::mem::replace(self, NULL).into_object();
            *self = LazyJson::JsonObject(members.unwrap_or_default());
        }
        match self {
            LazyJson::JsonObject(members) => Some(members),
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

    /// As a tree of serde_json, whose numbers are not exact.
    #[cfg(test)]
    pub fn to_value(&self) -> serde_json::Value {
        serde_json::from_slice(&self.to_bytes()).unwrap_or_default()
    }

    /// The text to send.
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
            LazyJson::JsonObject(members) => {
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
        LazyJson::JsonObject(members)
    }
}
