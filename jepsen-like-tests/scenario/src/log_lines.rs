//! Parses log lines, requiring exactly the format shown in the documents of 2017.

use std::path::Path;

use anyhow::{Context, Result};

/// The message that a node receives, and the manager logs, when no seat is left.
pub const NO_SEAT_MESSAGE: &str = "Your current subscription does not allow more nodes running. Please upgrade to add more nodes.";
const LIMITS_SENT_PREFIX: &str = "Sending the limits to the krakend: krakend_";
/// The timestamp format, in which `9` stands for any digit.
const TIME_PATTERN: &str = "9999/99/99 - 99:99:99.999";

/// Returns the level and message of a line like `CM  2017/02/13 - 18:18:23.290 ▶ LEVEL message`, or `None` for any other format.
pub fn parse_line(line: &str) -> Option<(&str, &str)> {
    let rest = line.strip_prefix("CM  ")?;
    let time = rest.get(..TIME_PATTERN.len())?;
    let is_valid_time = time
        .bytes()
        .zip(TIME_PATTERN.bytes())
        .all(|(actual, expected)| match expected {
            b'9' => actual.is_ascii_digit(),
            _ => actual == expected,
        });
    let message = rest[TIME_PATTERN.len()..].strip_prefix(" ▶ ")?;
    if is_valid_time {
        message.split_once(' ')
    } else {
        None
    }
}

/// Returns the node id if this line logs that the licence limits were sent to a node.
pub fn limits_sent_to(line: &str) -> Option<&str> {
    match parse_line(line)? {
        ("INFO", message) => message
            .strip_prefix(LIMITS_SENT_PREFIX)
            .filter(|id| uuid::Uuid::try_parse(id).is_ok()),
        _ => None,
    }
}

/// Whether this manager log line reports that a node was rejected for lack of a seat.
pub fn is_no_seat_warning(line: &str) -> bool {
    parse_line(line) == Some(("WARNIN", NO_SEAT_MESSAGE))
}

/// Reads all lines of a log.
///
/// # Errors
/// The file cannot be read.
pub fn read(log: &Path) -> Result<Vec<String>> {
    let bytes = std::fs::read(log).with_context(|| format!("read the log {}", log.display()))?;
    Ok(String::from_utf8_lossy(&bytes)
        .lines()
        .map(str::to_owned)
        .collect())
}

/// Returns the last lines of a log, for a failure report.
pub fn tail(log: &Path, lines: usize) -> Vec<String> {
    let all = read(log).unwrap_or_else(|error| vec![format!("{error:#}")]);
    all[all.len().saturating_sub(lines)..].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_form_counts() {
        let id = "3f20a44d-3d93-4bc9-829b-b76b22055142";
        let line = format!(
            "CM  2017/02/13 - 18:18:23.290 ▶ INFO Sending the limits to the krakend: krakend_{id}"
        );
        assert_eq!(limits_sent_to(&line), Some(id));
        assert_eq!(limits_sent_to(&line.replace("CM  ", "CM ")), None);
        assert_eq!(
            limits_sent_to(&line.replace("18:18:23.290", "18:18:23")),
            None
        );
        assert_eq!(limits_sent_to(&format!("{line} fleet=default")), None);
        assert!(is_no_seat_warning(&format!(
            "CM  2017/02/13 - 18:18:23.290 ▶ WARNIN {NO_SEAT_MESSAGE}"
        )));
        assert!(!is_no_seat_warning(&format!(
            "CM  2017/02/13 - 18:18:23.290 ▶ INFO {NO_SEAT_MESSAGE}"
        )));
    }
}
