//! Finds the route that gets the requests that match a pattern.
//!
//! It omits the cases in which the router redirects or rejects a request that a route matches, so it
//! may name a route too many. A test of the gateway checks that it misses none.

use std::collections::BTreeMap;

use crate::EndpointKey;
use crate::pattern::Segment::{Literal, Parameter, Rest};
use crate::pattern::{RoutePattern, Segment};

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
            let pattern = RoutePattern::from_key(key);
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
