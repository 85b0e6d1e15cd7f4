//! How values are stored: a format version, followed by postcard data.
//!
//! Stored structs are positional, so a change needs a new [`Format`], unless the record is
//! [`super::Extensible`]. Any earlier format is migrated when it is read, and is still written until
//! the group's feature level has been raised.

use std::sync::Arc;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

const FIRST_VERSION: u8 = 1;

#[derive(Debug)]
pub(crate) enum ValueError {
    Malformed(String),
    Newer { found: u8, newest: u8 },
}

pub(crate) trait Codec<V> {
    /// Returns `None` for a value that needs no record.
    fn encode(value: &V, level: u32) -> Option<Vec<u8>>;

    fn decode(bytes: &[u8]) -> Result<V, ValueError>;
}

/// For a type that has had one format.
#[derive(Clone, Debug)]
pub(crate) struct Packed;

impl<V: Serialize + DeserializeOwned> Codec<V> for Packed {
    fn encode(value: &V, _: u32) -> Option<Vec<u8>> {
        Some(encode(value))
    }

    fn decode(bytes: &[u8]) -> Result<V, ValueError> {
        decode(bytes)
    }
}

/// Like [`Packed`], without a record for the default value.
#[derive(Clone, Debug)]
pub(crate) struct UnlessDefault;

impl<V: Default + PartialEq + Serialize + DeserializeOwned> Codec<V> for UnlessDefault {
    fn encode(value: &V, _: u32) -> Option<Vec<u8>> {
        if *value == V::default() {
            return None;
        }
        Some(encode(value))
    }

    fn decode(bytes: &[u8]) -> Result<V, ValueError> {
        decode(bytes)
    }
}

/// Like [`Packed`], without a record for `None`.
#[derive(Clone, Debug)]
pub(crate) struct Optional;

impl<V: Serialize + DeserializeOwned> Codec<Option<V>> for Optional {
    fn encode(value: &Option<V>, _: u32) -> Option<Vec<u8>> {
        value.as_ref().map(encode)
    }

    fn decode(bytes: &[u8]) -> Result<Option<V>, ValueError> {
        decode(bytes).map(Some)
    }
}

/// For a type with a chain of [`Format`]s.
#[derive(Clone, Debug)]
pub(crate) struct Versioned;

impl<V: Format> Codec<V> for Versioned {
    fn encode(value: &V, level: u32) -> Option<Vec<u8>> {
        Some(value.encode(level))
    }

    fn decode(bytes: &[u8]) -> Result<V, ValueError> {
        V::decode(bytes)
    }
}

impl<V: Format> Codec<Arc<V>> for Versioned {
    fn encode(value: &Arc<V>, level: u32) -> Option<Vec<u8>> {
        Some(V::encode(value, level))
    }

    fn decode(bytes: &[u8]) -> Result<Arc<V>, ValueError> {
        V::decode(bytes).map(Arc::new)
    }
}

pub(crate) trait Format: Clone + Serialize + DeserializeOwned {
    /// The first byte of a stored value.
    const VERSION: u8;
    /// The feature level from which this format is written.
    const LEVEL: u32;
    type Previous: Format;

    fn migrate(previous: Self::Previous) -> Self;

    fn downgrade(&self) -> Self::Previous;

    /// Whether the previous format holds all of this value. It is then written at every level, so
    /// that raising the level changes neither the record nor its revision.
    fn fits_previous(&self) -> bool {
        false
    }

    fn encode(&self, level: u32) -> Vec<u8> {
        if level < Self::LEVEL || self.fits_previous() {
            return self.downgrade().encode(level);
        }
        encode_format(Self::VERSION, self)
    }

    fn decode(bytes: &[u8]) -> Result<Self, ValueError> {
        match bytes.first() {
            Some(version) if (1..Self::VERSION).contains(version) => {
                Self::Previous::decode(bytes).map(Self::migrate)
            }
            _ => decode_format(Self::VERSION, bytes),
        }
    }
}

/// Marks the first format of a kind of record.
pub(crate) trait FirstFormat: Clone + Serialize + DeserializeOwned {}

impl<T: FirstFormat> Format for T {
    const VERSION: u8 = FIRST_VERSION;
    const LEVEL: u32 = 0;
    type Previous = Self;

    fn migrate(previous: Self) -> Self {
        previous
    }

    fn downgrade(&self) -> Self {
        self.clone()
    }
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_format(FIRST_VERSION, value)
}

fn encode_format<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    let mut out = vec![version];
    // Serialising these types into memory cannot fail. If it did, decoding would reject the empty value.
    if let Ok(bytes) = postcard::to_vec(value) {
        out.extend(bytes);
    }
    out
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, ValueError> {
    decode_format(FIRST_VERSION, bytes)
}

fn decode_format<'a, T: Deserialize<'a>>(version: u8, bytes: &'a [u8]) -> Result<T, ValueError> {
    match bytes.split_first() {
        Some((&found, rest)) if found == version => {
            postcard::from_bytes(rest).map_err(|error| ValueError::Malformed(error.to_string()))
        }
        Some((&found, _)) => Err(ValueError::Newer {
            found,
            newest: version,
        }),
        None => Err(ValueError::Malformed("it is empty".into())),
    }
}
