//! Finds the old endpoint that used to serve a new endpoint's requests: the same route with other parameter names, or a wider one.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use krakend_gateway::CATCH_ALL;
use serde_json::Value;

/// Identifies an endpoint by its path and method.
pub(super) type EndpointKey = (String, String);

const PARAMETER: &str = "{}";
const WILDCARD: &str = "*";

/// The old endpoint whose requests a new one gets.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RoutePredecessor<'k> {
    /// The old route differs only in the names of its parameters.
    Renamed(&'k EndpointKey),
    /// The new route takes over some of the old route's requests, as `/users/me` does from `/users/{id}`.
    Shadowed(&'k EndpointKey),
}

/// Maps each added endpoint to its predecessor, if it has one.
pub(super) fn predecessors<'k>(
    old: &'k BTreeMap<EndpointKey, Value>,
    new: &'k BTreeMap<EndpointKey, Value>,
) -> BTreeMap<&'k EndpointKey, RoutePredecessor<'k>> {
    let wide = old
        .keys()
        .filter(|it| it.0.contains(['{', '*']) || it.0 == CATCH_ALL);
    let candidates: Vec<_> = wide.map(|it| (it, segments(it))).collect();
    let predecessor = |key: &'k EndpointKey| {
        let own = segments(key);
        let covering = candidates.iter().filter(|(other, route)| {
            (other.1 == key.1 || other.0 == CATCH_ALL) && covers(route, &own)
        });
        let (found, route) = covering.min_by_key(|it| width(&it.1))?;
        Some(if *route == own && !new.contains_key(*found) {
            (key, RoutePredecessor::Renamed(found))
        } else {
            (key, RoutePredecessor::Shadowed(found))
        })
    };
    let added = new.keys().filter(|it| !old.contains_key(*it));
    added.filter_map(predecessor).collect()
}

/// The key that an old endpoint has in the new version, if only the names of its parameters differ.
pub(super) fn renamed<'k>(
    predecessors: &BTreeMap<&'k EndpointKey, RoutePredecessor<'k>>,
    former: &'k EndpointKey,
) -> &'k EndpointKey {
    let found = predecessors
        .iter()
        .find(|it| *it.1 == RoutePredecessor::Renamed(former));
    found.map_or(former, |it| it.0)
}

/// Maps each removed endpoint to the wider route that now receives its requests, such as `/users/export` to `/users/{id}`.
pub(super) fn successors<'k>(
    old: &'k BTreeMap<EndpointKey, Value>,
    new: &'k BTreeMap<EndpointKey, Value>,
) -> impl Iterator<Item = (&'k EndpointKey, &'k EndpointKey)> {
    let reversed = predecessors(new, old).into_iter();
    reversed.filter_map(|(removed, found)| match found {
        RoutePredecessor::Shadowed(wider) => Some((removed, wider)),
        RoutePredecessor::Renamed(_) => None,
    })
}

/// Whether the route `wider` matches every path that `other` does.
fn covers(wider: &[&str], other: &[&str]) -> bool {
    let (prefix, is_long_enough) = match wider.split_last() {
        Some((&WILDCARD, prefix)) => (prefix, other.len() > prefix.len()),
        _ => (wider, other.len() == wider.len()),
    };
    let mut pairs = prefix.iter().zip(other);
    is_long_enough && pairs.all(|(a, b)| a == b || (*a == PARAMETER && *b != WILDCARD))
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
    let segments = path.split('/');
    let segments = segments.map(|it| if it.starts_with('{') { PARAMETER } else { it });
    segments.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(paths: &[&str]) -> BTreeMap<EndpointKey, Value> {
        paths
            .iter()
            .map(|it| (((*it).into(), "GET".into()), Value::Null))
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
