//! A backend's `url_pattern`.

use http::uri::PathAndQuery;
use krakend_routing::is_name_char;

/// A part of a [`UrlPattern`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UrlPatternPart {
    Literal(String),
    /// A parameter in the path.
    Path(String),
    /// A parameter in the query string.
    Query(String),
}

/// A backend's `url_pattern`, split into literals and parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UrlPattern {
    pub parts: Vec<UrlPatternPart>,
}

impl UrlPattern {
    /// Whether the pattern has no parameters, and so is the same for every request.
    pub fn is_fixed(&self) -> bool {
        let is_literal = |part: &UrlPatternPart| matches!(part, UrlPatternPart::Literal(_));
        self.parts.iter().all(is_literal)
    }

    /// Splits a pattern at its `{parameters}`; braces around anything else are literal, as with KrakenD.
    pub fn compile(pattern: &str) -> Self {
        let mut parts = Vec::new();
        let mut literal = String::new();
        let mut in_query = false;
        let mut rest = pattern;
        while let Some(open) = rest.find('{') {
            let name = rest[open + 1..]
                .find('}')
                .map(|close| &rest[open + 1..open + 1 + close]);
            let name = name.filter(|name| !name.is_empty() && name.chars().all(is_name_char));
            literal.push_str(&rest[..open]);
            in_query |= rest[..open].contains('?');
            match name {
                Some(name) => {
                    parts.push(UrlPatternPart::Literal(std::mem::take(&mut literal)));
                    let name_owned = name.to_owned();
                    parts.push(if in_query {
                        UrlPatternPart::Query(name_owned)
                    } else {
                        UrlPatternPart::Path(name_owned)
                    });
                    rest = &rest[open + name.len() + 2..];
                }
                None => {
                    literal.push('{');
                    rest = &rest[open + 1..];
                }
            }
        }
        literal.push_str(rest);
        parts.push(UrlPatternPart::Literal(literal));
        parts.retain(|part| !matches!(part, UrlPatternPart::Literal(text) if text.is_empty()));
        UrlPattern { parts }
    }

    /// The names of the pattern's parameters.
    pub fn parameters(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            UrlPatternPart::Literal(_) => None,
            UrlPatternPart::Path(name) | UrlPatternPart::Query(name) => Some(name.as_str()),
        })
    }

    /// The pattern with `{{.Name}}` placeholders, as KrakenD prints it in messages.
    pub fn to_go_template(&self) -> String {
        let parts = self.parts.iter().map(|part| match part {
            UrlPatternPart::Literal(text) => text.clone(),
            UrlPatternPart::Path(name) | UrlPatternPart::Query(name) => placeholder(name),
        });
        parts.collect()
    }

    /// Whether the pattern gives a path that can be requested.
    pub fn is_valid(&self) -> bool {
        let sample: String = self
            .parts
            .iter()
            .map(|part| match part {
                UrlPatternPart::Literal(text) => text.as_str(),
                UrlPatternPart::Path(_) | UrlPatternPart::Query(_) => "x",
            })
            .collect();
        !sample.contains('#') && PathAndQuery::try_from(sample).is_ok()
    }
}

/// KrakenD's placeholder for a parameter, such as `{{.Id}}`. It is sent to the backend literally if nothing fills it.
pub fn placeholder(name: &str) -> String {
    let mut chars = name.chars();
    let first = chars.next().map(|first| first.to_ascii_uppercase());
    format!("{{{{.{}{}}}}}", first.unwrap_or_default(), chars.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_split_at_their_parameters() {
        let pattern = UrlPattern::compile("/u/{id}/x?q={q}&z=1");
        let names: Vec<_> = pattern.parameters().collect();
        assert_eq!(names, ["id", "q"]);
        assert_eq!(pattern.parts[1], UrlPatternPart::Path("id".into()));
        assert_eq!(pattern.parts[3], UrlPatternPart::Query("q".into()));
        assert!(pattern.is_valid());
    }
}
