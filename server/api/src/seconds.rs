//! Reads a field in seconds, which may also be written as a duration such as `10m`.

use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::Value;

pub(crate) fn optional<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<u64>, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::String(text) => krakend_format::parse_duration(&text)
            .map(Some)
            .map_err(D::Error::custom),
        other => Option::deserialize(other)
            .map_err(|_| D::Error::custom("expected whole seconds, or a duration such as 10m")),
    }
}

pub(crate) fn required<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    optional(deserializer)?.ok_or_else(|| D::Error::custom("the duration is empty"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::RolloutPolicy;

    #[test]
    fn seconds_are_a_number_or_a_duration() {
        let read = |value| serde_json::from_value::<RolloutPolicy>(json!({ "verify_s": value }));
        for (value, seconds) in [
            (json!(600), Some(600)),
            (json!("10m"), Some(600)),
            (json!(null), None),
        ] {
            assert_eq!(read(value).expect("a policy").verify_s, seconds);
        }
        for invalid in [json!("ten"), json!(-1), json!(0.5)] {
            assert!(read(invalid).is_err());
        }
    }
}
