//! Formats finite, non-negative floats in the styles of Go's `strconv.FormatFloat`.

/// All digits of an `f64` beyond this precision are zero. Rust rejects very large precisions.
const MAX_EXACT_PRECISION: usize = 1100;

/// Formats a number like Go's `%f`.
pub(super) fn fixed(number: f64, precision: usize) -> String {
    let exact = precision.min(MAX_EXACT_PRECISION);
    format!("{number:.exact$}") + &"0".repeat(precision - exact)
}

/// Formats a number like Go's `%e`.
pub(super) fn scientific(number: f64, precision: usize) -> String {
    let exact = precision.min(MAX_EXACT_PRECISION);
    let mut decimal = DecimalDigits::new(number, Some(exact));
    decimal.digits += &"0".repeat(precision - exact);
    decimal.scientific()
}

/// Formats a number like Go's `%g`. Without a precision, uses the fewest digits that identify the number.
pub(super) fn general(number: f64, precision: Option<usize>) -> String {
    let precision = precision.map(|digits| digits.clamp(1, MAX_EXACT_PRECISION));
    let mut decimal = DecimalDigits::new(number, precision.map(|digits| digits - 1));
    let significant = decimal.digits.trim_end_matches('0').len();
    decimal.digits.truncate(significant.max(1));
    if (-4..precision.unwrap_or(6) as i32).contains(&decimal.exponent) {
        decimal.positional()
    } else {
        decimal.scientific()
    }
}

/// The format of `encoding/json`, which follows JavaScript.
pub(super) fn json(number: f64) -> String {
    let decimal = DecimalDigits::new(number, None);
    if (-6..21).contains(&decimal.exponent) {
        decimal.positional()
    } else {
        decimal.scientific().replace("e-0", "e-")
    }
}

/// The number `d.ddd × 10^exponent`.
struct DecimalDigits {
    digits: String,
    exponent: i32,
}

impl DecimalDigits {
    fn new(number: f64, precision: Option<usize>) -> Self {
        let text = match precision {
            Some(precision) => format!("{number:.precision$e}"),
            None => shortest(number),
        };
        let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        Self {
            digits: mantissa.replace('.', ""),
            exponent: exponent.parse().unwrap_or(0),
        }
    }

    fn scientific(&self) -> String {
        let (first, rest) = self.digits.split_at(1);
        let point = if rest.is_empty() { "" } else { "." };
        format!("{first}{point}{rest}e{:+03}", self.exponent)
    }

    fn positional(&self) -> String {
        let digits = &self.digits;
        let Ok(exponent) = usize::try_from(self.exponent) else {
            let zeros = "0".repeat(self.exponent.unsigned_abs() as usize - 1);
            return format!("0.{zeros}{digits}");
        };
        match digits.split_at_checked(exponent + 1) {
            Some((whole, fraction)) if !fraction.is_empty() => format!("{whole}.{fraction}"),
            _ => format!("{digits:0<width$}", width = exponent + 1),
        }
    }
}

/// When two shortest forms are equally close, Rust takes the larger and Go the even one.
/// Formatting with a fixed precision rounds to even.
fn shortest(number: f64) -> String {
    let text = format!("{number:e}");
    let precision = text.find('e').unwrap_or(0).saturating_sub("0.".len());
    let even = format!("{number:.precision$e}");
    if even.parse() == Ok(number) {
        even
    } else {
        text
    }
}
