//! Human-readable tables: aligned columns without borders, truncated only when the terminal is too narrow.

use std::fmt;
use std::io::IsTerminal;

/// The separator between two columns.
const COLUMN_GAP: &str = "  ";
/// Columns are never truncated below this width.
const MIN_COLUMN_WIDTH: usize = 8;
/// The last column is dropped if it would be truncated below this width, because such a short piece of an id is useless.
const MIN_LAST_COLUMN_WIDTH: usize = 12;
/// The width reserved for each earlier column when deciding whether the last one fits. It is the length of a timestamp.
const RESERVED_COLUMN_WIDTH: usize = 24;
/// Appended to the header row when columns are dropped.
const OMITTED_COLUMNS_MARKER: &str = " …";

/// The colour that highlights a cell on a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HighlightColour {
    Good,
    Warning,
    Bad,
}

/// Whether standard output is a terminal on which colours are enabled (https://no-color.org).
pub fn has_colours() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    std::io::stdout().is_terminal() && !is_set("NO_COLOR") && !dumb
}

/// Returns the terminal's width in columns, or `None` if standard output is not a terminal.
fn terminal_width() -> Option<usize> {
    if !std::io::stdout().is_terminal() {
        return None;
    }
    terminal_size::terminal_size().map(|(width, _)| usize::from(width.0))
}

/// Wraps `text` in the ANSI colour of `highlight`, if `colours` is set.
pub fn highlighted(text: &str, highlight: HighlightColour, colours: bool) -> String {
    if !colours {
        return text.to_owned();
    }
    let code = match highlight {
        HighlightColour::Good => "32",
        HighlightColour::Warning => "33",
        HighlightColour::Bad => "31",
    };
    format!("\x1b[{code}m{text}\x1b[0m")
}

/// The text of a table cell, with an optional highlight.
#[derive(Clone, Debug)]
pub struct TableCell {
    text: String,
    highlight: Option<HighlightColour>,
}

impl TableCell {
    pub fn highlighted(text: impl Into<String>, highlight: Option<HighlightColour>) -> Self {
        Self {
            text: text.into(),
            highlight,
        }
    }
}

impl<T: Into<String>> From<T> for TableCell {
    fn from(text: T) -> Self {
        Self::highlighted(text, None)
    }
}

/// A table with a header row, rendered through `Display`.
pub struct TextTable {
    header: Vec<String>,
    rows: Vec<Vec<TableCell>>,
    width: Option<usize>,
    colours: bool,
}

impl TextTable {
    pub fn new(header: &[&str]) -> Self {
        Self {
            header: header.iter().map(|title| title.to_uppercase()).collect(),
            rows: Vec::new(),
            width: terminal_width(),
            colours: has_colours(),
        }
    }

    pub fn add_row<C: Into<TableCell>>(&mut self, cells: impl IntoIterator<Item = C>) {
        self.rows.push(cells.into_iter().map(Into::into).collect());
    }

    /// Returns the widths of the columns that fit. On a narrow terminal the last columns are dropped, then the widest are
    /// truncated. JSON output has the full data.
    fn widths(&self) -> Vec<usize> {
        let mut widths: Vec<_> = self.header.iter().map(|title| char_count(title)).collect();
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(char_count(&cell.text));
            }
        }
        let Some(mut limit) = self.width else {
            return widths;
        };
        let column_count = widths.len();
        while let [others @ .., last] = widths.as_slice()
            && others.len() > 1
        {
            let before: usize = others
                .iter()
                .map(|it| (*it).min(RESERVED_COLUMN_WIDTH) + COLUMN_GAP.len())
                .sum();
            if before + (*last).min(MIN_LAST_COLUMN_WIDTH) <= limit {
                break;
            }
            if widths.len() == column_count {
                limit = limit.saturating_sub(char_count(OMITTED_COLUMNS_MARKER));
            }
            widths.pop();
        }
        let gaps = COLUMN_GAP.len() * widths.len().saturating_sub(1);
        while widths.iter().sum::<usize>() + gaps > limit {
            let widest = widths.iter_mut().max_by_key(|width| **width);
            match widest {
                Some(width) if *width > MIN_COLUMN_WIDTH => *width -= 1,
                _ => break,
            }
        }
        widths
    }
}

fn char_count(text: &str) -> usize {
    text.chars().count()
}

/// Truncates `text` to `width` characters, ending it with an ellipsis if anything was cut.
fn truncate(text: &str, width: usize) -> String {
    if char_count(text) <= width {
        return text.to_owned();
    }
    let prefix: String = text.chars().take(width.saturating_sub(1)).collect();
    format!("{prefix}…")
}

impl fmt::Display for TextTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let widths = self.widths();
        let header: Vec<TableCell> = self.header.iter().map(|it| it.as_str().into()).collect();
        for (index, row) in std::iter::once(&header).chain(&self.rows).enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            let last = widths.len().saturating_sub(1);
            for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
                // Log lines and messages may contain line breaks, which would break the row.
                let text = truncate(&cell.text.replace(['\n', '\r'], " "), *width);
                let pad = if column == last {
                    0
                } else {
                    width - char_count(&text) + COLUMN_GAP.len()
                };
                match cell.highlight {
                    Some(highlight) => f.write_str(&highlighted(&text, highlight, self.colours))?,
                    None => f.write_str(&text)?,
                }
                write!(f, "{:pad$}", "")?;
            }
            if index == 0 && widths.len() < row.len() {
                f.write_str(OMITTED_COLUMNS_MARKER)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(width: Option<usize>, colours: bool) -> String {
        let mut table = TextTable::new(&["name", "state", "address"]);
        (table.width, table.colours) = (width, colours);
        let good = TableCell::highlighted("active", Some(HighlightColour::Good));
        table.add_row([
            TableCell::from("nöde-1"),
            good,
            "192.168.100.100:8080".into(),
        ]);
        table.add_row(["n", "down", "-"]);
        table.to_string()
    }

    #[test]
    fn columns_are_aligned_and_nothing_is_cut_or_coloured_off_a_terminal() {
        assert_eq!(
            table(None, false),
            "NAME    STATE   ADDRESS\nnöde-1  active  192.168.100.100:8080\nn       down    -"
        );
    }

    #[test]
    fn a_narrow_terminal_cuts_the_widest_column_and_colours_keep_the_columns() {
        let text = table(Some(28), true);
        assert!(text.contains("192.168.100…"), "{text}");
        assert!(text.contains("\x1b[32mactive\x1b[0m  "), "{text}");
        let plain = text.replace("\x1b[32m", "").replace("\x1b[0m", "");
        assert!(plain.lines().all(|line| char_count(line) <= 28), "{plain}");
    }

    #[test]
    fn columns_too_narrow_to_be_useful_are_dropped_and_the_header_marks_it() {
        assert_eq!(
            table(Some(24), false),
            "NAME    STATE …\nnöde-1  active\nn       down"
        );
        let mut wide = TextTable::new(&["endpoint", "calls"]);
        wide.width = Some(30);
        wide.add_row(["/a/very/long/path/that/goes/on/and/on", "1"]);
        assert!(wide.to_string().ends_with("…  1"), "{wide}");
    }
}
