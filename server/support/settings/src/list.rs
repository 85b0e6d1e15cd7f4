//! Parses list-valued settings, which can be written in several notations.

use crate::text::is_invisible;

/// Splits values into list items, in any of these notations: `a,b`, `a, b,`, one item per line, `["a", "b"]`, or one item per
/// value.
pub fn parse_list(values: &[String]) -> Vec<String> {
    let mut items = Vec::new();
    for text in values {
        let is_separator =
            |it: char| it.is_whitespace() || is_invisible(it) || ",;\"'".contains(it);
        let parts = without_brackets(text.trim()).split(is_separator);
        items.extend(parts.filter(|it| !it.is_empty()).map(str::to_owned));
    }
    items
}

/// Strips the brackets around a whole list. The brackets of an IPv6 address are preserved if more text follows them.
fn without_brackets(text: &str) -> &str {
    match text.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(inside) if !inside.contains(']') || inside.find('[') < inside.find(']') => inside,
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_taken_however_it_was_written() {
        for (text, items) in [
            ("a:1,b:2", &["a:1", "b:2"][..]),
            (" a:1, b:2, ", &["a:1", "b:2"]),
            ("a:1;b:2", &["a:1", "b:2"]),
            ("a:1\u{a0}b:2\n", &["a:1", "b:2"]),
            ("a:1\r\nb:2\r\n", &["a:1", "b:2"]),
            (r#"["a:1", "b:2"]"#, &["a:1", "b:2"]),
            ("[a:1]", &["a:1"]),
            ("[::1]:1,[::2]:2", &["[::1]:1", "[::2]:2"]),
            ("[[::1]:1, [::2]:2]", &["[::1]:1", "[::2]:2"]),
            ("[[::1]:1]", &["[::1]:1"]),
            ("[::1]:1, [::2]", &["[::1]:1", "[::2]"]),
            ("", &[]),
            (" , ", &[]),
        ] {
            assert_eq!(parse_list(&[text.to_owned()]), items, "{text:?}");
        }
        let several = ["a:1,".to_owned(), " b:2".to_owned()];
        assert_eq!(parse_list(&several), ["a:1", "b:2"]);
    }
}
