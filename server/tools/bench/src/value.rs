//! Generates the values that both groups store: KrakenD configurations whose name pads them to 256 bytes.

use bytes::Bytes;
use rand::RngExt;
use rand::distr::Alphanumeric;

/// Length of every value in bytes.
pub const VALUE_BYTES: usize = 256;

const HEAD: &str = r#"{"version":3,"endpoints":[],"name":""#;
const TAIL: &str = r#""}"#;
/// The number of hexadecimal digits of the counter.
const COUNTER_DIGITS: usize = 16;

/// Generates one client's values. A counter distinguishes successive values, and random padding distinguishes clients.
#[derive(Clone, Debug)]
pub struct ValueGenerator {
    counter: u64,
    padding: String,
}

impl ValueGenerator {
    /// Starts the counter at a random value, so that no version from an earlier generator is repeated.
    pub fn new() -> Self {
        let mut rng = rand::rng();
        let length = VALUE_BYTES - HEAD.len() - TAIL.len() - COUNTER_DIGITS;
        Self {
            counter: rng.random(),
            padding: (&mut rng)
                .sample_iter(Alphanumeric)
                .take(length)
                .map(char::from)
                .collect(),
        }
    }

    /// Increments the counter and returns the new value.
    pub fn next_value(&mut self) -> Bytes {
        self.counter = self.counter.wrapping_add(1);
        let Self { counter, padding } = self;
        Bytes::from(format!("{HEAD}{counter:016x}{padding}{TAIL}"))
    }

    /// Whether the response body contains the most recently generated value.
    pub fn is_last_in(&self, response: &[u8]) -> bool {
        let last = format!("{:016x}{}", self.counter, self.padding);
        response
            .windows(last.len())
            .any(|window| window == last.as_bytes())
    }
}

impl Default for ValueGenerator {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_has_256_bytes_is_json_and_differs_from_the_one_before() {
        let mut values = ValueGenerator::new();
        values.counter = u64::MAX;
        let (one, two) = (values.next_value(), values.next_value());
        assert_eq!((one.len(), two.len()), (VALUE_BYTES, VALUE_BYTES));
        assert_ne!(one, two);
        let json: serde_json::Value = serde_json::from_slice(&one).expect("json");
        assert_eq!(json["version"], 3);
    }

    #[test]
    fn only_an_answer_with_the_last_value_is_taken_for_it() {
        let mut values = ValueGenerator::new();
        let old = values.next_value();
        let new = values.next_value();
        assert!(values.is_last_in(&new));
        assert!(!values.is_last_in(&old));
        assert!(!values.is_last_in(b""));
    }
}
