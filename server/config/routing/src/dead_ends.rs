//! Finds the platform's routes that a team's routes hide from KrakenD's router.
//!
//! The router prefers a literal segment, and tries a parameter if that branch fails. It does not if
//! the branch fails right after a parameter, and then redirects the request to its own path.

use std::collections::BTreeSet;

use crate::EndpointKey;
use crate::pattern::{RoutePattern, Segment};

#[derive(Debug, PartialEq, Eq)]
pub struct DeadEnd {
    /// The index of the team's endpoint.
    pub endpoint: usize,
    /// The path of the platform's route.
    pub hidden: String,
}

const PARAMETER: Segment<'_> = Segment::Parameter("");

/// Whether some request for `other` takes the branch of `route`, as far as both go.
fn diverts(route: &[Segment<'_>], other: &[Segment<'_>]) -> bool {
    let pairs = || route.iter().zip(other);
    let first_difference = pairs().find(|(own, theirs)| own != theirs);
    route.first() == other.first()
        && first_difference.is_some_and(|(own, _)| *own != PARAMETER)
        && pairs().all(|(own, theirs)| own == theirs || *own == PARAMETER || *theirs == PARAMETER)
}

/// Returns at most one dead end for each of the platform's routes.
pub fn dead_ends(own: &[EndpointKey], platform: &[EndpointKey]) -> Vec<DeadEnd> {
    let own = Vec::from_iter(own.iter().map(|key| RoutePattern::from_key(key).0));
    let mut branches = BTreeSet::new();
    for route in &own {
        branches.extend((1..route.len()).map(|length| &route[..length]));
    }
    let mut found = Vec::new();
    for (path, method) in platform {
        let hidden = RoutePattern::new(method, path).0;
        let is_taken = own
            .iter()
            .any(|route| route.len() == hidden.len() && diverts(route, &hidden));
        if is_taken {
            continue;
        }
        let position = own.iter().position(|route| {
            let shared = hidden.len().min(route.len());
            let continues = branches.contains(&route[..]);
            diverts(route, &hidden)
                && route[shared - 1] == PARAMETER
                && (shared == hidden.len() || !continues)
        });
        if let Some(endpoint) = position {
            found.push(DeadEnd {
                endpoint,
                hidden: path.clone(),
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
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
        let endpoint = |path: &&str| (path.to_string(), "GET".to_owned());
        for (platform, own, is_hidden) in cases {
            let endpoints = Vec::from_iter(own.iter().map(endpoint));
            let found = dead_ends(&endpoints, &[endpoint(&platform)]);
            assert_eq!(!found.is_empty(), is_hidden, "{platform} {own:?}");
        }
    }
}
