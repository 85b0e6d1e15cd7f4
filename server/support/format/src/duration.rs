//! Parses durations that are written with a unit.

/// A text that is not a duration.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a duration: use for example 90s, 15m, 24h or 30d")]
pub struct DurationError(String);

/// Parses a duration such as `90s`, `15m`, `24h`, `30d` or `1h30m`, and returns it in seconds.
pub fn parse_duration(text: &str) -> Result<u64, DurationError> {
    let invalid = || DurationError(text.to_owned());
    let text = text.trim().to_lowercase().replace(' ', "");
    let mut seconds = 0_u64;
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let digits = rest.find(|it: char| !it.is_ascii_digit());
        let (number, suffix) = rest.split_at(digits.ok_or_else(invalid)?);
        let number: u64 = number.parse().map_err(|_| invalid())?;
        let mut suffix = suffix.chars();
        let unit = match suffix.next() {
            Some('s') => 1,
            Some('m') => 60,
            Some('h') => 3_600,
            Some('d') => 86_400,
            _ => return Err(invalid()),
        };
        rest = suffix.as_str();
        let part = number.checked_mul(unit).ok_or_else(invalid)?;
        seconds = seconds.checked_add(part).ok_or_else(invalid)?;
    }
    if text.is_empty() {
        Err(invalid())
    } else {
        Ok(seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit() {
        for (text, seconds) in [
            ("24h", 86_400),
            ("0s", 0),
            ("1h30m", 5_400),
            (" 15 M ", 900),
        ] {
            assert_eq!(parse_duration(text), Ok(seconds), "{text}");
        }
        for invalid in [
            "24",
            "",
            " ",
            "h",
            "1é",
            "1h30",
            "500ms",
            "99999999999999999999d",
        ] {
            let error = parse_duration(invalid).expect_err(invalid).to_string();
            assert!(error.contains("30d"), "{error}");
        }
    }
}
