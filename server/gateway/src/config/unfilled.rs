//! Variables and templates that nobody has filled in.

/// What stands in a text instead of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfilled<'t> {
    /// As written: `$PORT` or `${PORT}`.
    Variable(&'t str),
    /// `{{ … }}`.
    Template,
}

impl Unfilled<'_> {
    /// What it is, and what to do.
    pub fn message(self) -> String {
        match self {
            Unfilled::Variable(name) => format!(
                "an unsubstituted variable: `{name}`; write its value, or leave it to the nodes: \"${{NAME}}\" (\"${{json:NAME}}\" for a number) and `config publish --variables`"
            ),
            Unfilled::Template => {
                "an unrendered template: publish its directory (`config publish DIR`), or use what KrakenD makes of it (FC_ENABLE=1, FC_OUT=FILE)".to_owned()
            }
        }
    }
}

/// The first variable or template in a text.
pub fn variable_in(text: &str) -> Option<Unfilled<'_>> {
    if text.contains("{{") {
        return Some(Unfilled::Template);
    }
    text.match_indices('$')
        .find_map(|(at, _)| variable_at(&text[at..]))
}

/// The variable that begins a text.
pub fn variable_at(text: &str) -> Option<Unfilled<'_>> {
    let rest = text.strip_prefix('$')?;
    let inner = rest.strip_prefix('{').unwrap_or(rest);
    let length = inner
        .find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .unwrap_or(inner.len());
    let name = &inner[..length];
    if !name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
        return None;
    }
    let braced = inner.len() < rest.len();
    let end = match braced {
        false => 1 + length,
        // With what stands behind the name, as in ${PORT:-8080}.
        true => text.find('}')? + 1,
    };
    Some(Unfilled::Variable(&text[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_and_templates_are_told_from_text() {
        for (text, found) in [
            ("$PORT,", Some(Unfilled::Variable("$PORT"))),
            (
                "http://${HOST:-a}:80",
                Some(Unfilled::Variable("${HOST:-a}")),
            ),
            ("{{ .port }}", Some(Unfilled::Template)),
            ("costs 5$", None),
            ("$1.00 ${", None),
        ] {
            assert_eq!(variable_in(text), found, "{text}");
        }
    }
}
