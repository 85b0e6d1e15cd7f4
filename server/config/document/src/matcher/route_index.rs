//! A model of the router that works on patterns: which route gets the requests that match a pattern.
//!
//! It omits the cases in which the router redirects or rejects a request that a route matches, so it
//! may name a route too many. A test of the gateway checks that it misses none.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::{CATCH_ALL, EndpointKey};
use Segment::{Literal, Parameter, Rest};

/// The method and the path of a route, or of a set of requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoutePattern<'k>(Vec<Segment<'k>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Segment<'k> {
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

    fn covers(self, other: Self) -> bool {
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
pub(crate) fn has_placeholder(path: &str) -> bool {
    path.contains("${") || path.contains("{{")
}

impl<'k> RoutePattern<'k> {
    /// Reads a route as the router does, which removes `//`, `.` and `..`.
    pub fn new((path, method): &'k EndpointKey) -> Self {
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

    fn is_literal(&self) -> bool {
        self.0.iter().all(|segment| matches!(segment, Literal(_)))
    }

    /// The requests that match both this pattern and one that overlaps it and is not longer.
    fn intersection(&self, other: &Self) -> Self {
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
    fn precedence(&self) -> impl Ord + use<> {
        let specificities = Vec::from_iter(self.0.iter().map(|segment| segment.specificity()));
        let is_wildcard = self.0.last() == Some(&Rest);
        (is_wildcard, Reverse((self.0.len(), specificities)))
    }
}

/// The routes of a document. Those with a parameter or a wildcard form a trie, whose root is node 0.
#[derive(Default)]
pub struct RouteIndex<'k> {
    keys: BTreeMap<RoutePattern<'k>, &'k EndpointKey>,
    children: BTreeMap<(usize, Segment<'k>), usize>,
    ends: BTreeMap<usize, RoutePattern<'k>>,
}

impl<'k> RouteIndex<'k> {
    pub fn new(keys: impl Iterator<Item = &'k EndpointKey>) -> Self {
        let mut index = Self::default();
        for key in keys {
            let pattern = RoutePattern::new(key);
            if !pattern.is_literal() {
                let mut node = 0;
                for &segment in &pattern.0 {
                    let unused = index.children.len() + 1;
                    node = *index.children.entry((node, segment)).or_insert(unused);
                }
                index.ends.insert(node, pattern.clone());
            }
            index.keys.entry(pattern).or_insert(key);
        }
        index
    }

    /// The route that gets the `requests`, except for those that a narrower route takes.
    pub fn route_of(&self, requests: &RoutePattern<'k>) -> Option<&'k EndpointKey> {
        if let Some(key) = self.keys.get(requests) {
            return Some(key);
        }
        let covering = self.search(requests, &mut 0).into_iter();
        let winner = covering.min_by_key(|route| route.precedence())?;
        self.keys.get(winner).copied()
    }

    /// The requests that `route` shares with each route that has a parameter or a wildcard, and is not
    /// longer. Each step to a narrower segment costs one of `steps_left`.
    pub fn overlaps(
        &self,
        route: &RoutePattern<'k>,
        steps_left: &mut usize,
    ) -> Vec<RoutePattern<'k>> {
        let overlapping = self.search(route, steps_left).into_iter();
        overlapping.map(|other| route.intersection(other)).collect()
    }

    /// Finds the routes that cover `route`, and while `steps_left` last also those that overlap it.
    fn search(&self, route: &RoutePattern<'k>, steps_left: &mut usize) -> Vec<&RoutePattern<'k>> {
        let mut wildcards = Vec::new();
        let mut reached = vec![0];
        for &own in &route.0 {
            for node in std::mem::take(&mut reached) {
                if let Literal(_) = own {
                    reached.extend(self.children.get(&(node, own)));
                }
                let wide = self.children.range((node, Parameter(""))..=(node, Rest));
                for (&(_, segment), &child) in wide {
                    if segment == Rest {
                        wildcards.push(child);
                    } else if segment.covers(own) {
                        reached.push(child);
                    }
                }
                if let Parameter(_) = own {
                    let all = self.children.range((node, Literal(""))..(node, Rest));
                    let others = all.filter(|((_, segment), _)| *segment != own);
                    for (&(_, segment), &child) in others.take(*steps_left) {
                        *steps_left -= 1;
                        if own.covers(segment) {
                            reached.push(child);
                        }
                    }
                }
            }
        }
        let nodes = reached.into_iter().chain(wildcards);
        nodes.filter_map(|node| self.ends.get(&node)).collect()
    }
}
