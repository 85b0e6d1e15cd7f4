//! Finds the platform's routes that a team's routes hide from KrakenD's router.
//!
//! The router prefers a literal segment, and tries a parameter if that branch fails. It does not if
//! the branch fails right after a parameter, and then redirects the request to its own path.

use std::collections::BTreeSet;

use krakend_document::endpoint_key;
use serde_json::Value;

#[derive(Debug, PartialEq, Eq)]
pub struct DeadEnd {
    /// The index of the team's endpoint.
    pub endpoint: usize,
    /// The path of the platform's route.
    pub hidden: String,
}

struct RouteShape {
    path: String,
    method: String,
    /// A parameter is `None`.
    segments: Vec<Option<String>>,
}

impl RouteShape {
    fn of(endpoint: &Value) -> Self {
        let (path, method) = endpoint_key(endpoint);
        let segments = path
            .split('/')
            .map(|segment| Some(segment.to_owned()).filter(|text| !text.starts_with('{')));
        Self {
            segments: segments.collect(),
            path,
            method,
        }
    }

    /// Whether some request for `other` takes this route's branch, as far as both go.
    fn diverts(&self, other: &Self) -> bool {
        let pairs = || self.segments.iter().zip(&other.segments);
        let first_difference = pairs().find(|(own, theirs)| own != theirs);
        self.method == other.method
            && first_difference.is_some_and(|(own, _)| own.is_some())
            && pairs().all(|(own, theirs)| own == theirs || own.is_none() || theirs.is_none())
    }
}

/// Returns at most one dead end for each of the platform's routes.
pub fn dead_ends(own: &[Value], platform: &[Value]) -> Vec<DeadEnd> {
    let own = Vec::from_iter(own.iter().map(RouteShape::of));
    let mut branches = BTreeSet::new();
    for route in &own {
        let lengths = 1..route.segments.len();
        branches.extend(lengths.map(|length| (&route.method, &route.segments[..length])));
    }
    let mut found = Vec::new();
    for hidden in platform.iter().map(RouteShape::of) {
        let length = hidden.segments.len();
        let is_taken = own
            .iter()
            .any(|route| route.segments.len() == length && route.diverts(&hidden));
        if is_taken {
            continue;
        }
        let position = own.iter().position(|route| {
            let shared = length.min(route.segments.len());
            let continues = branches.contains(&(&route.method, &route.segments[..]));
            route.diverts(&hidden)
                && route.segments[shared - 1].is_none()
                && (shared == length || !continues)
        });
        if let Some(endpoint) = position {
            found.push(DeadEnd {
                endpoint,
                hidden: hidden.path,
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The expectations are what KrakenD 2.13.8 does.
    #[test]
    fn a_branch_that_fails_right_after_a_parameter_hides_the_platform_s_route() {
        let cases: [(&str, &[&str], bool); 10] = [
            ("/{t}/info", &["/a/{id}/x"], true),
            ("/{t}/{u}", &["/a/{id}/x"], true),
            ("/{t}/info/y", &["/a/{id}"], true),
            ("/{t}/info/y", &["/a/{id}/{k}/x"], true),
            ("/{t}/info", &["/a/b/x", "/a/info/x"], false),
            ("/{t}/info", &["/a/{id}/x", "/a/{id}"], false),
            ("/{t}/info/y", &["/a/{id}/x", "/a/{id}"], false),
            ("/{t}/info/y", &["/a/{id}/y/x"], false),
            ("/{t}", &["/a/{id}/x"], false),
            ("/b/info", &["/a/{id}/x"], false),
        ];
        let endpoint = |path: &&str| json!({ "endpoint": path });
        for (platform, own, is_hidden) in cases {
            let endpoints = Vec::from_iter(own.iter().map(endpoint));
            let found = dead_ends(&endpoints, &[endpoint(&platform)]);
            assert_eq!(!found.is_empty(), is_hidden, "{platform} {own:?}");
        }
    }
}
