//! Pairs the endpoints of two documents. [`pair_endpoints`] finds an endpoint's former self, and
//! [`RouteTransfers`] finds the endpoints between which requests move.

mod transfers;

use std::collections::HashMap;

use serde_json::Value;

use crate::view::{backends, endpoint_key, namespaces_of, route, text};
use EndpointTrait::{FirstBackendPath, LastSegments, Method, Path};
pub use transfers::{RouteTransfer, RouteTransfers, TransferKind};

/// The traits that a moved endpoint may have kept, strongest evidence first.
const EVIDENCE: [&[EndpointTrait]; 7] = [
    &[Method, LastSegments(2), FirstBackendPath],
    &[Method, LastSegments(1), FirstBackendPath],
    &[Path, FirstBackendPath],
    &[Method, FirstBackendPath],
    &[Path],
    &[Method, LastSegments(2)],
    &[Method, LastSegments(1)],
];
/// These pair unrelated endpoints, so that a rewritten one cannot lose a protection unnoticed.
const GUESSES: [&[EndpointTrait]; 2] = [&[Method], &[]];

/// How the two documents are related.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatchMode {
    /// Two versions. A person reviews the result, so a wrong pair costs little.
    Version,
    /// A template's preview, in which `${…}` stands for any text, and a node's rendering. A wrong
    /// pair refuses a version, so methods must be equal, and pairs are guessed only if as many
    /// endpoints are added as removed.
    Rendering,
}

/// An endpoint and its former self.
#[derive(Clone, Copy, Debug)]
pub struct EndpointPair<'v> {
    pub old: &'v Value,
    pub new: &'v Value,
}

impl EndpointPair<'_> {
    /// Whether nothing but the method, at most, relates the two.
    pub fn is_guess(&self) -> bool {
        let mut evidence = EVIDENCE.iter();
        !evidence.any(|traits| signature(traits, self.old) == signature(traits, self.new))
    }
}

/// Pairs each new endpoint with the old one of the same route, or else with the removed one that it
/// resembles most. Endpoints that resemble each other equally are paired in the order given.
pub fn pair_endpoints<'v>(
    old: &[&'v Value],
    new: &[&'v Value],
    mode: MatchMode,
) -> Vec<EndpointPair<'v>> {
    let mut matcher = EndpointMatcher {
        old,
        new,
        mode,
        origins: vec![None; new.len()],
    };
    matcher.pair_copies(&matcher.unpaired_old(), &route);
    let removed = matcher.unpaired_old();
    let added_count = matcher
        .origins
        .iter()
        .filter(|origin| origin.is_none())
        .count();

    let mut rounds = EVIDENCE.to_vec();
    if mode == MatchMode::Version || removed.len() == added_count {
        rounds.extend(GUESSES);
    }
    for traits in rounds {
        if mode == MatchMode::Version || traits.contains(&Method) {
            matcher.pair_one_to_one(&|endpoint| signature(traits, endpoint));
        }
    }
    // One endpoint may have become several.
    for traits in EVIDENCE.iter().filter(|traits| traits.contains(&Method)) {
        matcher.pair_copies(&removed, &|endpoint| signature(traits, endpoint));
    }
    let origins = matcher.origins.into_iter().zip(new);
    origins
        .filter_map(|(origin, new)| {
            Some(EndpointPair {
                old: old[origin?],
                new,
            })
        })
        .collect()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EndpointTrait {
    Method,
    Path,
    /// So many of the path's last segments, not counting parameters.
    LastSegments(usize),
    FirstBackendPath,
}

/// A text that is equal for endpoints that share all of `traits`.
fn signature(traits: &[EndpointTrait], endpoint: &Value) -> String {
    let (path, method) = endpoint_key(endpoint);
    let mut parts = Vec::new();
    for kept in traits {
        match *kept {
            Method => parts.push(method.as_str()),
            Path => parts.push(&path),
            LastSegments(count) => {
                let is_literal = |segment: &&str| !segment.is_empty() && !segment.starts_with('{');
                parts.extend(path.rsplit('/').filter(is_literal).take(count));
            }
            FirstBackendPath => parts.extend(
                backends(endpoint)
                    .take(1)
                    .map(|backend| text(backend, "url_pattern")),
            ),
        }
    }
    parts.join(" ")
}

struct EndpointMatcher<'m> {
    old: &'m [&'m Value],
    new: &'m [&'m Value],
    mode: MatchMode,
    /// For each new endpoint, the index of the old one that it is paired with.
    origins: Vec<Option<usize>>,
}

/// The indexes of endpoints with the same signature. `old` is never empty.
#[derive(Default)]
struct EndpointGroup {
    old: Vec<usize>,
    new: Vec<usize>,
}

impl EndpointMatcher<'_> {
    fn unpaired_old(&self) -> Vec<usize> {
        let mut is_paired = vec![false; self.old.len()];
        for &index in self.origins.iter().flatten() {
            is_paired[index] = true;
        }
        (0..self.old.len())
            .filter(|&index| !is_paired[index])
            .collect()
    }

    fn pair_one_to_one(&mut self, signature: &dyn Fn(&Value) -> String) {
        for mut group in self.groups(&self.unpaired_old(), signature) {
            if group.old.len() > group.new.len() {
                // Leave out those that have no protection to lose.
                group
                    .old
                    .sort_by_key(|&index| namespaces_of(self.old[index]).is_empty());
            }
            for (old, new) in group.old.into_iter().zip(group.new) {
                self.origins[new] = Some(old);
            }
        }
    }

    fn pair_copies(&mut self, candidates: &[usize], signature: &dyn Fn(&Value) -> String) {
        for group in self.groups(candidates, signature) {
            for new in group.new {
                self.origins[new] = Some(group.old[0]);
            }
        }
    }

    /// Groups the old `candidates` and the unpaired new endpoints by signature.
    fn groups(
        &self,
        candidates: &[usize],
        signature: &dyn Fn(&Value) -> String,
    ) -> Vec<EndpointGroup> {
        let mut groups = HashMap::<String, EndpointGroup>::new();
        let mut patterns = Vec::new();
        for &index in candidates {
            let key = signature(self.old[index]);
            if self.mode == MatchMode::Rendering && key.contains("${") {
                patterns.push(key.clone());
            }
            groups.entry(key).or_default().old.push(index);
        }
        for index in (0..self.new.len()).filter(|&index| self.origins[index].is_none()) {
            let mut key = &signature(self.new[index]);
            if !groups.contains_key(key) {
                key = patterns
                    .iter()
                    .find(|pattern| matches(pattern, key))
                    .unwrap_or(key);
            }
            if let Some(group) = groups.get_mut(key) {
                group.new.push(index);
            }
        }
        groups.into_values().collect()
    }
}

/// Whether `text` fits `pattern`, in which each `${…}` stands for any text.
pub(crate) fn matches(pattern: &str, text: &str) -> bool {
    let mut pieces = pattern.split("${");
    let Some(mut rest) = text.strip_prefix(pieces.next().unwrap_or_default()) else {
        return false;
    };
    let literals = pieces.map(|piece| piece.split_once('}').map_or("", |(_, literal)| literal));
    let mut literals: Vec<&str> = literals.collect();
    let Some(last) = literals.pop() else {
        return rest.is_empty();
    };
    for literal in literals {
        match rest.split_once(literal) {
            Some((_, after)) => rest = after,
            None => return false,
        }
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn both_modes_find_the_same_former_self() {
        let endpoints = |paths: &str| -> Vec<Value> {
            let endpoint = |path| json!({"endpoint": path, "backend": {"url_pattern": path}});
            paths.split(' ').map(endpoint).collect()
        };
        for (old, new, origins) in [
            ("/a /b", "b /a", "/b /a"),
            ("/v1/a /v1/b", "/v2/b /v2/a", "/v1/b /v1/a"),
            ("/v1/a/list /v1/b/list", "/v2/b/list", "/v1/b/list"),
            ("/v1/a", "/eu/a /us/a /other", "/v1/a /v1/a"),
            ("/b /a", "/x /y", "/b /a"),
        ] {
            let old = endpoints(old);
            let new = endpoints(new);
            for mode in [MatchMode::Version, MatchMode::Rendering] {
                let pairs = pair_endpoints(&Vec::from_iter(&old), &Vec::from_iter(&new), mode);
                let found = Vec::from_iter(pairs.iter().map(|pair| text(pair.old, "endpoint")));
                assert_eq!(found.join(" "), origins, "{mode:?}");
            }
        }
    }
}
