//! Converts positions in the editor's text, and maps the check's findings to its lines.

use crate::pure::sort::SortExt;
use krakend_api::Finding;

/// Converts an offset in UTF-16 code units, as browsers report it, to a 1-based line and column.
#[must_use]
pub fn line_and_column(text: &str, offset: usize) -> (usize, usize) {
    let (mut remaining, mut line, mut column) = (offset, 1, 1);
    for char in text.chars() {
        if remaining == 0 {
            break;
        }
        remaining = remaining.saturating_sub(char.len_utf16());
        (line, column) = match char {
            '\n' => (line + 1, 1),
            _ => (line, column + 1),
        };
    }
    (line, column)
}

/// Converts a 1-based line and column to an offset in UTF-16 code units.
#[must_use]
pub fn utf16_offset(text: &str, line: usize, column: usize) -> usize {
    let before = line.saturating_sub(1);
    let above = text.split_inclusive('\n').take(before).map(str::len).sum();
    let (above, rest) = text.split_at(above);
    let line_prefix = rest.chars().take(column.saturating_sub(1));
    above.encode_utf16().count() + line_prefix.map(char::len_utf16).sum::<usize>()
}

/// Maps each finding's line in the `checked` text to its line in the `current` text, or to `None` if the line has been edited.
#[must_use]
pub fn remap_findings(checked: &str, current: &str, findings: &[Finding]) -> Vec<Option<usize>> {
    let equal = |(a, b): &(&str, &str)| a == b;
    let (old, new) = (checked.split('\n'), current.split('\n'));
    let above = old.zip(new).take_while(equal).count();
    let (old, new) = (checked.rsplit('\n'), current.rsplit('\n'));
    let below = old.zip(new).take_while(equal).count();
    let count = |text: &str| text.matches('\n').count() + 1;
    let (old, new) = (count(checked), count(current));
    let remap = |finding: &Finding| {
        let line = (finding.line as usize).max(1);
        let after = old.checked_sub(line)?;
        if line <= above {
            Some(line)
        } else {
            (after < below).then(|| new - after)
        }
    };
    findings.iter().map(remap).collect()
}

/// Returns the lines that have findings, in ascending order, each with the index of its most severe finding.
#[must_use]
pub fn marked_lines(findings: &[Finding], lines: &[Option<usize>]) -> Vec<(usize, usize)> {
    let found = lines.iter().enumerate();
    let mut out: Vec<_> = found
        .filter_map(|(index, line)| Some(((*line)?, index)))
        .collect();
    // Sorting by name works, because "error" comes before "warning".
    let severity = |index: usize| findings.get(index).map(|f| &f.severity);
    out.order_by_key(|(line, index)| (*line, severity(*index)));
    out.dedup_by_key(|(line, _)| *line);
    out
}

/// Splits a finding's line into the text before the offending token, the token, and the rest.
#[must_use]
pub fn split_at_finding<'a>(text: &'a str, finding: &Finding) -> [&'a str; 3] {
    let to_index = |one_based: u64| one_based.saturating_sub(1) as usize;
    let line = text
        .split('\n')
        .nth(to_index(finding.line))
        .unwrap_or_default();
    let column = line.char_indices().nth(to_index(finding.column));
    let (before, rest) = line.split_at(column.map_or(line.len(), |(index, _)| index));
    let length = quoted_len(rest).unwrap_or_else(|| rest.trim_end_matches(',').len());
    let (token, after) = rest.split_at(length);
    [before, token, after]
}

/// Length of the JSON string that a text begins with, its quotes included.
fn quoted_len(text: &str) -> Option<usize> {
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
    fn positions_round_trip_through_utf16_offsets() {
        let text = "{\n  \"ü\u{1f600}\": 1\n}";
        for (units_before, position) in [(0, (1, 1)), (4, (2, 3)), (8, (2, 6)), (14, (3, 2))] {
            assert_eq!(line_and_column(text, units_before), position);
            assert_eq!(utf16_offset(text, position.0, position.1), units_before);
        }
        assert_eq!(line_and_column(text, 99), (3, 2));
        assert_eq!(utf16_offset(text, 99, 1), 14);
    }

    #[test]
    fn marks_go_with_their_lines_and_end_when_the_line_is_changed() {
        let all = [1, 3, 5, 9].map(|line| finding(line, 1, "error"));
        let checked = "a\nb\nc\nd\ne";
        let remap = |text| remap_findings(checked, text, &all);
        assert_eq!(remap(checked), [Some(1), Some(3), Some(5), None]);
        assert_eq!(remap("a\nb\n\nc\nd\ne"), [Some(1), Some(4), Some(6), None]);
        assert_eq!(remap("a\nb\nC\nd\ne"), [Some(1), None, Some(5), None]);
        assert_eq!(remap("a\ne"), [Some(1), None, Some(2), None]);
        assert_eq!(remap(""), [None; 4]);
    }

    #[test]
    fn a_line_shows_its_gravest_finding() {
        let all = [(7, "warning"), (2, "warning"), (7, "error"), (4, "error")];
        let all = all.map(|(line, severity)| finding(line, 1, severity));
        let lines = [Some(7), Some(2), Some(7), None];
        assert_eq!(marked_lines(&all, &lines), [(2, 1), (7, 2)]);
    }

    #[test]
    fn the_value_or_key_that_is_wrong_is_told_from_its_line() {
        let text = "{\n  \"ü\": \"3x\", \"b\": 5,\n";
        let parts = |column| split_at_finding(text, &finding(2, column, "error"));
        assert_eq!(parts(8), ["  \"ü\": ", "\"3x\"", ", \"b\": 5,"]);
        assert_eq!(parts(19), ["  \"ü\": \"3x\", \"b\": ", "5", ","]);
        assert_eq!(parts(99), ["  \"ü\": \"3x\", \"b\": 5,", "", ""]);
        assert_eq!(split_at_finding(text, &finding(9, 1, "error")), [""; 3]);
    }
}
