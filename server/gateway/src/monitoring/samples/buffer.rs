//! The bounded memory for samples and failure counts.
//!
//! Samples are grouped by endpoint, method, status and cause. A full buffer evicts the oldest sample of the largest group,
//! so a flood of one failure displaces only itself.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use super::failure_counter::FailureCounter;
use super::search::{SampleArchive, SampleQuery, SampleSearchResult, fit_into_message};
use super::types::{BackendCall, RequestSample};
use super::{RETENTION_MS, Rejection};
use crate::monitoring::statistics::method_label;

pub(super) const MAX_SAMPLES: usize = 5_000;

/// The hash of a group's labels. A collision would only merge two groups.
type GroupId = u64;

#[derive(Debug, Default)]
pub(super) struct SampleBuffer {
    /// Each group has at least one sample, oldest first.
    groups: HashMap<GroupId, VecDeque<RequestSample>>,
    groups_by_size: BTreeSet<(usize, GroupId)>,
    len: usize,
    hasher: RandomState,
    pub failures: FailureCounter<BackendCall>,
    /// Counted apart from the failed calls, so that clients cannot evict those.
    pub rejections: FailureCounter<Rejection>,
}

impl SampleBuffer {
    pub fn insert(&mut self, sample: RequestSample) {
        // Clients choose the method, so an unknown one gets no group of its own.
        let labels = (
            &sample.endpoint,
            method_label(&sample.method),
            sample.status,
            sample.failure(),
            sample.rejection,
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

    pub fn expire(&mut self, now_ms: u64) {
        let oldest_ms = now_ms.saturating_sub(RETENTION_MS);
        let expired = self
            .groups
            .iter()
            .filter(|(_, group)| group.front().is_some_and(|it| it.time_ms < oldest_ms));
        for id in expired.map(|it| *it.0).collect::<Vec<_>>() {
            self.update_group(id, |group| group.retain(|it| it.time_ms >= oldest_ms));
        }
        self.failures.expire(oldest_ms);
        self.rejections.expire(oldest_ms);
    }

    pub fn search(&self, query: &SampleQuery, now_ms: u64) -> SampleSearchResult {
        let newest_first = self.groups.values().flat_map(|it| it.iter().rev());
        let (failures, rejections) = (self.failures.histories(), self.rejections.histories());
        query.run(newest_first, failures, rejections, now_ms)
    }

    /// Copies as much as fits into one message. The groups take turns, each with its newest samples first.
    pub fn archive(&self) -> SampleArchive {
        let mut ranked: Vec<_> = self
            .groups
            .values()
            .flat_map(|it| it.iter().rev().enumerate())
            .collect();
        ranked.sort_by_key(|it| it.0);
        SampleArchive {
            samples: fit_into_message(ranked.into_iter().map(|it| it.1.clone())),
            failures: fit_into_message(self.failures.newest_first()),
            rejections: fit_into_message(self.rejections.newest_first()),
            started_ms: None,
        }
    }
}
