//! The bounded memory for samples and failure counts.
//!
//! Samples are grouped by endpoint, method, status and kind of failure. A full buffer evicts the oldest sample of the largest group,
//! so a flood of one failure displaces only itself.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use super::RETENTION_MS;
use super::search::{SampleArchive, SampleQuery, SampleSearchResult, fit_into_message};
use super::types::{BackendCall, FailureHistory, FailureKey, MINUTE_MS, RequestSample};
use crate::statistics::method_label;

pub(super) const MAX_SAMPLES: usize = 5_000;
/// The limit for distinct causes of failures. The one that occurred least recently is evicted.
pub(super) const MAX_FAILURE_HISTORIES: usize = 1_000;

/// The hash of a group's labels. A collision would only merge two groups.
type GroupId = u64;

#[derive(Debug, Default)]
pub(super) struct SampleBuffer {
    /// Each group has at least one sample, oldest first.
    groups: HashMap<GroupId, VecDeque<RequestSample>>,
    groups_by_size: BTreeSet<(usize, GroupId)>,
    len: usize,
    hasher: RandomState,
    failures: HashMap<FailureKey, FailureHistory>,
}

impl SampleBuffer {
    pub fn insert(&mut self, sample: RequestSample) {
        // Clients choose the method, so an unknown one gets no group of its own.
        let labels = (
            &sample.endpoint,
            method_label(&sample.method),
            sample.status,
            sample.failure(),
        );
        self.update_group(self.hasher.hash_one(labels), |group| {
            group.push_back(sample)
        });
        if let Some(&(_, largest)) = self
            .groups_by_size
            .last()
            .filter(|_| self.len > MAX_SAMPLES)
        {
            self.update_group(largest, |group| drop(group.pop_front()));
        }
    }

    fn update_group(&mut self, id: GroupId, update: impl FnOnce(&mut VecDeque<RequestSample>)) {
        let group = self.groups.entry(id).or_default();
        let before = group.len();
        update(group);
        let after = group.len();
        if group.capacity() > 4 * after {
            group.shrink_to(2 * after);
        }
        self.len = self.len + after - before;
        self.groups_by_size.remove(&(before, id));
        if after == 0 {
            self.groups.remove(&id);
        } else {
            self.groups_by_size.insert((after, id));
        }
    }

    pub fn count_failure(&mut self, endpoint: &str, call: &BackendCall, now_ms: u64) {
        let history = self.failures.entry(call.failure_key(endpoint)).or_default();
        endpoint.clone_into(&mut history.endpoint);
        history.call.clone_from(call);
        history.last_ms = history.last_ms.max(now_ms);
        match history.minutes.back_mut() {
            // The newest minute also takes the calls after the clock was set back.
            Some((minute, count)) if *minute >= now_ms / MINUTE_MS => *count += 1,
            _ => history.minutes.push_back((now_ms / MINUTE_MS, 1)),
        }
        if self.failures.len() > MAX_FAILURE_HISTORIES {
            let oldest = self
                .failures
                .iter()
                .min_by_key(|it| it.1.last_ms)
                .map(|it| it.0.clone());
            oldest.and_then(|key| self.failures.remove(&key));
        }
    }

    pub fn expire(&mut self, now_ms: u64) {
        let oldest_ms = now_ms.saturating_sub(RETENTION_MS);
        let expired = self
            .groups
            .iter()
            .filter(|(_, group)| group.front().is_some_and(|it| it.time_ms < oldest_ms));
        for id in expired.map(|it| *it.0).collect::<Vec<_>>() {
            self.update_group(id, |group| group.retain(|it| it.time_ms >= oldest_ms));
        }
        self.failures.retain(|_, history| {
            let expired = history
                .minutes
                .partition_point(|it| it.0 < oldest_ms / MINUTE_MS);
            history.minutes.drain(..expired);
            !history.minutes.is_empty()
        });
    }

    pub fn search(&self, query: &SampleQuery, now_ms: u64) -> SampleSearchResult {
        let newest_first = self.groups.values().flat_map(|it| it.iter().rev());
        query.run(newest_first, self.failures.values(), now_ms)
    }

    /// Copies as much as fits into one message. The groups take turns, each with its newest samples first.
    pub fn archive(&self) -> SampleArchive {
        let mut ranked: Vec<_> = self
            .groups
            .values()
            .flat_map(|it| it.iter().rev().enumerate())
            .collect();
        ranked.sort_by_key(|it| it.0);
        let mut failures: Vec<_> = self.failures.values().collect();
        failures.sort_by_key(|it| Reverse(it.last_ms));
        SampleArchive {
            samples: fit_into_message(ranked.into_iter().map(|it| it.1.clone())),
            failures: fit_into_message(failures.into_iter().cloned()),
        }
    }
}
