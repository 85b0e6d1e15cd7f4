//! Works out which backend of an endpoint replaces which, when a change gives several of them a new `url_pattern`.

use krakend_document::backends;
use krakend_domain::BackendReplacement;
use serde_json::Value;

/// Bounds the quadratic comparison. The judge compares the backends of a larger change as one pool.
const MAX_PAIRED_BACKENDS: usize = 32;
/// Only this many characters of a URL pattern are compared, because that comparison is quadratic too.
const MAX_COMPARED_CHARS: usize = 128;
/// Two URL patterns with a lower similarity, on a scale from 0 to 1, count as unrelated.
const MIN_SIMILARITY: f64 = 0.5;
/// Breaks a tie in favour of backends that have the same position in their lists.
const SAME_POSITION_BONUS: f64 = 0.001;

/// A backend whose URL pattern occurs in only one of the two versions.
struct ChangedBackend<'a> {
    pattern: &'a str,
    /// The key under which the backend's data appears in the response.
    group: Option<&'a str>,
    position: usize,
}

/// Pairs the backends that an endpoint adds with those that it drops. Backends with the same `group` correspond. The others are
/// paired by the similarity of their patterns, but only if there are as many on both sides: otherwise backends may have been split
/// or merged.
pub(super) fn replacements(before: &Value, after: &Value) -> Vec<BackendReplacement> {
    let (mut former, mut added) = (changed(before, after), changed(after, before));
    let mut pairs = Vec::new();
    if former.len().max(added.len()) > MAX_PAIRED_BACKENDS {
        return pairs;
    }
    let same_group = |old: &ChangedBackend<'_>, new: &ChangedBackend<'_>| {
        old.group.is_some() && old.group == new.group
    };
    take_pairs(&mut former, &mut added, same_group, &mut pairs);
    if former.len() == added.len() {
        take_pairs(&mut former, &mut added, |_, _| true, &mut pairs);
    }
    pairs
}

/// The backends of `endpoint` whose URL pattern `other` does not have.
fn changed<'a>(endpoint: &'a Value, other: &Value) -> Vec<ChangedBackend<'a>> {
    let changed = backends(endpoint)
        .enumerate()
        .filter_map(|(position, backend)| {
            let pattern = backend["url_pattern"].as_str()?;
            let is_retained = backends(other).any(|it| it["url_pattern"] == pattern);
            let group = backend["group"].as_str().filter(|it| !it.is_empty());
            (!is_retained).then_some(ChangedBackend {
                pattern,
                group,
                position,
            })
        });
    changed.collect()
}

/// Moves the backends that `may_pair` allows from both lists into `pairs`, the most similar ones first.
fn take_pairs(
    former: &mut Vec<ChangedBackend<'_>>,
    added: &mut Vec<ChangedBackend<'_>>,
    may_pair: impl Fn(&ChangedBackend<'_>, &ChangedBackend<'_>) -> bool,
    pairs: &mut Vec<BackendReplacement>,
) {
    let mut candidates = Vec::new();
    for old in former.iter() {
        let allowed = added.iter().filter(|new| may_pair(old, new));
        candidates.extend(allowed.map(|new| (similarity(old, new), old.position, new.position)));
    }
    candidates.sort_by(|left, right| right.0.total_cmp(&left.0));
    for (_, old_position, new_position) in candidates {
        let old = former.iter().position(|it| it.position == old_position);
        let new = added.iter().position(|it| it.position == new_position);
        if let (Some(old), Some(new)) = (old, new) {
            pairs.push(BackendReplacement {
                former: former.remove(old).pattern.into(),
                added: added.remove(new).pattern.into(),
            });
        }
    }
}

fn similarity(old: &ChangedBackend<'_>, new: &ChangedBackend<'_>) -> f64 {
    let prefix = |pattern: &str| pattern.chars().take(MAX_COMPARED_CHARS).collect::<String>();
    let patterns = strsim::normalized_levenshtein(&prefix(old.pattern), &prefix(new.pattern));
    let patterns = if patterns < MIN_SIMILARITY {
        0.0
    } else {
        patterns
    };
    if old.position == new.position {
        patterns + SAME_POSITION_BONUS
    } else {
        patterns
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Builds an endpoint from words of the form `PATTERN` or `PATTERN=GROUP`.
    fn endpoint(words: &str) -> Value {
        let backends = words.split(' ').map(|word| {
            let (pattern, group) = word.split_once('=').unwrap_or((word, ""));
            json!({"url_pattern": pattern, "group": group})
        });
        json!({"backend": backends.collect::<Value>()})
    }

    #[test]
    fn backends_are_paired_by_group_then_by_pattern_and_position() {
        for (before, after, expected) in [
            (
                "/item /v1/prices /v1/reviews",
                "/item /v2/reviews /v2/price",
                "/v1/prices>/v2/price /v1/reviews>/v2/reviews",
            ),
            (
                "/one /two",
                "/details /orders",
                "/one>/details /two>/orders",
            ),
            ("/a=one /b=two", "/x=two /y=one", "/a>/y /b>/x"),
            ("/a=one /b=two", "/x=two", "/b>/x"),
            ("/a /b", "/both", ""),
            ("/both", "/a /b", ""),
        ] {
            let pairs = replacements(&endpoint(before), &endpoint(after));
            let mut pairs: Vec<_> = pairs
                .iter()
                .map(|it| format!("{}>{}", it.former, it.added))
                .collect();
            pairs.sort();
            assert_eq!(pairs.join(" "), expected, "{before} to {after}");
        }
    }
}
