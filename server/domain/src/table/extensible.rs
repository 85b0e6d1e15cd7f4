//! Lets a stored struct gain a field without a new format or command.
//!
//! Mark the field with `#[serde(default, with = "crate::table::added_field")]`. While it has its
//! default, the value retains its positional bytes, and with them its revision. Otherwise the
//! value is stored as JSON, with named fields.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

use super::{Codec, Packed, ValueError, codec};

/// The first byte of a value with named fields. No format has this version.
const NAMED_FORMAT: u8 = 0x80;

/// For a type that may have added fields. `C` stores the values in which none is set.
#[derive(Clone, Debug)]
pub(crate) struct Extensible<C = Packed>(PhantomData<C>);

impl<V: Serialize + DeserializeOwned, C: Codec<V>> Codec<V> for Extensible<C> {
    fn encode(value: &V, level: u32) -> Option<Vec<u8>> {
        if has_added_field(value) {
            return Some(encode_named(value));
        }
        C::encode(value, level)
    }

    fn decode(bytes: &[u8]) -> Result<V, ValueError> {
        match bytes.split_first() {
            Some((&NAMED_FORMAT, json)) => serde_json::from_slice(json)
                .map_err(|error| ValueError::Malformed(error.to_string())),
            _ => C::decode(bytes),
        }
    }
}

/// Whether an added field is set anywhere in the value.
pub(crate) fn has_added_field<T: Serialize>(value: &T) -> bool {
    postcard::serialized_size(value).is_err()
}

/// Encodes a value as [`Extensible<Packed>`] does.
pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    if has_added_field(value) {
        return encode_named(value);
    }
    codec::encode(value)
}

pub(crate) fn encode_named<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = vec![NAMED_FORMAT];
    // The maps of these types have texts as keys, so this cannot fail.
    let _ = serde_json::to_writer(&mut bytes, value);
    bytes
}

/// With `#[serde(with)]`, this module lets a command carry a value that has added fields.
pub(crate) fn serialize<T: Serialize, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(&encode(value))
}

pub(crate) fn deserialize<'de, T: Serialize + DeserializeOwned, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let bytes = Bytes::deserialize(deserializer)?;
    <Extensible as Codec<T>>::decode(&bytes)
        .map_err(|error| serde::de::Error::custom(format_args!("{error:?}")))
}

/// A field that takes no bytes in the positional form, and refuses that form if it is set.
pub(crate) mod added_field {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::Error as _};

    pub(crate) fn serialize<T: Default + PartialEq + Serialize, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return value.serialize(serializer);
        }
        if *value != T::default() {
            return Err(S::Error::custom("an added field has no position"));
        }
        serializer.serialize_unit()
    }

    pub(crate) fn deserialize<'de, T: Default + Deserialize<'de>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        if deserializer.is_human_readable() {
            return T::deserialize(deserializer);
        }
        Ok(T::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Setting {
        name: String,
        #[serde(default, with = "added_field")]
        is_paused: bool,
        limit: f64,
    }

    #[test]
    fn an_added_field_changes_the_bytes_only_if_it_is_set() {
        let released = codec::encode(&("a", 0.1 + 0.2));
        for is_paused in [false, true] {
            let setting = Setting {
                name: "a".into(),
                is_paused,
                limit: 0.1 + 0.2,
            };
            let bytes = <Extensible as Codec<_>>::encode(&setting, 0).expect("a record");
            assert_eq!(bytes == released, !is_paused);
            let read: Setting = <Extensible as Codec<_>>::decode(&bytes).expect("a setting");
            assert_eq!(read, setting);
        }
    }
}
