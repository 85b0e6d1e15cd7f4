//! Finds the endpoint that served a new endpoint's requests before: the same route with other parameter names, or a wider one.

use std::collections::BTreeMap;

use serde_json::Value;

/// A path and a method.
pub(super) type EndpointKey = (String, String);

const PARAMETER: &str = "{}";

/// The old endpoint whose requests a new one gets.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Predecessor<'k> {
    /// Only the names of its parameters differ.
    Renamed(&'k EndpointKey),
    /// The new one takes a part of its requests, as `/users/me` does from `/users/{id}`.
    Shadowed(&'k EndpointKey),
}

/// By the key of each added endpoint that has one.
pub(super) fn predecessors<'k>(
    old: &'k BTreeMap<EndpointKey, Value>,
    new: &'k BTreeMap<EndpointKey, Value>,
) -> BTreeMap<&'k EndpointKey, Predecessor<'k>> {
    let with_parameters = old.keys().filter(|it| it.0.contains('{'));
    let candidates: Vec<_> = with_parameters.map(|it| (it, segments(it))).collect();
    let predecessor = |key: &'k EndpointKey| {
        let own = segments(key);
        let covers = |other: &[&str]| {
            let mut pairs = other.iter().zip(&own);
            other.len() == own.len() && pairs.all(|(a, b)| a == b || *a == PARAMETER)
        };
        let covering = candidates
            .iter()
            .filter(|it| it.0.1 == key.1 && covers(&it.1));
        let parameters = |it: &[&str]| it.iter().filter(|it| **it == PARAMETER).count();
        let (found, route) = covering.min_by_key(|it| parameters(&it.1))?;
        Some(if *route == own && !new.contains_key(*found) {
            (key, Predecessor::Renamed(found))
        } else {
            (key, Predecessor::Shadowed(found))
        })
    };
    let added = new.keys().filter(|it| !old.contains_key(*it));
    added.filter_map(predecessor).collect()
}

/// The wider route that gets the requests of each removed endpoint, as `/users/{id}` does those of `/users/export`.
pub(super) fn successors<'k>(
    old: &'k BTreeMap<EndpointKey, Value>,
    new: &'k BTreeMap<EndpointKey, Value>,
) -> impl Iterator<Item = (&'k EndpointKey, &'k EndpointKey)> {
    let reversed = predecessors(new, old).into_iter();
    reversed.filter_map(|(removed, found)| match found {
        Predecessor::Shadowed(wider) => Some((removed, wider)),
        Predecessor::Renamed(_) => None,
    })
}

fn segments((path, _): &EndpointKey) -> Vec<&str> {
    let segments = path.split('/');
    let segments = segments.map(|it| if it.starts_with('{') { PARAMETER } else { it });
    segments.collect()
}
