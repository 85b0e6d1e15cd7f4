//! Finds the endpoints between which a change moves requests.

use std::collections::{BTreeMap, BTreeSet};

use krakend_routing::{RouteIndex, RoutePattern};

use crate::EndpointKey;

/// Bounds the search for routes that overlap in part. Each `/a/{id}` overlaps each `/{tenant}/b`, so
/// their number can be the square of that of the endpoints.
const MAX_OVERLAP_STEPS: usize = 10_000;

/// Some requests that the old document routes to `from` go to `to` in the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouteTransfer<'k> {
    pub from: &'k EndpointKey,
    pub to: &'k EndpointKey,
    pub kind: TransferKind,
}

/// Why requests move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferKind {
    /// The routes match the same requests, as `/users/{id}` and `/users/{name}` do.
    Renamed,
    /// `to` is added and takes precedence, as `/users/me` does over `/users/{id}`.
    TakenOver,
    /// `from` is removed, and `to` is the next route that matches.
    FallenThrough,
    /// `from` is removed and `to` is added, and each also matches requests that the other does not.
    Crossed,
}

/// The transfers between two documents. Those in which one route covers the other come first.
pub struct RouteTransfers<'k> {
    pub all: Vec<RouteTransfer<'k>>,
    /// False if too many routes overlap in part, and some of those transfers are missing.
    pub is_complete: bool,
}

impl<'k> RouteTransfers<'k> {
    /// Routes the requests of each added and removed endpoint in both documents, and then those that it
    /// shares with an overlapping route.
    pub fn between<V>(
        old: &'k BTreeMap<EndpointKey, V>,
        new: &'k BTreeMap<EndpointKey, V>,
    ) -> Self {
        let old_index = RouteIndex::new(old.keys());
        let new_index = RouteIndex::new(new.keys());
        let mut requests = Vec::new();
        let mut shared_requests = BTreeSet::new();
        let mut steps_left = MAX_OVERLAP_STEPS;
        for (own, other, other_index) in [(new, old, &old_index), (old, new, &new_index)] {
            for key in own.keys().filter(|key| !other.contains_key(*key)) {
                let route = RoutePattern::from_key(key);
                shared_requests.extend(other_index.overlaps(&route, &mut steps_left));
                requests.push(route);
            }
        }
        requests.extend(shared_requests);

        let mut pairs = BTreeSet::new();
        let mut all = Vec::new();
        for requests in requests {
            let routes = old_index.route_of(&requests);
            let Some((from, to)) = routes.zip(new_index.route_of(&requests)) else {
                continue;
            };
            if from == to || !pairs.insert((from, to)) {
                continue;
            }
            let is_all_of_old = RoutePattern::from_key(from) == requests;
            let is_all_of_new = RoutePattern::from_key(to) == requests;
            let kind = if is_all_of_old && is_all_of_new {
                TransferKind::Renamed
            } else if is_all_of_new || new.contains_key(from) {
                TransferKind::TakenOver
            } else if is_all_of_old || old.contains_key(to) {
                TransferKind::FallenThrough
            } else {
                TransferKind::Crossed
            };
            all.push(RouteTransfer { from, to, kind });
        }
        Self {
            all,
            is_complete: steps_left > 0,
        }
    }

    /// The transfers of one kind.
    pub fn of_kind(&self, kind: TransferKind) -> impl Iterator<Item = RouteTransfer<'k>> {
        let all = self.all.iter().copied();
        all.filter(move |transfer| transfer.kind == kind)
    }

    /// Maps the old key of each renamed endpoint to its new one.
    pub fn renames(&self) -> BTreeMap<&'k EndpointKey, &'k EndpointKey> {
        let renamed = self.of_kind(TransferKind::Renamed);
        renamed.map(|rename| (rename.from, rename.to)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(paths: &str) -> BTreeMap<EndpointKey, ()> {
        let keys = paths.split(' ').map(|path| (path.into(), "GET".into()));
        keys.map(|key| (key, ())).collect()
    }

    fn describe(old: &str, new: &str) -> String {
        let old = endpoints(old);
        let new = endpoints(new);
        let transfers = RouteTransfers::between(&old, &new).all.into_iter();
        let lines = transfers
            .map(|RouteTransfer { from, to, kind }| format!("{} {kind:?} {}", from.0, to.0));
        Vec::from_iter(lines).join(", ")
    }

    #[test]
    fn the_narrowest_remaining_route_gets_a_removed_endpoint_s_requests() {
        let remaining = "/__catchall /v1/* /v1/users/* /v1/users/{id}";
        for (removed, successor) in [
            ("/v1/users/me", "/v1/users/{id}"),
            ("/v1/users/me/*", "/v1/users/*"),
            ("/v1/orders/{id}", "/v1/*"),
            ("/v1", "/__catchall"),
        ] {
            assert_eq!(
                describe(&format!("{remaining} {removed}"), remaining),
                format!("{removed} FallenThrough {successor}")
            );
        }
    }

    #[test]
    fn routes_that_overlap_in_part_or_are_spelt_differently_exchange_requests() {
        for (old, new, expected) in [
            ("/{t}/b", "/{t}/b /a/{x}", "/{t}/b TakenOver /a/{x}"),
            ("/{t}/b /a/{x}", "/{t}/b", "/a/{x} FallenThrough /{t}/b"),
            ("/a/{x}", "/a/{x} /{t}/b", ""),
            ("/a/{x}", "/{t}/b", "/a/{x} Crossed /{t}/b"),
            ("/a/*", "/a/* /{t}/b", "/a/* TakenOver /{t}/b"),
            ("/a/{x}", "/a/:id", "/a/{x} Renamed /a/:id"),
            ("/a/b", "/a//c/../b", "/a/b Renamed /a//c/../b"),
            ("/a/{x}", "/a/{x} /a/", ""),
        ] {
            assert_eq!(describe(old, new), expected);
        }
    }

    #[test]
    fn too_many_overlaps_are_reported_and_hide_no_covered_route() {
        let paths = |pattern: &str, count: usize| {
            let paths = (0..count).map(|number| pattern.replace('N', &number.to_string()));
            endpoints(&Vec::from_iter(paths).join(" "))
        };
        let old = paths("/rN/{id}/x", 400);
        assert!(RouteTransfers::between(&old, &paths("/v2/rN/{id}/x", 400)).is_complete);
        let mut new = paths("/{tenant}/rN", 400);
        new.extend(endpoints("/r9/*"));
        let transfers = RouteTransfers::between(&old, &new);
        assert!(!transfers.is_complete);
        assert_eq!(transfers.all.len(), 1);
    }
}
