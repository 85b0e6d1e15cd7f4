//! Finds the old endpoint that used to serve a new endpoint's requests: the same route with other parameter names, or a wider one.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::{CATCH_ALL, EndpointKey};

const PARAMETER: &str = "{";
const WILDCARD: &str = "*";

/// The old endpoint whose requests a new one gets.
#[derive(Debug, PartialEq, Eq)]
pub enum RoutePredecessor<'k> {
    /// The old route differs only in the names of its parameters.
    Renamed(&'k EndpointKey),
    /// The new route takes over some of the old route's requests, as `/users/me` does from `/users/{id}`.
    Shadowed(&'k EndpointKey),
}

/// Maps each added endpoint to its predecessor, if it has one.
pub fn predecessors<'k, V>(
    old: &'k BTreeMap<EndpointKey, V>,
    new: &'k BTreeMap<EndpointKey, V>,
) -> BTreeMap<&'k EndpointKey, RoutePredecessor<'k>> {
    let mut wide_routes = RouteTrie::default();
    for key in old.keys() {
        if key.0.contains(['{', ':', '*']) || key.0 == CATCH_ALL {
            wide_routes.insert(key);
        }
    }
    let predecessor = |key: &'k EndpointKey| {
        let own = segments(key);
        let covering = wide_routes
            .covering(&own)
            .filter(|(path, method)| *method == key.1 || path == CATCH_ALL);
        let found = covering.min_by_key(|other| (width(&segments(other)), *other))?;
        if segments(found) == own && !new.contains_key(found) {
            return Some((key, RoutePredecessor::Renamed(found)));
        }
        Some((key, RoutePredecessor::Shadowed(found)))
    };
    let added = new.keys().filter(|it| !old.contains_key(*it));
    added.filter_map(predecessor).collect()
}

/// Maps each old endpoint to the new one that differs only in the names of its parameters.
pub fn renames<'k>(
    predecessors: &BTreeMap<&'k EndpointKey, RoutePredecessor<'k>>,
) -> BTreeMap<&'k EndpointKey, &'k EndpointKey> {
    let mut renames = BTreeMap::new();
    for (&key, predecessor) in predecessors {
        if let RoutePredecessor::Renamed(former) = *predecessor {
            renames.entry(former).or_insert(key);
        }
    }
    renames
}

/// Maps each removed endpoint to the wider route that now receives its requests, such as `/users/export` to `/users/{id}`.
pub fn successors<'k, V>(
    old: &'k BTreeMap<EndpointKey, V>,
    new: &'k BTreeMap<EndpointKey, V>,
) -> impl Iterator<Item = (&'k EndpointKey, &'k EndpointKey)> {
    let reversed = predecessors(new, old).into_iter();
    reversed.filter_map(|(removed, found)| match found {
        RoutePredecessor::Shadowed(wider) => Some((removed, wider)),
        RoutePredecessor::Renamed(_) => None,
    })
}

/// Routes by their segments, so that a lookup visits only those that match. A node is a number, and the root is 0.
#[derive(Default)]
struct RouteTrie<'k> {
    children: BTreeMap<(usize, &'k str), usize>,
    routes: BTreeMap<usize, Vec<&'k EndpointKey>>,
}

impl<'k> RouteTrie<'k> {
    fn insert(&mut self, key: &'k EndpointKey) {
        let mut node = 0;
        for segment in segments(key) {
            let unused = self.children.len() + 1;
            node = *self.children.entry((node, segment)).or_insert(unused);
        }
        self.routes.entry(node).or_default().push(key);
    }

    /// The routes that match every path that `route` does.
    fn covering(&self, route: &[&'k str]) -> impl Iterator<Item = &'k EndpointKey> {
        let child = |node, segment| self.children.get(&(node, segment)).copied();
        let mut wildcards = Vec::new();
        let mut reached = vec![0];
        for &segment in route {
            for node in std::mem::take(&mut reached) {
                wildcards.extend(child(node, WILDCARD));
                reached.extend(child(node, segment));
                if segment != WILDCARD && segment != PARAMETER {
                    reached.extend(child(node, PARAMETER));
                }
            }
        }
        let ends = reached.into_iter().chain(wildcards);
        ends.filter_map(|node| self.routes.get(&node))
            .flatten()
            .copied()
    }
}

/// Sort key for route precedence: of several routes that match a path, the narrowest gets the request.
fn width(route: &[&str]) -> (bool, Reverse<usize>, usize) {
    let parameters = route.iter().filter(|it| **it == PARAMETER).count();
    (
        route.last() == Some(&WILDCARD),
        Reverse(route.len()),
        parameters,
    )
}

fn segments((path, _): &EndpointKey) -> Vec<&str> {
    if path == CATCH_ALL {
        return vec!["", WILDCARD];
    }
    let segments = path.split('/').map(|segment| match segment.find('{') {
        _ if segment.starts_with(':') => PARAMETER,
        Some(brace) if !segment.contains("${") => &segment[..=brace],
        _ => segment,
    });
    segments.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(paths: &[&str]) -> BTreeMap<EndpointKey, ()> {
        paths
            .iter()
            .map(|it| (((*it).into(), "GET".into()), ()))
            .collect()
    }

    #[test]
    fn the_narrowest_remaining_route_gets_a_removed_endpoint_s_requests() {
        let remaining = [CATCH_ALL, "/v1/*", "/v1/users/*", "/v1/users/{id}"];
        for (removed, successor) in [
            ("/v1/users/me", "/v1/users/{id}"),
            ("/v1/users/me/*", "/v1/users/*"),
            ("/v1/orders/{id}", "/v1/*"),
            ("/v1", CATCH_ALL),
        ] {
            let (old, new) = (
                endpoints(&[&remaining[..], &[removed]].concat()),
                endpoints(&remaining),
            );
            let found: Vec<_> = successors(&old, &new).map(|it| it.1.0.as_str()).collect();
            assert_eq!(found, [successor], "{removed}");
        }
    }
}
