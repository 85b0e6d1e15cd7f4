//! Documents that may be published, judged by the KrakenDs that would serve them: for each major version, one of the fleet's nodes
//! downloads the document like a version's, and its gateway's own check answers.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use krakend_document::SyntaxVersion;
use krakend_domain::{Digest, FleetName, GatewayKind, NodeId};
use krakend_gateway::KrakendCheckResult;
use krakend_proto::node::{CheckDocument, question::Question as Asks};
use serde::{Deserialize, Serialize};
use sha2::Digest as _;

use super::{MAX_DOCUMENT_BYTES, NodePort, ask::ask_here};
use crate::relay;

/// For all of it.
const WITHIN: Duration = Duration::from_secs(5);
/// A node that has not answered by then is not waited for alone.
const NEXT_AFTER: Duration = Duration::from_millis(1_500);
const MAX_ASKED: usize = 3;
/// Documents that are judged at the same time.
const MAX_HELD: usize = 16;
/// Of a document as it travels to the leader, which has the sessions.
const MAX_RELAYED_BYTES: usize = 7 << 20;

/// Documents that nodes may download though no version has them.
#[derive(Default)]
pub struct Candidates(Mutex<HashMap<Digest, (FleetName, Bytes)>>);

/// A document that can be downloaded until this is dropped.
struct Held<'a> {
    candidates: &'a Candidates,
    digest: Digest,
}

impl Candidates {
    /// `None` while too many are held.
    fn hold(&self, fleet: &FleetName, body: Bytes) -> Option<Held<'_>> {
        let mut held = self.lock();
        if held.len() >= MAX_HELD {
            return None;
        }
        // Of its own each time: two may check the same document at once.
        let digest = Digest(rand::random());
        held.insert(digest, (fleet.clone(), body));
        Some(Held {
            candidates: self,
            digest,
        })
    }

    fn get(&self, fleet: &FleetName, digest: &Digest) -> Option<Bytes> {
        let held = self.lock();
        let (of, body) = held.get(digest)?;
        (of == fleet).then(|| body.clone())
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Digest, (FleetName, Bytes)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.candidates.lock().remove(&self.digest);
    }
}

/// The document, for a node that was asked about it.
pub fn download(port: &NodePort, node_id: NodeId, digest: &Digest) -> Option<Bytes> {
    let state = port.group.stale().state;
    let fleet = &state.node(node_id)?.fleet;
    port.sessions.candidates.get(fleet, digest)
}

/// What another manager asks the leader.
#[derive(Serialize, Deserialize)]
struct Relayed {
    fleet: String,
    /// Compressed with zstd.
    body: Vec<u8>,
}

/// Why nobody has judged, as the beginning of a sentence.
type Unheard = String;

type Told = Result<(String, Option<String>), Unheard>;

/// The word of a KrakenD that serves the fleet, whichever manager this is.
pub async fn heard(
    port: &NodePort,
    fleet: &FleetName,
    body: &[u8],
) -> Result<KrakendCheckResult, Unheard> {
    if port.group.leadership().borrow().is_me {
        return judge(port, fleet, Bytes::copy_from_slice(body)).await;
    }
    let unheard = |why: &str| format!("no node could be asked, because {why}");
    let body = zstd::bulk::compress(body, 1).map_err(|error| unheard(&error.to_string()))?;
    if body.len() > MAX_RELAYED_BYTES {
        return Err(unheard(
            "the document is too large to forward to the leader",
        ));
    }
    let relayed = Relayed {
        fleet: fleet.to_string(),
        body,
    };
    let relayed = postcard::to_stdvec(&relayed).map_err(|error| unheard(&error.to_string()))?;
    let within = WITHIN + relay::ON_THE_WAY;
    let answer = relay::ask_leader(&port.group, relay::CANDIDATE, relayed, within).await;
    let told = answer.and_then(|answer| postcard::from_bytes::<Told>(&answer).ok());
    let told = told.unwrap_or_else(|| Err(unheard("the leader is unreachable or too old")));
    told.map(|(by, refusal)| KrakendCheckResult {
        checked_by: by,
        rejection: refusal,
    })
}

/// Answers another manager.
pub async fn answer(port: &NodePort, question: &[u8]) -> Vec<u8> {
    let told: Told = match read(question) {
        Some((fleet, body)) => judge(port, &fleet, body)
            .await
            .map(|heard| (heard.checked_by, heard.rejection)),
        None => Err("the leader could not read the document".into()),
    };
    postcard::to_stdvec(&told).unwrap_or_default()
}

fn read(question: &[u8]) -> Option<(FleetName, Bytes)> {
    let relayed: Relayed = postcard::from_bytes(question).ok()?;
    let body = zstd::bulk::decompress(&relayed.body, MAX_DOCUMENT_BYTES).ok()?;
    Some((relayed.fleet.parse().ok()?, body.into()))
}

/// Asks one node of each major version. Any refusal counts, and acceptance needs all of them.
async fn judge(
    port: &NodePort,
    fleet: &FleetName,
    body: Bytes,
) -> Result<KrakendCheckResult, Unheard> {
    let groups = able(port, fleet);
    if groups.is_empty() {
        return Err("no node with a KrakenD that could be asked is connected".into());
    }
    let (sha256, size_bytes) = (sha2::Sha256::digest(&body), body.len() as u64);
    let Some(held) = port.sessions.candidates.hold(fleet, body) else {
        return Err("the nodes are busy with other documents".into());
    };
    let question = CheckDocument {
        digest: held.digest.0.to_vec().into(),
        body_sha256: sha256.to_vec().into(),
        size_bytes,
    };
    let asking = groups
        .into_values()
        .map(|nodes| ask_any(port, nodes, &question));
    combine(futures::future::join_all(asking).await)
}

fn combine(
    results: Vec<Result<KrakendCheckResult, Unheard>>,
) -> Result<KrakendCheckResult, Unheard> {
    if let Some(refusal) = results.iter().flatten().find(|it| it.rejection.is_some()) {
        return Ok(refusal.clone());
    }
    let names = results.into_iter().map(|result| Ok(result?.checked_by));
    Ok(KrakendCheckResult {
        checked_by: names
            .collect::<Result<Vec<_>, Unheard>>()?
            .join(" as well as "),
        rejection: None,
    })
}

/// Asks one node, and another one where that takes long. The first answer counts.
async fn ask_any(
    port: &NodePort,
    nodes: Vec<NodeId>,
    question: &CheckDocument,
) -> Result<KrakendCheckResult, Unheard> {
    let mut nodes = nodes.into_iter().take(MAX_ASKED);
    let until = Instant::now() + WITHIN;
    let mut asked = FuturesUnordered::new();
    asked.extend(nodes.next().map(|first| ask(port, first, question.clone())));
    loop {
        let left = until.saturating_duration_since(Instant::now());
        let pause = match nodes.len() {
            0 => left,
            _ => left.min(NEXT_AFTER),
        };
        let answer = tokio::time::timeout(pause, asked.next()).await;
        // Otherwise it is one that cannot answer, or there was none in time.
        if let Ok(Some(Some(heard))) = answer {
            return Ok(heard);
        }
        match nodes.next() {
            Some(next) if Instant::now() < until => {
                asked.push(ask(port, next, question.clone()));
            }
            _ if asked.is_empty() || Instant::now() >= until => {
                let within = WITHIN.as_secs();
                return Err(format!("no node's KrakenD answered within {within} s"));
            }
            _ => {}
        }
    }
}

/// The fleet's nodes that can be asked, by the syntax that their KrakenD reads, each group in random order.
fn able(port: &NodePort, fleet: &FleetName) -> BTreeMap<SyntaxVersion, Vec<NodeId>> {
    let state = port.group.stale().state;
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for node in state.nodes_of(fleet) {
        let checks = port
            .sessions
            .info(node.id)
            .is_some_and(|it| it.checks_documents);
        if node.gateway == GatewayKind::Krakend && checks {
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

/// `None` from a node that could not run the check.
async fn ask(
    port: &NodePort,
    node_id: NodeId,
    question: CheckDocument,
) -> Option<KrakendCheckResult> {
    let question = Asks::CheckDocument(question);
    let answer = ask_here(port, node_id, question, WITHIN).await.ok()?;
    if !answer.problem.is_empty() {
        tracing::debug!(
            "{} did not check a document: {}",
            node_id.to_prefixed_string(),
            answer.problem
        );
        return None;
    }
    let state = port.group.stale().state;
    let node = state.node(node_id)?;
    Some(KrakendCheckResult {
        checked_by: format!("KrakenD {} on {}", node.gateway_version, node.name),
        rejection: Some(answer.refusal).filter(|refusal| !refusal.is_empty()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidate_is_there_for_its_fleet_until_it_is_judged() {
        let candidates = Candidates::default();
        let fleet: FleetName = "default".parse().expect("a name");
        let other: FleetName = "other".parse().expect("a name");
        let body = Bytes::from_static(b"{}");
        let held: Vec<_> = (0..MAX_HELD)
            .map(|_| candidates.hold(&fleet, body.clone()).expect("room"))
            .collect();
        assert!(candidates.hold(&fleet, body.clone()).is_none());
        let digest = held[0].digest;
        assert_eq!(candidates.get(&fleet, &digest), Some(body));
        assert_eq!(candidates.get(&other, &digest), None);
        drop(held);
        assert_eq!(candidates.get(&fleet, &digest), None);
    }
}
