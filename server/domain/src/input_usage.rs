//! The names that an endpoint's clients send, summed over the reports of a fleet's nodes.

use std::collections::BTreeMap;

use krakend_usage::{InputCounts, InputName, MAX_NAME_BYTES, NameMatch};
use serde::{Deserialize, Serialize};

use crate::{HOUR_MS, Millis, RequestRatio};

/// A name is in use for this long after a request had it, which covers weekly jobs.
pub const NAME_RETENTION_MS: u64 = 8 * 24 * HOUR_MS;
/// An endpoint without a successful request for this long is forgotten.
pub const ENDPOINT_RETENTION_MS: u64 = 30 * 24 * HOUR_MS;
/// The limit for all fleets together. Further endpoints have no counts.
pub const MAX_COUNTED_ENDPOINTS: usize = 50_000;
/// A name's counts are halved above this many sampled requests, so that its share follows the clients.
const MAX_SAMPLED_REQUESTS: u64 = 100_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CountedEndpoint {
    pub method: String,
    pub path: String,
}

impl CountedEndpoint {
    /// The method of the catch-all endpoint, which takes every method.
    pub const ANY_METHOD: &str = "*";

    pub fn new(method: &str, path: &str) -> Self {
        let is_catch_all = path == krakend_routing::CATCH_ALL;
        Self {
            method: if is_catch_all {
                Self::ANY_METHOD
            } else {
                method
            }
            .into(),
            path: path.into(),
        }
    }

    /// The endpoint without the names of its parameters, which clients never see.
    pub fn route(&self) -> EndpointRoute {
        EndpointRoute::new(&self.method, &self.path)
    }
}

/// The requests that an endpoint takes. Renaming a parameter does not change it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EndpointRoute(CountedEndpoint);

impl EndpointRoute {
    pub fn new(method: &str, path: &str) -> Self {
        let path = krakend_routing::without_parameter_names(path);
        Self(CountedEndpoint::new(method, &path))
    }
}

impl std::fmt::Display for CountedEndpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.method, self.path)
    }
}

/// One node's counts for an endpoint, since its previous report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputReport {
    pub endpoint: CountedEndpoint,
    pub counts: InputCounts,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputUsage {
    /// When a successful request was last reported.
    pub reported_ms: Millis,
    pub names: BTreeMap<InputName, NameUsage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameUsage {
    pub matched: NameMatch,
    /// The share of the sampled requests since the name was first reported.
    pub share: RequestRatio,
    pub reported_ms: Millis,
}

impl NameUsage {
    pub fn is_in_use(&self, now: Millis) -> bool {
        now < self.reported_ms + NAME_RETENTION_MS
    }
}

impl InputUsage {
    pub fn add(&mut self, counts: &InputCounts, now: Millis) {
        self.reported_ms = now;
        self.names.retain(|_, usage| usage.is_in_use(now));
        for (name, count) in &counts.names {
            if name.text.len() > MAX_NAME_BYTES {
                continue;
            }
            let mut share = self
                .names
                .get(name)
                .map(|usage| usage.share)
                .unwrap_or_default();
            share.count += count
                .requests
                .min(counts.requests)
                .min(MAX_SAMPLED_REQUESTS);
            let usage = NameUsage {
                matched: count.matched,
                share,
                reported_ms: now,
            };
            self.names.insert(name.clone(), usage);
        }
        for NameUsage { share, .. } in self.names.values_mut() {
            share.total += counts.requests.min(MAX_SAMPLED_REQUESTS);
            if share.total > MAX_SAMPLED_REQUESTS {
                share.count = share.count.div_ceil(2);
                share.total = share.total.div_ceil(2);
            }
        }
        self.evict(NameMatch::Listed);
        self.evict(NameMatch::Wildcard);
    }

    /// Drops the names beyond the limit that were reported least recently.
    fn evict(&mut self, matched: NameMatch) {
        let alike = self.names.iter();
        let mut alike = Vec::from_iter(alike.filter(|(_, usage)| usage.matched == matched));
        alike.sort_by_key(|(_, usage)| std::cmp::Reverse((usage.reported_ms, usage.share.count)));
        let excess = alike.into_iter().skip(matched.max_names());
        for name in Vec::from_iter(excess.map(|(name, _)| name.clone())) {
            self.names.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use krakend_usage::{InputKind, MAX_WILDCARD_NAMES, NameCount};

    use super::*;

    fn counts(requests: u64, text: &str, with_name: u64, matched: NameMatch) -> InputCounts {
        let count = NameCount {
            matched,
            requests: with_name,
        };
        let names = [(InputName::new(InputKind::Query, text), count)].into();
        InputCounts { requests, names }
    }

    #[test]
    fn a_share_counts_the_reports_without_the_name_until_it_expires() {
        let page = InputName::new(InputKind::Query, "page");
        let mut usage = InputUsage::default();
        usage.add(&counts(100, "page", 62, NameMatch::Listed), 0);
        usage.add(&counts(100, "sort", 1, NameMatch::Listed), 1);
        assert_eq!(usage.names[&page].share.to_string(), "31 %");
        usage.add(&counts(1, "sort", 1, NameMatch::Listed), NAME_RETENTION_MS);
        assert!(!usage.names.contains_key(&page));
    }

    #[test]
    fn names_that_clients_choose_replace_only_each_other() {
        let mut usage = InputUsage::default();
        usage.add(&counts(1, "page", 1, NameMatch::Listed), 0);
        for time_ms in 1..100 {
            let text = format!("q{time_ms}");
            usage.add(&counts(1, &text, 1, NameMatch::Wildcard), time_ms);
        }
        assert_eq!(usage.names.len(), MAX_WILDCARD_NAMES + 1);
        for text in ["page", "q99"] {
            let name = InputName::new(InputKind::Query, text);
            assert!(usage.names.contains_key(&name), "{text}");
        }
    }
}
