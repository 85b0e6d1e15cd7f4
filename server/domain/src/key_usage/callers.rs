//! The keys that call each endpoint, within a limit.
//!
//! The endpoints with the most callers lose their smallest ones first. So an endpoint with few
//! callers, which is the kind that gets removed, keeps all of them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::UsageCounts;
use crate::{CountedEndpoint, MAX_WINDOW_SERIES};

/// The pairs of key and endpoint in one shard of a day.
pub const MAX_CALLER_PAIRS: usize = 8_192;

/// [`CallerView`] reads this format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerTable {
    /// The requests for which the endpoint is unknown.
    unattributed: u64,
    pair_count: usize,
    endpoints: BTreeMap<CountedEndpoint, EndpointCallers>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct EndpointCallers {
    /// The requests for which the key is unknown.
    unnamed: u64,
    keys: BTreeMap<String, UsageCounts>,
}

/// A stored [`CallerTable`] with borrowed names, because a query reads millions of them.
#[derive(Default, Deserialize)]
pub(super) struct CallerView<'a> {
    pub unattributed: u64,
    _pair_count: usize,
    #[serde(borrow)]
    pub endpoints: Vec<EndpointView<'a>>,
}

#[derive(Deserialize)]
pub(super) struct EndpointView<'a> {
    pub method: &'a str,
    pub path: &'a str,
    pub unnamed: u64,
    pub keys: Vec<(&'a str, UsageCounts)>,
}

impl CallerTable {
    pub fn is_empty(&self) -> bool {
        self.unattributed == 0 && self.endpoints.is_empty()
    }

    pub fn pair_count(&self) -> usize {
        self.pair_count
    }

    pub fn add_unattributed(&mut self, requests: u64) {
        self.unattributed = self.unattributed.saturating_add(requests);
    }

    pub(super) fn add(
        &mut self,
        endpoint: CountedEndpoint,
        key_name: Option<&str>,
        counts: UsageCounts,
    ) {
        let mut callers = EndpointCallers::default();
        match key_name {
            Some(name) => callers.keys = [(name.into(), counts)].into(),
            None => callers.unnamed = counts.requests,
        }
        self.add_callers(endpoint, &callers);
        // Trimming visits every pair, so it waits for an excess that is worth it.
        if self.pair_count >= 2 * MAX_CALLER_PAIRS {
            self.trim();
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.add_unattributed(other.unattributed);
        for (endpoint, callers) in &other.endpoints {
            self.add_callers(endpoint.clone(), callers);
        }
        self.trim();
    }

    fn add_callers(&mut self, endpoint: CountedEndpoint, added: &EndpointCallers) {
        if self.endpoints.len() >= MAX_WINDOW_SERIES && !self.endpoints.contains_key(&endpoint) {
            self.add_unattributed(added.unnamed);
            for counts in added.keys.values() {
                self.add_unattributed(counts.requests);
            }
            return;
        }
        let callers = self.endpoints.entry(endpoint).or_default();
        callers.unnamed = callers.unnamed.saturating_add(added.unnamed);
        let count_before = callers.keys.len();
        for (name, counts) in &added.keys {
            callers.keys.entry(name.clone()).or_default().add(*counts);
        }
        self.pair_count += callers.keys.len() - count_before;
    }

    /// Drops the pairs beyond the limit. Their requests remain in their endpoint's total.
    pub fn trim(&mut self) {
        if self.pair_count <= MAX_CALLER_PAIRS {
            return;
        }
        let limit = self.callers_per_endpoint();
        self.pair_count = 0;
        for callers in self.endpoints.values_mut() {
            callers.retain_busiest(limit);
            self.pair_count += callers.keys.len();
        }
    }

    /// The highest limit for each endpoint at which all pairs fit.
    fn callers_per_endpoint(&self) -> usize {
        let mut sizes = Vec::from_iter(self.endpoints.values().map(|callers| callers.keys.len()));
        sizes.sort_unstable();
        let mut room = MAX_CALLER_PAIRS;
        for (index, size) in sizes.iter().enumerate() {
            let share = room / (sizes.len() - index);
            if *size > share {
                return share;
            }
            room -= size;
        }
        MAX_CALLER_PAIRS
    }
}

impl EndpointCallers {
    fn retain_busiest(&mut self, limit: usize) {
        if self.keys.len() <= limit {
            return;
        }
        let mut keys = Vec::from_iter(std::mem::take(&mut self.keys));
        keys.sort_by_key(|(_, counts)| Reverse(counts.requests));
        for (_, counts) in keys.drain(limit..) {
            self.unnamed = self.unnamed.saturating_add(counts.requests);
        }
        self.keys = keys.into_iter().collect();
    }
}
