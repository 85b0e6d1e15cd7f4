//! Places in a text that somebody edits, and what the check found there.

use crate::pure::order::Ordered;
use krakend_api::Finding;

/// Line and column, both from 1, of a place that the browser counts in UTF-16 units.
#[must_use]
pub fn caret(text: &str, units: usize) -> (usize, usize) {
    let (mut left, mut line, mut column) = (units, 1, 1);
    for char in text.chars() {
        if left == 0 {
            break;
        }
        left = left.saturating_sub(char.len_utf16());
        (line, column) = match char {
            '\n' => (line + 1, 1),
            _ => (line, column + 1),
        };
    }
    (line, column)
}

/// The other way round.
#[must_use]
pub fn units(text: &str, line: usize, column: usize) -> usize {
    let before = line.saturating_sub(1);
    let above = text.split_inclusive('\n').take(before).map(str::len).sum();
    let (above, rest) = text.split_at(above);
    let beside = rest.chars().take(column.saturating_sub(1));
    above.encode_utf16().count() + beside.map(char::len_utf16).sum::<usize>()
}

/// Where the lines of findings in `checked` are in `now`; nothing for a line that was changed since.
#[must_use]
pub fn moved(checked: &str, now: &str, findings: &[Finding]) -> Vec<Option<usize>> {
    let equal = |(a, b): &(&str, &str)| a == b;
    let (old, new) = (checked.split('\n'), now.split('\n'));
    let above = old.zip(new).take_while(equal).count();
    let (old, new) = (checked.rsplit('\n'), now.rsplit('\n'));
    let below = old.zip(new).take_while(equal).count();
    let count = |text: &str| text.matches('\n').count() + 1;
    let (old, new) = (count(checked), count(now));
    let place = |finding: &Finding| {
        let line = (finding.line as usize).max(1);
        let after = old.checked_sub(line)?;
        match line <= above {
            true => Some(line),
            false => (after < below).then(|| new - after),
        }
    };
    findings.iter().map(place).collect()
}

/// Lines that are marked, from above, each with the place of its gravest finding.
#[must_use]
pub fn marked(findings: &[Finding], lines: &[Option<usize>]) -> Vec<(usize, usize)> {
    let found = lines.iter().enumerate();
    let mut out: Vec<_> = found
        .filter_map(|(at, line)| Some(((*line)?, at)))
        .collect();
    // Errors come before warnings in the alphabet, too.
    let severity = |at: usize| findings.get(at).map(|f| &f.severity);
    out.order_by_key(|(line, at)| (*line, severity(*at)));
    out.dedup_by_key(|(line, _)| *line);
    out
}

/// What stands before the thing that a finding is about, the thing itself, and the rest of its line.
#[must_use]
pub fn around<'a>(text: &'a str, finding: &Finding) -> [&'a str; 3] {
    let place = |from_1: u64| from_1.saturating_sub(1) as usize;
    let line = text
        .split('\n')
        .nth(place(finding.line))
        .unwrap_or_default();
    let column = line.char_indices().nth(place(finding.column));
    let (before, rest) = line.split_at(column.map_or(line.len(), |(at, _)| at));
    let length = quoted(rest).unwrap_or_else(|| rest.trim_end_matches(',').len());
    let (thing, after) = rest.split_at(length);
    [before, thing, after]
}

/// Length of the JSON string that a text begins with, its quotes included.
fn quoted(text: &str) -> Option<usize> {
    let inside = text.strip_prefix('"')?;
    let mut escaped = false;
    let end = inside.find(|c| {
        let ends = c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        ends
    })?;
    Some(end + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(line: u64, column: u64, severity: &str) -> Finding {
        Finding {
            line,
            column,
            severity: severity.to_owned(),
            code: String::new(),
            pointer: String::new(),
            message: String::new(),
        }
    }

    #[test]
    fn a_place_is_counted_as_the_browser_does_and_back() {
        let text = "{\n  \"ü\u{1f600}\": 1\n}";
        for (units_before, place) in [(0, (1, 1)), (4, (2, 3)), (8, (2, 6)), (14, (3, 2))] {
            assert_eq!(caret(text, units_before), place);
            assert_eq!(units(text, place.0, place.1), units_before);
        }
        assert_eq!(caret(text, 99), (3, 2));
        assert_eq!(units(text, 99, 1), 14);
    }

    #[test]
    fn marks_go_with_their_lines_and_end_when_the_line_is_changed() {
        let all = [1, 3, 5, 9].map(|line| finding(line, 1, "error"));
        let checked = "a\nb\nc\nd\ne";
        let now = |text| moved(checked, text, &all);
        assert_eq!(now(checked), [Some(1), Some(3), Some(5), None]);
        assert_eq!(now("a\nb\n\nc\nd\ne"), [Some(1), Some(4), Some(6), None]);
        assert_eq!(now("a\nb\nC\nd\ne"), [Some(1), None, Some(5), None]);
        assert_eq!(now("a\ne"), [Some(1), None, Some(2), None]);
        assert_eq!(now(""), [None; 4]);
    }

    #[test]
    fn a_line_shows_its_gravest_finding() {
        let all = [(7, "warning"), (2, "warning"), (7, "error"), (4, "error")];
        let all = all.map(|(line, severity)| finding(line, 1, severity));
        let lines = [Some(7), Some(2), Some(7), None];
        assert_eq!(marked(&all, &lines), [(2, 1), (7, 2)]);
    }

    #[test]
    fn the_value_or_key_that_is_wrong_is_told_from_its_line() {
        let text = "{\n  \"ü\": \"3x\", \"b\": 5,\n";
        let parts = |column| around(text, &finding(2, column, "error"));
        assert_eq!(parts(8), ["  \"ü\": ", "\"3x\"", ", \"b\": 5,"]);
        assert_eq!(parts(19), ["  \"ü\": \"3x\", \"b\": ", "5", ","]);
        assert_eq!(parts(99), ["  \"ü\": \"3x\", \"b\": 5,", "", ""]);
        assert_eq!(around(text, &finding(9, 1, "error")), [""; 3]);
    }
}
