//! Converts a unified diff into side-by-side rows, and marks the changes within each line.

/// The old or the new side of a diff row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiffSide {
    /// The line number, starting at 1.
    pub line: usize,
    pub changed: bool,
    /// The line's text, split into the common prefix, the changed part and the common suffix.
    pub parts: [String; 3],
}

/// One row of a side-by-side diff.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiffRow {
    /// The number of unchanged lines that are collapsed here.
    Unchanged(usize),
    /// The old and the new line. A missing side is drawn hatched.
    Pair(Option<DiffSide>, Option<DiffSide>),
}

/// The number of unchanged lines that are shown before and after a change.
const CONTEXT_LINES: usize = 3;

enum UnifiedDiffLine<'a> {
    Same(&'a str),
    Old(&'a str),
    New(&'a str),
}

/// Parses a unified diff into rows. The diff must contain every line of both documents.
#[must_use]
pub fn rows(unified: &str) -> Vec<DiffRow> {
    let lines: Vec<UnifiedDiffLine<'_>> = without_header(unified).filter_map(parse_line).collect();
    let (mut out, mut left, mut right) = (Vec::new(), 0usize, 0usize);
    let mut index = 0;
    while index < lines.len() {
        match lines[index] {
            UnifiedDiffLine::Same(text) => {
                (left, right) = (left + 1, right + 1);
                out.push(DiffRow::Pair(
                    Some(unchanged_side(left, text)),
                    Some(unchanged_side(right, text)),
                ));
                index += 1;
            }
            UnifiedDiffLine::Old(_) | UnifiedDiffLine::New(_) => {
                let end = lines[index..]
                    .iter()
                    .position(|l| matches!(l, UnifiedDiffLine::Same(_)))
                    .map_or(lines.len(), |n| index + n);
                pair_lines(&lines[index..end], &mut left, &mut right, &mut out);
                index = end;
            }
        }
    }
    collapse_unchanged(out)
}

/// Skips the file header. Only leading lines count as a header, because a removed Lua comment also starts with `---`.
fn without_header(unified: &str) -> impl Iterator<Item = &str> {
    let lines = unified.lines();
    lines.skip_while(|it| it.starts_with("---") || it.starts_with("+++"))
}

fn parse_line(text: &str) -> Option<UnifiedDiffLine<'_>> {
    if text.starts_with("@@") || text.starts_with('\\') {
        return None;
    }
    Some(match text.split_at_checked(1) {
        Some(("-", rest)) => UnifiedDiffLine::Old(rest),
        Some(("+", rest)) => UnifiedDiffLine::New(rest),
        Some((" ", rest)) => UnifiedDiffLine::Same(rest),
        _ => UnifiedDiffLine::Same(text),
    })
}

fn unchanged_side(line: usize, text: &str) -> DiffSide {
    DiffSide {
        line,
        changed: false,
        parts: [text.to_owned(), String::new(), String::new()],
    }
}

/// Pairs the removed and added lines of one block of changes, in order.
fn pair_lines(
    lines: &[UnifiedDiffLine<'_>],
    left: &mut usize,
    right: &mut usize,
    out: &mut Vec<DiffRow>,
) {
    let old: Vec<&str> = lines
        .iter()
        .filter_map(|l| {
            if let UnifiedDiffLine::Old(t) = l {
                Some(*t)
            } else {
                None
            }
        })
        .collect();
    let new: Vec<&str> = lines
        .iter()
        .filter_map(|l| {
            if let UnifiedDiffLine::New(t) = l {
                Some(*t)
            } else {
                None
            }
        })
        .collect();
    for index in 0..old.len().max(new.len()) {
        let (before, after) = (old.get(index), new.get(index));
        let (old_parts, new_parts) = match (before, after) {
            (Some(a), Some(b)) => inline_diff(a, b),
            (a, b) => {
                let whole = |t: Option<&&str>| {
                    [
                        t.map(|t| (*t).to_owned()).unwrap_or_default(),
                        String::new(),
                        String::new(),
                    ]
                };
                (whole(a), whole(b))
            }
        };
        let side = |is_present: bool, count: &mut usize, parts: [String; 3]| {
            is_present.then(|| {
                *count += 1;
                DiffSide {
                    line: *count,
                    changed: true,
                    parts,
                }
            })
        };
        let before = side(before.is_some(), left, old_parts);
        let after = side(after.is_some(), right, new_parts);
        out.push(DiffRow::Pair(before, after));
    }
}

/// Splits two lines into their common prefix, the differing part and their common suffix. Lines with little in common get no
/// inline highlight.
fn inline_diff(old: &str, new: &str) -> ([String; 3], [String; 3]) {
    let (a, b): (Vec<char>, Vec<char>) = (old.chars().collect(), new.chars().collect());
    let start = a.iter().zip(&b).take_while(|(x, y)| x == y).count();
    let max_suffix = a.len().min(b.len()) - start;
    let end = a
        .iter()
        .rev()
        .zip(b.iter().rev())
        .take(max_suffix)
        .take_while(|(x, y)| x == y)
        .count();
    let shared = a[..start].iter().chain(&a[a.len() - end..]);
    let shared_chars = shared.filter(|c| c.is_alphanumeric()).count();
    let cut = |chars: &[char]| {
        let text = |part: &[char]| part.iter().collect::<String>();
        if shared_chars < 3 {
            return [text(chars), String::new(), String::new()];
        }
        [
            text(&chars[..start]),
            text(&chars[start..chars.len() - end]),
            text(&chars[chars.len() - end..]),
        ]
    };
    (cut(&a), cut(&b))
}

/// Collapses the unchanged lines that are not near a change.
fn collapse_unchanged(rows: Vec<DiffRow>) -> Vec<DiffRow> {
    let is_change =
        |row: &DiffRow| !matches!(row, DiffRow::Pair(Some(a), Some(b)) if !a.changed && !b.changed);
    let changes: Vec<usize> = (0..rows.len())
        .filter(|index| is_change(&rows[*index]))
        .collect();
    let mut keep = vec![false; rows.len()];
    for index in changes {
        let to = (index + CONTEXT_LINES + 1).min(rows.len());
        keep[index.saturating_sub(CONTEXT_LINES)..to].fill(true);
    }
    let mut out = Vec::new();
    for (row, keep) in rows.into_iter().zip(keep) {
        match (keep, out.last_mut()) {
            (true, _) => out.push(row),
            (false, Some(DiffRow::Unchanged(count))) => *count += 1,
            (false, _) => out.push(DiffRow::Unchanged(1)),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sides(row: &DiffRow) -> (String, String) {
        let text = |sides: &Option<DiffSide>| {
            sides.as_ref().map_or_else(
                || "(none)".to_owned(),
                |h| format!("{} {}", h.line, h.parts.join("|")),
            )
        };
        match row {
            DiffRow::Unchanged(n) => (format!("{n} unchanged"), String::new()),
            DiffRow::Pair(a, b) => (text(a), text(b)),
        }
    }

    #[test]
    fn a_changed_line_stands_beside_its_successor_with_the_difference_marked() {
        let rows = rows(
            "--- v1\n+++ v2\n@@ -1,3 +1,3 @@\n {\n-  \"timeout\": \"2s\"\n+  \"timeout\": \"3s\"\n }\n",
        );
        assert_eq!(rows.len(), 3);
        assert_eq!(
            sides(&rows[1]),
            (
                "2   \"timeout\": \"|2|s\"".to_owned(),
                "2   \"timeout\": \"|3|s\"".to_owned()
            )
        );
    }

    #[test]
    fn what_has_no_counterpart_is_alone_in_its_row_and_numbers_go_on() {
        let rows = rows(" a\n-b\n+c\n+d\n e\n");
        let halves: Vec<_> = rows.iter().map(sides).collect();
        assert_eq!(halves[2], ("(none)".to_owned(), "3 d||".to_owned()));
        assert_eq!(halves[3], ("3 e||".to_owned(), "4 e||".to_owned()));
    }

    #[test]
    fn equal_lines_far_away_are_counted() {
        let mut text = String::new();
        for n in 0..40 {
            text.push_str(&format!(" line {n}\n"));
        }
        text.push_str("-old\n");
        for n in 0..10 {
            text.push_str(&format!(" more {n}\n"));
        }
        let rows = rows(&text);
        assert_eq!(rows.first(), Some(&DiffRow::Unchanged(37)));
        assert_eq!(rows.last(), Some(&DiffRow::Unchanged(7)));
        assert_eq!(rows.len(), 2 + 3 + 1 + 3);
    }

    #[test]
    fn lines_with_nothing_in_common_are_not_marked_inside() {
        let (old, new) = inline_diff("{", "  \"endpoint\"");
        assert_eq!((old[1].as_str(), new[1].as_str()), ("", ""));
    }
}
