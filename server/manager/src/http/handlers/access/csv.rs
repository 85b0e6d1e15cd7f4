//! Writes a CSV cell that a spreadsheet reads as text.

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// Quotes alone do not keep a spreadsheet from evaluating or converting a cell, but an apostrophe does.
pub fn text_cell(text: &str) -> String {
    let apostrophe = if is_plain_text(text) { "" } else { "'" };
    if text.contains([',', ';', '"', '\t', '\r', '\n']) {
        // Some locales split at semicolons and ignore the quotes within a line.
        let escaped = text.replace('"', "\"\"").replace(';', ";'");
        return format!("\"{apostrophe}{escaped}\"");
    }
    format!("{apostrophe}{text}")
}

/// False for anything that may be a formula, a number, a truth value or a date such as `mar-1`.
fn is_plain_text(text: &str) -> bool {
    if text.starts_with(['/', '*']) {
        return true;
    }
    let lowercase = text.to_ascii_lowercase();
    let rest = lowercase.trim_start_matches(|character: char| character.is_ascii_alphabetic());
    let word = &lowercase[..lowercase.len() - rest.len()];
    let is_month = word.len() >= 3 && MONTHS.iter().any(|month| month.starts_with(word));
    let is_date = is_month && !rest.is_empty() && !rest.contains(char::is_alphabetic);
    !word.is_empty() && !is_date && !matches!(lowercase.as_str(), "true" | "false")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cell_that_a_spreadsheet_would_convert_gets_an_apostrophe() {
        for plain in [
            "acme",
            "mars-2",
            "march-labs",
            "may",
            "ada@example.org",
            "/orders/{id}",
        ] {
            assert_eq!(text_cell(plain), plain);
        }
        for converted in [
            "007", "1e5", "2027-01", "SEPT2", "mar-1", "True", "=1+1", "+a", "-a", "@a",
        ] {
            assert_eq!(text_cell(converted), format!("'{converted}"));
        }
        assert_eq!(text_cell("/a,\"b\";=1"), "\"/a,\"\"b\"\";'=1\"");
    }
}
