//! Formats numbers, so that each kind looks the same in the dashboard and on the command line,
//! and parses durations.

mod duration;

pub use duration::{DurationError, parse_duration};

/// The placeholder for a missing value, which must never be shown as zero.
pub const NO_DATA: &str = "no data";

/// Formats an integer with thousands separators: `1,842,031`.
#[must_use]
pub fn integer(value: u64) -> String {
    let digits = value.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Formats a part of a total: `1,016 of 2,200`.
#[must_use]
pub fn n_of_m(part: u64, total: u64) -> String {
    format!("{} of {}", integer(part), integer(total))
}

/// Formats a rate without its unit, with one decimal below 10 and as a whole number otherwise.
#[must_use]
pub fn rate(per_s: f64) -> String {
    if !per_s.is_finite() {
        return NO_DATA.to_owned();
    }
    let per_s = per_s.max(0.0);
    if per_s == 0.0 {
        "0".to_owned()
    } else if per_s < 0.1 {
        "< 0.1".to_owned()
    } else if per_s < 9.95 {
        trim_zero(&format!("{per_s:.1}"))
    } else {
        integer(per_s.round() as u64)
    }
}

/// Formats a rate with exactly one decimal, so that it aligns in a column: `4,812.0`.
#[must_use]
pub fn tenths(per_s: f64) -> String {
    let tenths = (per_s.max(0.0) * 10.0).round() as u64;
    format!("{}.{}", integer(tenths / 10), tenths % 10)
}

/// Formats a ratio from 0 to 1 as a percentage without the `%` sign: `0.21`, `< 0.01`, `12.5`.
#[must_use]
pub fn percent(ratio: f64) -> String {
    if !ratio.is_finite() {
        return NO_DATA.to_owned();
    }
    let percent = ratio.max(0.0) * 100.0;
    if percent == 0.0 {
        "0".to_owned()
    } else if percent < 0.01 {
        "< 0.01".to_owned()
    } else if percent < 9.995 {
        format!("{percent:.2}")
    } else {
        trim_zero(&format!("{percent:.1}"))
    }
}

/// Formats a latency as value and unit: `9 ms`, `1,480 ms`, or `12.4 s` for 10 seconds and more.
#[must_use]
pub fn latency(ms: f64) -> (String, &'static str) {
    if !ms.is_finite() {
        return (NO_DATA.to_owned(), "");
    }
    let ms = ms.max(0.0);
    if ms >= 10_000.0 {
        (format!("{:.1}", ms / 1000.0), "s")
    } else if ms < 1.0 {
        (
            if ms == 0.0 {
                "0".to_owned()
            } else {
                format!("{ms:.1}")
            },
            "ms",
        )
    } else if ms < 9.95 {
        (trim_zero(&format!("{ms:.1}")), "ms")
    } else {
        (integer(ms.round() as u64), "ms")
    }
}

/// Like [`latency`], but joins the value and the unit into one string.
#[must_use]
pub fn latency_text(ms: Option<f64>) -> String {
    match ms.map(latency) {
        Some((value, "")) => value,
        Some((value, unit)) => format!("{value} {unit}"),
        None => NO_DATA.to_owned(),
    }
}

/// A latency without its unit, for a column of milliseconds.
#[must_use]
pub fn latency_ms(ms: f64) -> String {
    match latency(ms) {
        (_, "s") => integer(ms.round() as u64),
        (value, _) => value,
    }
}

/// Formats a request rate as `441 req/s`, or `no data` if it is missing.
#[must_use]
pub fn rate_text(per_s: Option<f64>) -> String {
    per_s.map_or_else(|| NO_DATA.to_owned(), |v| format!("{} req/s", rate(v)))
}

/// A duration in at most two units: `41 s`, `3 min 12 s`, `6 d 21 h`.
#[must_use]
pub fn duration(ms: i64) -> String {
    let s = (ms.max(0)) / 1000;
    let (d, h, m) = (s / 86_400, s / 3600 % 24, s / 60 % 60);
    let two = |a: i64, a_unit: &str, b: i64, b_unit: &str| {
        if b == 0 {
            format!("{a} {a_unit}")
        } else {
            format!("{a} {a_unit} {b} {b_unit}")
        }
    };
    if d > 0 {
        two(d, "d", h, "h")
    } else if h > 0 {
        two(h, "h", m, "min")
    } else if m > 0 {
        two(m, "min", s % 60, "s")
    } else {
        format!("{s} s")
    }
}

/// Like [`duration`], but with only the largest unit, for tight spaces: `3 min`.
#[must_use]
pub fn duration_short(ms: i64) -> String {
    duration(ms)
        .split(' ')
        .take(2)
        .collect::<Vec<_>>()
        .join(" ")
}

/// Formats an elapsed time as `840 ms` or `1.2 s`, and like [`duration`] for a minute and more.
#[must_use]
pub fn elapsed(ms: u64) -> String {
    if ms < 1000 {
        format!("{ms} ms")
    } else if ms < 60_000 {
        format!("{:.1} s", ms as f64 / 1000.0)
    } else {
        duration(i64::try_from(ms).unwrap_or(i64::MAX))
    }
}

/// Formats a byte size: `212 MiB`, `1.4 MiB`, `59.8 KiB`, `733 bytes`.
#[must_use]
pub fn bytes(value: u64) -> String {
    const MIB: u64 = 1024 * 1024;
    if value < 10 * MIB {
        let (value, unit) = byte_parts(value as f64);
        format!("{value} {unit}")
    } else if value < 1024 * MIB {
        format!("{} MiB", value / MIB)
    } else {
        format!("{:.1} GiB", value as f64 / (1024 * MIB) as f64)
    }
}

/// Formats a byte rate: `733 bytes/s`, `59.8 KiB/s`, `212 MiB/s`.
#[must_use]
pub fn byte_rate(per_s: f64) -> String {
    if !per_s.is_finite() {
        return NO_DATA.to_owned();
    }
    let (value, unit) = byte_parts(per_s);
    format!("{value} {unit}/s")
}

/// Formats bytes as a separate value and unit. There is no `/s`, so it also suits a column whose header names the rate.
#[must_use]
pub fn byte_parts(value: f64) -> (String, &'static str) {
    const KIB: f64 = 1024.0;
    const MIB: f64 = KIB * KIB;
    let value = value.max(0.0);
    let (value, unit) = match value {
        v if v < KIB => return (integer(v.round() as u64), "bytes"),
        v if v < MIB => (v / KIB, "KiB"),
        v if v < 1024.0 * MIB => (v / MIB, "MiB"),
        v => (v / MIB / 1024.0, "GiB"),
    };
    let digits = if value < 99.95 {
        format!("{value:.1}")
    } else {
        integer(value.round() as u64)
    };
    (digits, unit)
}

/// Formats a count with its noun: `1 request`, `1,200 requests`, `no requests`.
#[must_use]
pub fn count(n: u64, noun: &str) -> String {
    match n {
        0 => format!("no {noun}s"),
        1 => format!("1 {noun}"),
        n => format!("{} {noun}s", integer(n)),
    }
}

fn trim_zero(text: &str) -> String {
    text.strip_suffix(".0").unwrap_or(text).to_owned()
}

/// Formats a number with about three significant digits, for a table whose header has the unit: `1,234`, `12.3`, `0.045`.
#[must_use]
pub fn significant_digits(value: f64) -> String {
    match value.abs() {
        v if v >= 100.0 => integer(value.round().max(0.0) as u64),
        v if v >= 10.0 => format!("{value:.1}"),
        v if v >= 1.0 || v == 0.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_of_milliseconds_has_no_seconds() {
        assert_eq!(
            [12.4, 12_400.0].map(latency_ms),
            ["12".to_owned(), integer(12_400)]
        );
    }

    #[test]
    fn rates_in_a_column_have_one_decimal_and_groups_of_digits() {
        assert_eq!(
            [4811.96, 0.04, 10.0].map(tenths),
            ["4,812.0", "0.0", "10.0"]
        );
    }

    #[test]
    fn plain_numbers_have_three_digits_that_count() {
        let all = [1234.4, 12.34, 1.234, 0.0, 0.0451].map(significant_digits);
        assert_eq!(all, ["1,234", "12.3", "1.23", "0.00", "0.045"]);
    }

    #[test]
    fn thousands_are_grouped_with_commas() {
        assert_eq!(integer(0), "0");
        assert_eq!(integer(999), "999");
        assert_eq!(integer(4_812), "4,812");
        assert_eq!(integer(1_842_031), "1,842,031");
        assert_eq!(n_of_m(84, 1_100), "84 of 1,100");
    }

    #[test]
    fn a_rate_keeps_a_decimal_only_while_it_is_small() {
        assert_eq!(rate(4_812.3), "4,812");
        assert_eq!(rate(0.3), "0.3");
        assert_eq!(rate(0.02), "< 0.1");
        assert_eq!(rate(0.0), "0");
        assert_eq!(rate(9.0), "9");
        assert_eq!(rate(9.96), "10");
    }

    #[test]
    fn a_tiny_ratio_is_not_written_as_zero() {
        assert_eq!(percent(0.0021), "0.21");
        assert_eq!(percent(0.00001), "< 0.01");
        assert_eq!(percent(0.0), "0");
        assert_eq!(percent(0.125), "12.5");
        assert_eq!(percent(1.0), "100");
    }

    #[test]
    fn a_latency_turns_to_seconds_from_ten_seconds_on() {
        assert_eq!(latency_text(Some(9.0)), "9 ms");
        assert_eq!(latency_text(Some(1_480.0)), "1,480 ms");
        assert_eq!(latency_text(Some(12_400.0)), "12.4 s");
        assert_eq!(latency_text(Some(0.42)), "0.4 ms");
        assert_eq!(latency_text(None), "no data");
    }

    #[test]
    fn a_duration_has_two_units_at_most() {
        assert_eq!(duration(192_000), "3 min 12 s");
        assert_eq!(duration((6 * 24 + 21) * 3_600_000 + 59_000), "6 d 21 h");
        assert_eq!(duration(180_000), "3 min");
        assert_eq!(duration(-5), "0 s");
        assert_eq!(duration_short(192_000), "3 min");
    }

    #[test]
    fn missing_values_are_words() {
        assert_eq!(rate_text(None), "no data");
        assert_eq!(rate(f64::NAN), "no data");
        assert_eq!(percent(f64::INFINITY), "no data");
    }

    #[test]
    fn sizes_and_times_taken_have_one_form() {
        assert_eq!(bytes(733), "733 bytes");
        assert_eq!(bytes(733_375), "716 KiB");
        assert_eq!(bytes(212 * 1024 * 1024), "212 MiB");
        assert_eq!(bytes(1_500_000), "1.4 MiB");
        assert_eq!(byte_rate(61_204.4), "59.8 KiB/s");
        assert_eq!(byte_rate(0.0), "0 bytes/s");
        assert_eq!(byte_rate(1.44 * 1024.0 * 1024.0), "1.4 MiB/s");
        assert_eq!(byte_rate(212.0 * 1024.0 * 1024.0), "212 MiB/s");
        assert_eq!(byte_rate(3.0 * 1024.0 * 1024.0 * 1024.0), "3.0 GiB/s");
        assert_eq!(elapsed(1_200), "1.2 s");
        assert_eq!(elapsed(840), "840 ms");
        assert_eq!(elapsed(116_000), "1 min 56 s");
    }

    #[test]
    fn numbers_have_their_nouns() {
        assert_eq!(count(1, "request"), "1 request");
        assert_eq!(count(1_200, "request"), "1,200 requests");
        assert_eq!(count(0, "node"), "no nodes");
    }
}
