//! Exact decimal arithmetic, which Sprig uses for floats so that `addf 0.1 0.2` is `0.3`.

use num_bigint::{BigInt, Sign};

use crate::error::{Result, execution_error};

/// The number of decimal places that the result of a division is rounded to.
const QUOTIENT_PLACES: i64 = 16;

/// The number `coefficient × 10^exponent`.
pub(super) struct BigDecimal {
    coefficient: BigInt,
    exponent: i64,
}

impl BigDecimal {
    /// Converts a float to the shortest decimal that round-trips to it.
    pub fn from_float(number: f64) -> Result<Self> {
        let parse = |text: String| {
            let (mantissa, exponent) = text.split_once('e')?;
            let places = mantissa
                .split_once('.')
                .map_or(0, |(_, fraction)| fraction.len());
            Some(Self {
                coefficient: mantissa.replace('.', "").parse().ok()?,
                exponent: exponent.parse::<i64>().ok()? - places as i64,
            })
        };
        parse(format!("{number:e}")).ok_or_else(|| execution_error("an operand is NaN or infinite"))
    }

    pub fn to_float(&self) -> f64 {
        let text = format!("{}e{}", self.coefficient, self.exponent);
        text.parse().unwrap_or(f64::NAN)
    }

    /// The coefficient that gives the same number with a smaller or equal exponent.
    fn rescale(&self, exponent: i64) -> BigInt {
        &self.coefficient * BigInt::from(10).pow((self.exponent - exponent) as u32)
    }

    pub fn add(self, other: Self) -> Result<Self> {
        let exponent = self.exponent.min(other.exponent);
        Ok(Self {
            coefficient: self.rescale(exponent) + other.rescale(exponent),
            exponent,
        })
    }

    pub fn subtract(self, mut other: Self) -> Result<Self> {
        other.coefficient = -other.coefficient;
        self.add(other)
    }

    pub fn multiply(self, other: Self) -> Result<Self> {
        Ok(Self {
            coefficient: self.coefficient * other.coefficient,
            exponent: self.exponent + other.exponent,
        })
    }

    /// Rounds halves away from zero.
    pub fn divide(mut self, other: Self) -> Result<Self> {
        if other.coefficient.sign() == Sign::NoSign {
            return Err(execution_error("division by zero"));
        }
        self.exponent += QUOTIENT_PLACES;
        let exponent = self.exponent.min(other.exponent);
        let (dividend, divisor) = (self.rescale(exponent), other.rescale(exponent));
        let rounded =
            (dividend.magnitude() * 2_u8 + divisor.magnitude()) / (divisor.magnitude() * 2_u8);
        Ok(Self {
            coefficient: BigInt::from_biguint(dividend.sign() * divisor.sign(), rounded),
            exponent: -QUOTIENT_PLACES,
        })
    }
}
