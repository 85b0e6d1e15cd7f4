//! A configured list of names, such as `input_headers` or `allow_origins`, as KrakenD reads it.

use crate::{InputKind, InputName, NameMatch};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameList {
    kind: InputKind,
    entries: Vec<String>,
}

impl NameList {
    /// The list of an endpoint, or of CORS. An empty one has KrakenD's default.
    pub fn new<'a>(kind: InputKind, configured: impl IntoIterator<Item = &'a str>) -> Self {
        let mut configured = Vec::from_iter(configured);
        if configured.is_empty() {
            configured = match kind {
                InputKind::Header => vec!["Content-Type"],
                InputKind::Query => Vec::new(),
                InputKind::CorsMethod => vec!["GET", "POST", "HEAD"],
                InputKind::CorsOrigin | InputKind::CorsHeader => vec!["*"],
            };
        }
        let names = configured.iter().map(|text| InputName::new(kind, text));
        Self {
            kind,
            entries: names.map(|name| name.text).collect(),
        }
    }

    /// A backend's list, in which `*` is no wildcard. An empty one restricts nothing, and gives `None`.
    pub fn of_backend<'a>(
        kind: InputKind,
        configured: impl IntoIterator<Item = &'a str>,
    ) -> Option<Self> {
        let mut configured = configured.into_iter().peekable();
        configured.peek()?;
        let mut list = Self::new(kind, configured);
        list.entries.retain(|entry| entry != "*");
        Some(list)
    }

    pub fn kind(&self) -> InputKind {
        self.kind
    }

    /// The names that the list spells out.
    pub fn listed(&self) -> impl Iterator<Item = InputName> {
        let literal = self.entries.iter().filter(|entry| !entry.contains('*'));
        literal.map(|entry| InputName::new(self.kind, entry))
    }

    /// `text` is that of an [`InputName`]. Returns `None` if the list does not accept it.
    pub fn find(&self, text: &str) -> Option<NameMatch> {
        let matches_pattern = |entry: &String| match (self.kind, entry.split_once('*')) {
            (InputKind::CorsMethod, _) | (_, None) => false,
            (InputKind::CorsOrigin, Some((prefix, suffix))) => {
                let rest = text.strip_prefix(prefix);
                rest.is_some_and(|rest| rest.ends_with(suffix))
            }
            _ => entry == "*",
        };
        if text != "*" && self.entries.iter().any(|entry| entry == text) {
            return Some(NameMatch::Listed);
        }
        if self.entries.iter().any(matches_pattern) {
            return Some(NameMatch::Wildcard);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::InputKind::{CorsHeader, CorsMethod, CorsOrigin, Header, Query};
    use super::NameMatch::{Listed, Wildcard};
    use super::*;

    #[test]
    fn lists_have_the_defaults_the_case_and_the_wildcards_of_krakend() {
        for (kind, configured, sent, expected) in [
            (Header, &[][..], "content-type", Some(Listed)),
            (Header, &["X-A"], "Content-Type", None),
            (Header, &["X-A", "*"], "x-a", Some(Listed)),
            (Header, &["X-*"], "x-a", None),
            (Query, &[], "page", None),
            (Query, &["Page"], "page", None),
            (Query, &["*"], "page", Some(Wildcard)),
            (CorsMethod, &[], "POST", Some(Listed)),
            (CorsMethod, &["*"], "PUT", None),
            (CorsHeader, &[], "x-a", Some(Wildcard)),
            (CorsOrigin, &["https://*.a"], "https://B.a", Some(Wildcard)),
            (CorsOrigin, &["https://*.a"], "https://a", None),
        ] {
            let list = NameList::new(kind, configured.iter().copied());
            let found = list.find(&InputName::new(kind, sent).text);
            assert_eq!(found, expected, "{kind:?} {configured:?} {sent}");
        }
    }
}
