//! A route as the set of requests that it matches.

use std::borrow::Cow;
use std::cmp::Reverse;

use crate::{CATCH_ALL, EndpointKey};
use Segment::{Literal, Parameter, Rest};

/// The method and the path of a route, or of a set of requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoutePattern<'k>(pub(crate) Vec<Segment<'k>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Segment<'k> {
    Literal(&'k str),
    /// Any text after this prefix.
    Parameter(&'k str),
    /// One or more segments.
    Rest,
}

impl<'k> Segment<'k> {
    fn parse(text: &'k str) -> Self {
        if text == "*" {
            return Rest;
        }
        match text.find(['{', ':']) {
            Some(start) if !has_placeholder(text) => Parameter(&text[..start]),
            _ => Literal(text),
        }
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        match (self, other) {
            (Parameter(prefix), Literal(text)) => text.starts_with(prefix) && text != prefix,
            (Parameter(prefix), Parameter(longer)) => longer.starts_with(prefix),
            _ => self == Rest || self == other,
        }
    }

    fn specificity(self) -> usize {
        match self {
            Literal(_) => usize::MAX,
            Parameter(prefix) => prefix.len(),
            Rest => 0,
        }
    }
}

/// Whether a node fills a value into this part of a path.
pub fn has_placeholder(path: &str) -> bool {
    path.contains("${") || path.contains("{{")
}

/// Turns `/orders/{id}` into `/orders/{}`.
pub fn without_parameter_names(path: &str) -> Cow<'_, str> {
    if !path.contains(['{', ':']) {
        return path.into();
    }
    let segments = path.split('/').map(|text| match Segment::parse(text) {
        Parameter(prefix) => Cow::Owned(format!("{prefix}{{}}")),
        Literal(_) | Rest => Cow::Borrowed(text),
    });
    Vec::from_iter(segments).join("/").into()
}

impl<'k> RoutePattern<'k> {
    pub fn from_key((path, method): &'k EndpointKey) -> Self {
        Self::new(method, path)
    }

    /// Reads a route as the router does, which removes `//`, `.` and `..`.
    pub fn new(method: &'k str, path: &'k str) -> Self {
        if path == CATCH_ALL {
            return Self(vec![Parameter(""), Rest]);
        }
        let mut segments = vec![Literal(method)];
        for text in path.split('/') {
            match text {
                "" | "." => {}
                ".." => segments.truncate((segments.len() - 1).max(1)),
                _ => segments.push(Segment::parse(text)),
            }
        }
        if path.ends_with('/') {
            segments.push(Literal(""));
        }
        Self(segments)
    }

    /// Reads a path template of OpenAPI, in which only braces have a meaning.
    pub fn from_template(method: &'k str, template: &'k str) -> Self {
        let segments = template
            .split('/')
            .skip(1)
            .map(|text| match text.find('{') {
                Some(start) => Parameter(&text[..start]),
                None => Literal(text),
            });
        Self(std::iter::once(Literal(method)).chain(segments).collect())
    }

    /// Whether one request can match both patterns.
    pub fn overlaps(&self, other: &Self) -> bool {
        for (&own, &theirs) in self.0.iter().zip(&other.0) {
            if own == Rest || theirs == Rest {
                return true;
            }
            if !own.covers(theirs) && !theirs.covers(own) {
                return false;
            }
        }
        self.0.len() == other.0.len()
    }

    /// Whether this route gets the requests that match both.
    pub fn takes_precedence(&self, other: &Self) -> bool {
        self.precedence() < other.precedence()
    }

    pub(crate) fn is_literal(&self) -> bool {
        self.0.iter().all(|segment| matches!(segment, Literal(_)))
    }

    /// The requests that match both this pattern and one that overlaps it and is not longer.
    pub(crate) fn intersection(&self, other: &Self) -> Self {
        let mut segments = self.0.clone();
        for (own, &narrower) in segments.iter_mut().zip(&other.0) {
            if own.covers(narrower) {
                *own = narrower;
            }
        }
        Self(segments)
    }

    /// The lowest wins: an exact route, then the longest wildcard. Among equals, the first segment
    /// that is more specific decides.
    pub(crate) fn precedence(&self) -> impl Ord + use<> {
        let specificities = Vec::from_iter(self.0.iter().map(|segment| segment.specificity()));
        let is_wildcard = self.0.last() == Some(&Rest);
        (is_wildcard, Reverse((self.0.len(), specificities)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RouteEntry, Router, RoutingOptions, route_of_path};

    const ROUTES: [&str; 8] = [
        "/a/b", "/a/{x}", "/{x}/b", "/{x}/{y}", "/a/v{n}", "/a/*", "/{x}/*", "/a/b/*",
    ];
    const PATHS: [&str; 8] = [
        "/a/b", "/a/c", "/c/b", "/c/c", "/a/v1", "/a/b/c", "/a/c/c", "/c/c/c",
    ];

    fn router(patterns: &[&str]) -> Router {
        let entries = patterns.iter().map(|pattern| RouteEntry {
            method: "GET".to_owned(),
            pattern: (*pattern).to_owned(),
            route: route_of_path(pattern, true),
            serves_head: false,
        });
        Router::new(
            entries.collect(),
            Vec::new(),
            Vec::new(),
            RoutingOptions::default(),
        )
    }

    #[test]
    fn patterns_overlap_and_take_precedence_as_the_router_decides() {
        let matches = |route: &str, path: &str| router(&[route]).index_of("GET", path).is_some();
        for first in ROUTES {
            for second in ROUTES.into_iter().filter(|route| *route != first) {
                let own = RoutePattern::new("GET", first);
                let other = RoutePattern::new("GET", second);
                let shared = PATHS
                    .into_iter()
                    .find(|path| matches(first, path) && matches(second, path));
                assert_eq!(own.overlaps(&other), shared.is_some(), "{first} {second}");
                if let Some(path) = shared {
                    let winner = router(&[first, second]).index_of("GET", path);
                    assert_eq!(
                        own.takes_precedence(&other),
                        winner == Some(0),
                        "{first} {second}"
                    );
                }
            }
        }
    }
}
