//! The two syntax versions of KrakenD's configuration.

use serde_json::Value;

/// A document's `version`. KrakenD 2 reads only version 3, and KrakenD 3 only version 4.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyntaxVersion {
    #[default]
    V3,
    V4,
}

impl SyntaxVersion {
    /// The syntax with this `version`.
    pub fn from_number(number: i64) -> Option<Self> {
        match number {
            3 => Some(Self::V3),
            4 => Some(Self::V4),
            _ => None,
        }
    }

    /// The value of `version`.
    pub fn number(self) -> u8 {
        match self {
            Self::V3 => 3,
            Self::V4 => 4,
        }
    }

    /// The syntax that a document declares. Like KrakenD, this accepts `"4"` and `4.0`, and matches the key case-insensitively.
    pub fn from_document(document: &Value) -> Option<Self> {
        let number = match crate::view::member(document, "version")? {
            Value::String(text) => text.parse().ok()?,
            other => other.as_f64()? as i64,
        };
        Self::from_number(number)
    }

    /// The syntax that a KrakenD release such as `3.0.8` or `2.13.8-ee` reads. Unnumbered builds count as KrakenD 2.
    pub fn from_release(release: &str) -> Self {
        let major = release.trim_start_matches('v').split(['.', '-']).next();
        match major.and_then(|major| major.parse::<u32>().ok()) {
            Some(3..) => Self::V4,
            _ => Self::V3,
        }
    }
}
