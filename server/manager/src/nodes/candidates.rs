//! Validates a candidate document on the KrakenDs that would serve it. For each major version, one node of the fleet downloads
//! the document like a published version and runs its gateway's own check.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use krakend_document::SyntaxVersion;
use krakend_domain::{Digest, FleetName, GatewayKind, NodeId};
use krakend_gateway::KrakendCheckResult;
use krakend_proto::node::{CheckDocument, question::Question as RequestKind};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::Digest as _;

use super::{MAX_DOCUMENT_BYTES, NodeServiceContext, rpc::call_as_leader};
use crate::relay;

/// Timeout for the whole check, across all nodes tried.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// If a node has not responded after this delay, the request is also sent to the next node.
const HEDGE_DELAY: Duration = Duration::from_millis(1_500);
const MAX_NODES_TRIED: usize = 3;
/// Maximum number of documents that are checked concurrently.
const MAX_CANDIDATES: usize = 16;
/// Maximum compressed size of a document relayed to the leader, which has the sessions.
pub(super) const MAX_RELAYED_BYTES: usize = 7 << 20;

/// Unpublished documents that nodes may download in order to check them.
#[derive(Default)]
pub struct CandidateDocuments(Mutex<HashMap<Digest, (FleetName, Bytes)>>);

/// Keeps a candidate document available for download until it is dropped.
pub(super) struct CandidateGuard<'a> {
    candidates: &'a CandidateDocuments,
    digest: Digest,
    /// What a node needs to download and verify the document.
    pub reference: CheckDocument,
}

impl CandidateDocuments {
    /// Makes a document available for download. `None` if `MAX_CANDIDATES` are already registered.
    pub(super) fn register(&self, fleet: &FleetName, body: Bytes) -> Option<CandidateGuard<'_>> {
        // Use a random key, because two callers may check the same document concurrently.
        let digest = Digest(rand::random());
        let reference = CheckDocument {
            digest: digest.0.to_vec().into(),
            body_sha256: sha2::Sha256::digest(&body).to_vec().into(),
            size_bytes: body.len() as u64,
        };
        let mut documents = self.0.lock();
        if documents.len() >= MAX_CANDIDATES {
            return None;
        }
        documents.insert(digest, (fleet.clone(), body));
        Some(CandidateGuard {
            candidates: self,
            digest,
            reference,
        })
    }

    fn get(&self, fleet: &FleetName, digest: &Digest) -> Option<Bytes> {
        let documents = self.0.lock();
        let (owner, body) = documents.get(digest)?;
        (owner == fleet).then(|| body.clone())
    }
}

impl Drop for CandidateGuard<'_> {
    fn drop(&mut self) {
        self.candidates.0.lock().remove(&self.digest);
    }
}

/// Returns a candidate document to a node of the fleet that it is being checked for.
pub fn download(context: &NodeServiceContext, node_id: NodeId, digest: &Digest) -> Option<Bytes> {
    let state = context.group.stale().state;
    let fleet = &state.node(node_id)?.fleet;
    context.sessions.candidates.get(fleet, digest)
}

/// A check request that another manager relays to the leader.
#[derive(Serialize, Deserialize)]
struct RelayedCheckRequest {
    fleet: String,
    /// The document, compressed with zstd.
    body: Vec<u8>,
}

/// The reason why no node checked the document, phrased as the start of a sentence.
type CheckUnavailableReason = String;

type RelayedCheckResponse = Result<(String, Option<String>), CheckUnavailableReason>;

impl NodeServiceContext {
    /// Whether the settings and the memory allow a document of this size.
    pub fn has_room_for(&self, document: &[u8]) -> bool {
        document.len() <= self.settings.max_document_bytes
            && crate::memory::required_for_document(document) <= self.settings.memory_limit_bytes
    }
}

/// Checks the document with KrakenD on the fleet's nodes. Works on any manager.
pub async fn check_with_krakend(
    context: &NodeServiceContext,
    fleet: &FleetName,
    body: &[u8],
) -> Result<KrakendCheckResult, CheckUnavailableReason> {
    if context.group.leadership().borrow().is_me {
        return check_as_leader(context, fleet, Bytes::copy_from_slice(body)).await;
    }
    let unavailable = |reason: &str| format!("no node could be asked, because {reason}");
    let body = zstd::bulk::compress(body, 1).map_err(|error| unavailable(&error.to_string()))?;
    if body.len() > MAX_RELAYED_BYTES {
        return Err(unavailable(
            "the document is too large to forward to the leader",
        ));
    }
    let relayed = RelayedCheckRequest {
        fleet: fleet.to_string(),
        body,
    };
    let relayed = postcard::to_vec(&relayed).map_err(|error| unavailable(&error.to_string()))?;
    let timeout = CHECK_TIMEOUT + relay::TRANSIT_MARGIN;
    let response =
        relay::call_leader(&context.group, relay::CANDIDATE_CHECK, relayed, timeout).await;
    let outcome =
        response.and_then(|response| postcard::from_bytes::<RelayedCheckResponse>(&response).ok());
    let outcome =
        outcome.unwrap_or_else(|| Err(unavailable("the leader is unreachable or too old")));
    outcome.map(|(by, refusal)| KrakendCheckResult {
        checked_by: by,
        rejection: refusal,
    })
}

/// Handles a check request relayed by another manager.
pub async fn handle_relayed_check(context: &NodeServiceContext, request: &[u8]) -> Vec<u8> {
    let outcome: RelayedCheckResponse = match decode_request(request) {
        Some((fleet, body)) => check_as_leader(context, &fleet, body)
            .await
            .map(|result| (result.checked_by, result.rejection)),
        None => Err("the leader could not read the document".into()),
    };
    postcard::to_vec(&outcome).unwrap_or_default()
}

fn decode_request(request: &[u8]) -> Option<(FleetName, Bytes)> {
    let relayed: RelayedCheckRequest = postcard::from_bytes(request).ok()?;
    let body = zstd::bulk::decompress(&relayed.body, MAX_DOCUMENT_BYTES).ok()?;
    Some((relayed.fleet.parse().ok()?, body.into()))
}

/// Runs the check on one node of each major version. The document is accepted only if all of them accept it.
async fn check_as_leader(
    context: &NodeServiceContext,
    fleet: &FleetName,
    body: Bytes,
) -> Result<KrakendCheckResult, CheckUnavailableReason> {
    let groups = capable_nodes(context, fleet);
    if groups.is_empty() {
        return Err("no node with a KrakenD that could be asked is connected".into());
    }
    let Some(guard) = context.sessions.candidates.register(fleet, body) else {
        return Err("the nodes are busy with other documents".into());
    };
    let checks = groups
        .into_values()
        .map(|nodes| check_on_any(context, nodes, &guard.reference));
    combine(futures::future::join_all(checks).await)
}

fn combine(
    results: Vec<Result<KrakendCheckResult, CheckUnavailableReason>>,
) -> Result<KrakendCheckResult, CheckUnavailableReason> {
    if let Some(refusal) = results.iter().flatten().find(|it| it.rejection.is_some()) {
        return Ok(refusal.clone());
    }
    let names = results.into_iter().map(|result| Ok(result?.checked_by));
    Ok(KrakendCheckResult {
        checked_by: names
            .collect::<Result<Vec<_>, CheckUnavailableReason>>()?
            .join(" as well as "),
        rejection: None,
    })
}

/// Sends the check to one node, and hedges with another if that is slow. The first result wins.
async fn check_on_any(
    context: &NodeServiceContext,
    nodes: Vec<NodeId>,
    request: &CheckDocument,
) -> Result<KrakendCheckResult, CheckUnavailableReason> {
    let mut nodes = nodes.into_iter().take(MAX_NODES_TRIED);
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let mut in_flight = FuturesUnordered::new();
    in_flight.extend(
        nodes
            .next()
            .map(|first| check_on_node(context, first, request.clone())),
    );
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let delay = match nodes.len() {
            0 => remaining,
            _ => remaining.min(HEDGE_DELAY),
        };
        let response = tokio::time::timeout(delay, in_flight.next()).await;
        // Any other outcome means that the node could not run the check, or did not respond in time.
        if let Ok(Some(Some(result))) = response {
            return Ok(result);
        }
        match nodes.next() {
            Some(next) if Instant::now() < deadline => {
                in_flight.push(check_on_node(context, next, request.clone()));
            }
            _ if in_flight.is_empty() || Instant::now() >= deadline => {
                let timeout = CHECK_TIMEOUT.as_secs();
                return Err(format!("no node's KrakenD answered within {timeout} s"));
            }
            _ => {}
        }
    }
}

/// The fleet's nodes that can check documents, grouped by the syntax that their KrakenD reads. Each group starts at a random
/// node.
fn capable_nodes(
    context: &NodeServiceContext,
    fleet: &FleetName,
) -> BTreeMap<SyntaxVersion, Vec<NodeId>> {
    let state = context.group.stale().state;
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for node in state.nodes_of(fleet) {
        if node.gateway == GatewayKind::Krakend && context.sessions.info(node.id).is_some() {
            groups
                .entry(SyntaxVersion::from_release(&node.gateway_version))
                .or_default()
                .push(node.id);
        }
    }
    for nodes in groups.values_mut() {
        let first = rand::random_range(0..nodes.len());
        nodes.rotate_left(first);
    }
    groups
}

/// Runs the check on one node. `None` if the node could not run it.
async fn check_on_node(
    context: &NodeServiceContext,
    node_id: NodeId,
    request: CheckDocument,
) -> Option<KrakendCheckResult> {
    let request = RequestKind::CheckDocument(request);
    let response = call_as_leader(context, node_id, request, CHECK_TIMEOUT)
        .await
        .ok()?;
    if !response.problem.is_empty() {
        tracing::debug!(
            "{} did not check a document: {}",
            node_id.to_prefixed_string(),
            response.problem
        );
        return None;
    }
    let state = context.group.stale().state;
    let node = state.node(node_id)?;
    Some(KrakendCheckResult {
        checked_by: format!("KrakenD {} on {}", node.gateway_version, node.name),
        rejection: Some(response.refusal).filter(|refusal| !refusal.is_empty()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidate_is_there_for_its_fleet_until_it_is_judged() {
        let candidates = CandidateDocuments::default();
        let fleet: FleetName = "default".parse().expect("a name");
        let other: FleetName = "other".parse().expect("a name");
        let body = Bytes::from_static(b"{}");
        let guards: Vec<_> = (0..MAX_CANDIDATES)
            .map(|_| candidates.register(&fleet, body.clone()).expect("room"))
            .collect();
        assert!(candidates.register(&fleet, body.clone()).is_none());
        let digest = guards[0].digest;
        assert_eq!(candidates.get(&fleet, &digest), Some(body));
        assert_eq!(candidates.get(&other, &digest), None);
        drop(guards);
        assert_eq!(candidates.get(&fleet, &digest), None);
    }
}
