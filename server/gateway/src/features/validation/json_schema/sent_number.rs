//! A body's number as it was sent. The backend gets those digits, so the schema must judge them, and
//! not the nearest float.

use std::borrow::Cow;
use std::cmp::Ordering;

use jsonschema::json::JsonNumber;
use serde_json::Number;

/// A float retains any number with this many digits.
const MAX_EXACT_DIGITS: usize = 15;

pub(super) struct SentNumber<'a> {
    literal: &'a str,
    nearest: Number,
}

/// The magnitude of a number, as `0.digits` times ten to the power of `exponent`.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Magnitude {
    /// The lowest possible one for zero.
    exponent: i64,
    /// Without zeros at either end.
    digits: String,
}

impl<'a> SentNumber<'a> {
    pub fn new(literal: &'a str, nearest: Number) -> Self {
        Self { literal, nearest }
    }

    /// The sign and the magnitude, if the nearest float stands for another number.
    pub fn if_rounded(&self) -> Option<(bool, Magnitude)> {
        let is_negative = self.literal.starts_with('-');
        self.rounding()
            .is_ne()
            .then(|| (is_negative, Magnitude::parse(self.literal)))
    }

    /// Compares the sent magnitude with that of the nearest float, as a schema would write it.
    fn rounding(&self) -> Ordering {
        let is_short = self.literal.len() <= MAX_EXACT_DIGITS && !self.literal.contains(['e', 'E']);
        if is_short || !self.nearest.is_f64() {
            return Ordering::Equal;
        }
        Magnitude::parse(self.literal).cmp(&Magnitude::parse(&self.nearest.to_string()))
    }
}

impl Magnitude {
    fn parse(literal: &str) -> Self {
        let unsigned = literal.trim_prefix('-');
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let overflow = if exponent.starts_with('-') {
            i32::MIN
        } else {
            i32::MAX
        };
        let exponent = i64::from(exponent.parse().unwrap_or(overflow));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        let digits = digits.trim_start_matches('0');
        if digits.is_empty() {
            return Self {
                exponent: i64::MIN,
                digits: String::new(),
            };
        }
        Self {
            exponent: exponent + digits.len() as i64 - fraction.len() as i64,
            digits: digits.trim_end_matches('0').to_owned(),
        }
    }
}

impl JsonNumber for SentNumber<'_> {
    fn as_u64(&self) -> Option<u64> {
        self.nearest.as_u64()
    }

    fn as_i64(&self) -> Option<i64> {
        self.nearest.as_i64()
    }

    /// A rounded number becomes the next float on its own side, so it compares rightly with a limit.
    fn as_f64(&self) -> Option<f64> {
        let nearest = self.nearest.as_f64()?;
        let magnitude = match self.rounding() {
            Ordering::Equal => return Some(nearest),
            Ordering::Greater => nearest.abs().next_up(),
            Ordering::Less => nearest.abs().next_down(),
        };
        Some(if self.literal.starts_with('-') {
            -magnitude
        } else {
            magnitude
        })
    }

    fn as_str(&self) -> Cow<'_, str> {
        self.literal.into()
    }

    fn to_number(&self) -> Cow<'_, Number> {
        if self.rounding().is_ne()
            && let Some(number) = self.as_f64().and_then(Number::from_f64)
        {
            return Cow::Owned(number);
        }
        Cow::Borrowed(&self.nearest)
    }

    fn is_integer(&self) -> bool {
        if !self.nearest.is_f64() {
            return true;
        }
        let Magnitude { exponent, digits } = Magnitude::parse(self.literal);
        digits.is_empty() || exponent >= digits.len() as i64
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::features::validation::json_schema::compile;

    #[test]
    fn a_schema_judges_the_digits_that_were_sent() {
        for (schema, body, is_valid) in [
            (json!({"type": "integer"}), "3.0000000000000000001", false),
            (json!({"type": "integer"}), "100000000000000000000.5", false),
            (json!({"type": "integer"}), "3.00000000000000000000e2", true),
            (json!({"maximum": 100}), "100.000000000000000001", false),
            (
                json!({"exclusiveMaximum": 100}),
                "99.999999999999999999",
                true,
            ),
            (json!({"maximum": 0.1}), "0.10000000000000000000", true),
            (json!({"minimum": 0}), "-1e-400", false),
            (json!({"enum": [1, 2]}), "1.00000000000000000001", false),
            (json!({"multipleOf": 0.01}), "1.01000000000000000001", false),
            (
                json!({"uniqueItems": true}),
                "[100000000000000000001,100000000000000000002]",
                true,
            ),
            (
                json!({"uniqueItems": true}),
                "[100000000000000000001,1.00000000000000000001e20]",
                false,
            ),
        ] {
            let message = compile(&schema).unwrap().rejection_message(body.as_bytes());
            assert_eq!(message.is_none(), is_valid, "{schema} {body}: {message:?}");
        }
    }
}
