//! Searches the request samples of a fleet. The leader queries each running node, adds what stopped nodes have left, and merges
//! the results.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures::{StreamExt, stream};
use krakend_domain::{ClusterState, FleetName, NodeId, NodeRecord, NodeState};
use krakend_gateway::samples::{
    BackendCall, FailureCause, FailureCount, Rejection, RequestSample, SampleQuery,
    SampleSearchResult,
};
use krakend_proto::node::{SearchRequests, question::Question as RequestKind};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use super::{NodeServiceContext, rpc::call_as_leader};
use crate::{
    clock,
    relay::{self, NodeRequestError, RelayRequest, RelayResponse, decode_error},
};

const SEARCH_TIMEOUT: Duration = Duration::from_secs(6);
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// Limits the memory for responses that are not merged yet.
const MAX_CONCURRENT_NODES: usize = 64;
const MAX_FAILURES: usize = 1_000;

/// A search in one fleet.
#[derive(Serialize, Deserialize)]
pub struct FleetSearch {
    pub fleet: FleetName,
    /// The name or id of the only node to search.
    pub node: Option<String>,
    pub query: SampleQuery,
}

/// The node that took a sample. The registry may no longer have it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampleOrigin {
    pub id: Uuid,
    pub name: String,
}

impl SampleOrigin {
    pub(super) fn of(node: &NodeRecord) -> Self {
        Self {
            id: node.id.0,
            name: node.name.clone(),
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FleetSearchResult {
    /// Newest first.
    pub samples: Vec<(SampleOrigin, RequestSample)>,
    pub has_more: bool,
    /// Each cause with its number of nodes, the most frequent first.
    pub failures: Vec<(FailureCount<BackendCall>, usize)>,
    /// The same for rejections, those with 5xx first.
    #[serde(default)]
    pub rejections: Vec<(FailureCount<Rejection>, usize)>,
    /// The running nodes that contributed nothing, each with the reason.
    pub skipped: Vec<(SampleOrigin, String)>,
    /// Some node's earlier samples and counts are lost.
    #[serde(default)]
    pub complete_from_ms: u64,
}

impl FleetSearch {
    fn includes(&self, origin: &SampleOrigin) -> bool {
        self.node.as_ref().is_none_or(|it| {
            *it == origin.name || it.trim_start_matches("krakend_").parse() == Ok(origin.id)
        })
    }
}

/// Merges the results of nodes as they arrive.
#[derive(Default)]
struct ResultMerger {
    limit: usize,
    result: FleetSearchResult,
    failures: FailureTotals<BackendCall>,
    rejections: FailureTotals<Rejection>,
}

/// A sum of failures, and the nodes that contributed to it.
type FailureTotal<C> = (FailureCount<C>, HashSet<Uuid>);

/// The total of each endpoint and cause.
#[derive(Default)]
struct FailureTotals<C: FailureCause>(HashMap<(String, C::Key), FailureTotal<C>>);

impl<C: FailureCause> FailureTotals<C> {
    fn add(&mut self, node_id: Uuid, failures: Vec<FailureCount<C>>) {
        for failure in failures {
            let key = (failure.endpoint.clone(), failure.cause.key());
            let (total, nodes) = self.0.entry(key).or_default();
            let count = total.count.saturating_add(failure.count);
            if failure.last_ms >= total.last_ms {
                *total = failure;
            }
            total.count = count;
            nodes.insert(node_id);
        }
    }

    /// Returns the totals with their numbers of nodes: first those whose cause `is_important`, and then by frequency.
    fn finish(self, is_important: fn(&C) -> bool) -> Vec<(FailureCount<C>, usize)> {
        let mut totals: Vec<_> = self.0.into_iter().collect();
        totals.sort_by(|(a_key, (a, _)), (b_key, (b, _))| {
            let rank = |it: &FailureCount<C>| Reverse((is_important(&it.cause), it.count));
            (rank(a), a_key).cmp(&(rank(b), b_key))
        });
        let totals = totals.into_iter().take(MAX_FAILURES);
        totals
            .map(|(_, (total, nodes))| (total, nodes.len()))
            .collect()
    }
}

impl ResultMerger {
    fn add(&mut self, origin: &SampleOrigin, found: SampleSearchResult) {
        if found.is_off && self.limit > 0 {
            self.result.skipped.push((
                origin.clone(),
                "its `request_samples` setting is `off`".into(),
            ));
        }
        let samples = &mut self.result.samples;
        samples.extend(found.samples.into_iter().map(|it| (origin.clone(), it)));
        samples.sort_by_key(|it| Reverse(it.1.time_ms));
        self.result.has_more |= found.has_more || samples.len() > self.limit;
        samples.truncate(self.limit);
        self.failures.add(origin.id, found.failures);
        self.rejections.add(origin.id, found.rejections);
    }

    fn finish(mut self) -> FleetSearchResult {
        self.result.skipped.sort_by(|a, b| a.0.name.cmp(&b.0.name));
        FleetSearchResult {
            failures: self.failures.finish(|_| true),
            rejections: self.rejections.finish(|it| it.status >= 500),
            ..self.result
        }
    }
}

/// Runs a search. Works on any manager.
pub async fn search_requests(
    context: &NodeServiceContext,
    search: &FleetSearch,
) -> Result<FleetSearchResult, NodeRequestError> {
    if context.group.leadership().borrow().is_me {
        return Ok(search_as_leader(context, search).await);
    }
    let payload = serde_json::to_vec(search).map_err(decode_error)?;
    let relayed = RelayRequest::new(relay::REQUEST_SEARCH, payload, SEARCH_TIMEOUT);
    match relayed
        .send(&context.group, SEARCH_TIMEOUT + relay::TRANSIT_MARGIN)
        .await
    {
        Ok(response) => serde_json::from_slice(&response).map_err(decode_error),
        // An earlier release takes the subject for a node.
        Err(NodeRequestError::NoSession) => Err(NodeRequestError::Leader(
            "the leader runs an earlier release".into(),
        )),
        Err(error) => Err(error),
    }
}

/// On the leader, runs a search that another manager has relayed.
pub async fn handle_relayed_search(context: &NodeServiceContext, payload: &[u8]) -> RelayResponse {
    let search = serde_json::from_slice(payload).map_err(decode_error)?;
    serde_json::to_vec(&search_as_leader(context, &search).await).map_err(decode_error)
}

async fn search_as_leader(context: &NodeServiceContext, search: &FleetSearch) -> FleetSearchResult {
    let mut merger = ResultMerger {
        limit: search.query.limit,
        ..ResultMerger::default()
    };
    let mut has_archive = false;
    let archives = &context.sessions.sample_archives;
    archives.search(
        &search.fleet,
        &search.query,
        clock::now_ms(),
        |origin, found| {
            if search.includes(origin) {
                has_archive = true;
                merger.add(origin, found);
            }
        },
    );
    let state = context.group.stale().state;
    let running = state
        .nodes_of(&search.fleet)
        .filter(|it| matches!(it.state, NodeState::Active | NodeState::Unreachable));
    let origins: Vec<_> = running
        .map(SampleOrigin::of)
        .filter(|it| search.includes(it))
        .collect();
    merger.result.complete_from_ms = stopped_nodes(&state, search)
        .map(|(id, stopped_ms)| archives.complete_from_ms_of_stopped(id, stopped_ms))
        .max()
        .unwrap_or(0);
    if let Some(name) = search
        .node
        .clone()
        .filter(|_| origins.is_empty() && !has_archive)
    {
        let origin = SampleOrigin {
            name,
            id: Uuid::nil(),
        };
        merger.result.skipped.push((
            origin,
            "the fleet has no such running node, and none has left samples".into(),
        ));
    }
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let calls = stream::iter(origins).map(|origin| async move {
        let found = search_node(context, NodeId(origin.id), &search.query, deadline).await;
        (origin, found)
    });
    let mut results = calls.buffer_unordered(MAX_CONCURRENT_NODES);
    while let Some((origin, found)) = results.next().await {
        match found {
            Ok(found) => {
                if let Some(node) = state.node(NodeId(origin.id)) {
                    let own = archives.complete_from_ms(node, found.started_ms);
                    merger.result.complete_from_ms = merger.result.complete_from_ms.max(own);
                }
                merger.add(&origin, found);
            }
            Err(reason) => merger.result.skipped.push((origin, reason)),
        }
    }
    merger.finish()
}

/// The selected nodes that no longer run, each with the latest time at which it may have served.
fn stopped_nodes(
    state: &ClusterState,
    search: &FleetSearch,
) -> impl Iterator<Item = (NodeId, u64)> {
    let registered = state.nodes_of(&search.fleet).filter_map(|node| {
        let is_stopped = matches!(node.state, NodeState::Down | NodeState::Removed);
        if !is_stopped || !search.includes(&SampleOrigin::of(node)) {
            return None;
        }
        Some((node.id, node.reported_until_ms?))
    });
    let former = state.former_nodes().filter(|node| {
        let origin = SampleOrigin {
            id: node.id.0,
            name: node.name.clone(),
        };
        node.fleet == search.fleet && state.node(node.id).is_none() && search.includes(&origin)
    });
    registered.chain(former.map(|node| (node.id, node.removed_ms)))
}

async fn search_node(
    context: &NodeServiceContext,
    node_id: NodeId,
    query: &SampleQuery,
    deadline: Instant,
) -> Result<SampleSearchResult, String> {
    let encoded = serde_json::to_vec(query)
        .map_err(|it| it.to_string())?
        .into();
    let call = call_as_leader(
        context,
        node_id,
        RequestKind::SearchRequests(SearchRequests { query: encoded }),
        NODE_TIMEOUT,
    );
    match tokio::time::timeout_at(deadline, call).await {
        Ok(Ok(response)) if response.problem.is_empty() => {
            let mut found: SampleSearchResult = serde_json::from_slice(&response.request_samples)
                .map_err(|_| "its response is unreadable")?;
            // A node of an earlier release ignores the prefixes, which confine a team to its own samples.
            if !query.prefixes.is_empty() {
                found
                    .samples
                    .retain(|sample| query.matches_endpoint(&sample.endpoint));
                found
                    .failures
                    .retain(|count| query.matches_endpoint(&count.endpoint));
                found
                    .rejections
                    .retain(|count| query.matches_endpoint(&count.endpoint));
            }
            Ok(found)
        }
        Ok(Ok(response)) => Err(super::session::sanitize(&response.problem, 256)),
        Ok(Err(NodeRequestError::NoSession)) => Err("it has no session with the leader".into()),
        Ok(Err(_)) | Err(_) => Err("it did not respond in time".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_samples_of_all_nodes_are_kept_and_their_failures_are_summed() {
        let mut merger = ResultMerger {
            limit: 2,
            ..ResultMerger::default()
        };
        for (node, time_ms) in [(1, 20), (2, 30), (1, 10)] {
            let found = SampleSearchResult {
                samples: vec![RequestSample {
                    time_ms,
                    ..RequestSample::default()
                }],
                failures: vec![FailureCount {
                    last_ms: time_ms,
                    count: 2,
                    ..FailureCount::default()
                }],
                ..SampleSearchResult::default()
            };
            merger.add(
                &SampleOrigin {
                    id: Uuid::from_u128(node),
                    name: String::new(),
                },
                found,
            );
        }
        let result = merger.finish();
        let times: Vec<_> = result.samples.iter().map(|it| it.1.time_ms).collect();
        assert_eq!((times, result.has_more), (vec![30, 20], true));
        let failures: Vec<_> = result
            .failures
            .iter()
            .map(|(it, nodes)| (it.count, it.last_ms, *nodes))
            .collect();
        assert_eq!(failures, [(6, 30, 2)]);
    }
}
