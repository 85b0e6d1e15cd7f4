//! Searches samples and failure counts, on a node or in what a stopped node has left with the leader.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::failure_counter::{FailureCause, FailureCount, FailureHistory};
use super::types::{BackendCall, RequestSample};
use super::{RETENTION_MS, Rejection};

/// The limit for the JSON of the samples in one message, and separately for its failures and its rejections. A session's messages may have 4 MiB.
const MAX_LIST_BYTES: usize = 1 << 20;

/// The filters of a search. Failure counts are filtered only by time, endpoint and host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SampleQuery {
    /// The start of the time range.
    pub from_ms: u64,
    /// The end of the time range, exclusive.
    pub to_ms: Option<u64>,
    /// An endpoint's label in the statistics.
    pub endpoint: Option<String>,
    /// If not empty, only the endpoints that are one of these paths or below one.
    pub prefixes: Vec<String>,
    /// A backend's base URL.
    pub host: Option<String>,
    /// Matched in any case.
    pub method: Option<String>,
    /// The status in the statistics.
    pub status: Option<u16>,
    /// Whether to return only failed requests.
    pub only_failed: bool,
    /// Whether to return only slow requests.
    pub only_slow: bool,
    /// A request id or a trace id, matched in any case.
    pub request_id: Option<String>,
    /// A part of the path, the endpoint, an id or the key's name, matched in any case, or the client's whole address.
    pub text: Option<String>,
    /// The maximum number of samples.
    pub limit: usize,
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SampleSearchResult {
    /// Newest first.
    pub samples: Vec<RequestSample>,
    /// Whether older samples match too.
    pub has_more: bool,
    /// The most frequent first.
    pub failures: Vec<FailureCount<BackendCall>>,
    /// The most frequent first. Empty if the query names a host.
    pub rejections: Vec<FailureCount<Rejection>>,
    /// Whether the node is set to keep no samples.
    pub is_off: bool,
    /// When the node's process began to sample.
    pub started_ms: Option<u64>,
}

/// The samples and failure counts that a stopping node leaves with the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SampleArchive {
    pub(super) samples: Vec<RequestSample>,
    pub(super) failures: Vec<FailureHistory<BackendCall>>,
    pub(super) rejections: Vec<FailureHistory<Rejection>>,
    /// When the node's process began to sample.
    pub started_ms: Option<u64>,
}

impl SampleArchive {
    /// Searches the archive as its node would have.
    pub fn search(&self, query: &SampleQuery, now_ms: u64) -> SampleSearchResult {
        let (failures, rejections) = (self.failures.iter(), self.rejections.iter());
        query.run(self.samples.iter(), failures, rejections, now_ms)
    }

    /// Removes everything that is older than the retention time.
    pub fn expire(&mut self, now_ms: u64) {
        let oldest_ms = now_ms.saturating_sub(RETENTION_MS);
        self.samples.retain(|it| it.time_ms >= oldest_ms);
        self.failures.retain(|it| it.last_ms >= oldest_ms);
        self.rejections.retain(|it| it.last_ms >= oldest_ms);
    }
}

impl SampleQuery {
    pub(super) fn run<'a>(
        &self,
        samples: impl Iterator<Item = &'a RequestSample>,
        failures: impl Iterator<Item = &'a FailureHistory<BackendCall>>,
        rejections: impl Iterator<Item = &'a FailureHistory<Rejection>>,
        now_ms: u64,
    ) -> SampleSearchResult {
        let range =
            self.from_ms.max(now_ms.saturating_sub(RETENTION_MS))..self.to_ms.unwrap_or(u64::MAX);
        let samples =
            samples.filter(|it| self.limit > 0 && range.contains(&it.time_ms) && self.matches(it));
        let mut matching: Vec<_> = samples.collect();
        matching.sort_by_key(|it| Reverse(it.time_ms));
        let samples = fit_into_message(matching.iter().take(self.limit).map(|it| (*it).clone()));
        SampleSearchResult {
            has_more: samples.len() < matching.len(),
            samples,
            failures: self.count(failures.filter(|it| self.matches_host(&it.cause)), &range),
            rejections: self.count(rejections.filter(|_| self.host.is_none()), &range),
            is_off: false,
            started_ms: None,
        }
    }

    fn count<'a, C: FailureCause + 'a>(
        &self,
        histories: impl Iterator<Item = &'a FailureHistory<C>>,
        range: &Range<u64>,
    ) -> Vec<FailureCount<C>> {
        let matching = histories.filter(|it| self.matches_endpoint(&it.endpoint));
        let mut counts: Vec<_> = matching.filter_map(|it| it.count_in(range)).collect();
        counts.sort_by_key(|it| Reverse(it.count));
        fit_into_message(counts.into_iter())
    }

    fn matches(&self, sample: &RequestSample) -> bool {
        let ids = || [&sample.request_id, &sample.trace_id].into_iter().flatten();
        let contains = |text: &String| {
            let part = text.to_lowercase();
            let mut fields = ids()
                .chain(&sample.path)
                .chain(&sample.key_name)
                .chain([&sample.endpoint]);
            fields.any(|it| it.to_lowercase().contains(&part))
                || text
                    .parse::<IpAddr>()
                    .is_ok_and(|it| Some(it.to_canonical()) == sample.client)
        };
        self.matches_endpoint(&sample.endpoint)
            && (self.host.is_none() || sample.backends.iter().any(|it| self.matches_host(it)))
            && self
                .method
                .as_ref()
                .is_none_or(|it| it.eq_ignore_ascii_case(&sample.method))
            && self.status.is_none_or(|it| it == sample.status)
            && (!self.only_failed || sample.is_failed())
            && (!self.only_slow || sample.is_slow)
            && self
                .request_id
                .as_ref()
                .is_none_or(|id| ids().any(|it| it.eq_ignore_ascii_case(id)))
            && self.text.as_ref().is_none_or(contains)
    }

    /// Whether the query selects this endpoint.
    pub fn matches_endpoint(&self, endpoint: &str) -> bool {
        let is_under = |prefix: &String| {
            let rest = endpoint.strip_prefix(prefix.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.endpoint
            .as_ref()
            .is_none_or(|wanted| wanted == endpoint)
            && (self.prefixes.is_empty() || self.prefixes.iter().any(is_under))
    }

    fn matches_host(&self, call: &BackendCall) -> bool {
        self.host
            .as_ref()
            .is_none_or(|it| without_scheme(it) == without_scheme(&call.host))
    }
}

fn without_scheme(host: &str) -> &str {
    host.split_once("://")
        .map_or(host, |it| it.1)
        .trim_end_matches('/')
}

/// Takes items for as long as their JSON stays within the limit for one list.
pub(super) fn fit_into_message<T: Serialize>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut bytes = 0;
    let fitting = items.take_while(|it| {
        bytes += serde_json::to_vec(it).map_or(0, |json| json.len() + 1);
        bytes <= MAX_LIST_BYTES
    });
    fitting.collect()
}
