//! Functions for `deserialize_with` that accept a setting's value in more than one notation.

use std::{fmt, net::SocketAddr};

use serde::{
    Deserializer,
    de::{self, SeqAccess, Visitor},
};

/// Deserialises a string or a list of strings. [`crate::parse_list`] splits them into items.
///
/// # Errors
/// The value is neither a string nor a list of strings.
pub fn texts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    struct StringListVisitor;
    impl<'de> Visitor<'de> for StringListVisitor {
        type Value = Option<Vec<String>>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list, such as [one, another]")
        }

        fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
            Ok(None)
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
            Ok(Some(vec![text.to_owned()]))
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
            let mut texts = Vec::new();
            while let Some(item) = items.next_element::<Option<String>>()? {
                texts.extend(item);
            }
            Ok(Some(texts))
        }
    }
    deserializer.deserialize_any(StringListVisitor)
}

/// Deserialises a local IP address with a port.
///
/// # Errors
/// The value is not such an address.
pub fn socket_address<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<SocketAddr>, D::Error> {
    deserializer.deserialize_option(ParsingVisitor(|text: &str| {
        crate::bind_address(text).map_err(|error| error.to_string())
    }))
}

/// Deserialises one of a flag's possible values, ignoring case.
///
/// # Errors
/// The value is unknown. The message lists the possible values.
pub fn choice<'de, D: Deserializer<'de>, T: clap::ValueEnum>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    deserializer.deserialize_option(ParsingVisitor(|text: &str| {
        T::from_str(text.trim(), true).map_err(|_| {
            let choices = T::value_variants().iter();
            let choices =
                choices.filter_map(|it| Some(it.to_possible_value()?.get_name().to_owned()));
            let choices = choices.collect::<Vec<_>>().join(" or ");
            format!("{text:?} is unknown, use {choices}")
        })
    }))
}

/// Deserialises a boolean from `true`, `yes`, `on` or `1`, or from their opposites.
///
/// # Errors
/// The value is none of these.
pub fn yes_or_no<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    deserializer.deserialize_option(ParsingVisitor(|text: &str| {
        match text.trim().to_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Ok(true),
            "false" | "no" | "off" | "0" => Ok(false),
            _ => Err(format!("{text:?} is unknown, use true or false")),
        }
    }))
}

/// Parses a string during deserialisation, so that an error carries its position in the file.
struct ParsingVisitor<T>(fn(&str) -> Result<T, String>);

impl<'de, T> Visitor<'de> for ParsingVisitor<T> {
    type Value = Option<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text")
    }

    fn visit_none<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        (self.0)(text).map(Some).map_err(E::custom)
    }
}
