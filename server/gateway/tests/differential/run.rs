//! Serves one configuration with both gateways, and compares them on random requests to its endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use krakend_gateway::{CheckStrictness, check};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use crate::backend::{BackendListener, RecordingBackend};
use crate::compare::{OutcomeDiff, RequestOutcome};
use crate::gateways::{EmbeddedGateway, KrakendProcess};
use crate::wire::{self, RawRequest};
use crate::{documents, requests};

/// How often a request is sent before a difference counts. Which of two backends responds first depends on timing, in KrakenD
/// too.
const MAX_ATTEMPTS: usize = 5;

/// The differences that a run found, grouped by kind, with the first example of each.
#[derive(Default)]
pub struct DifferenceReport {
    pub requests: usize,
    kinds: BTreeMap<String, (usize, String)>,
    /// The errors for options that the engine rejects, each with its number of occurrences.
    pub rejected: BTreeMap<String, usize>,
}

impl DifferenceReport {
    pub fn add(&mut self, kind: String, example: impl FnOnce() -> String) {
        self.kinds.entry(kind).or_insert_with(|| (0, example())).0 += 1;
    }

    fn is_confirmed(&self, kind: &str) -> bool {
        self.kinds.get(kind).is_some_and(|(count, _)| *count > 2)
    }

    /// Prints a summary, and fails the test if any difference was found.
    pub fn assert_no_differences(&self) {
        for (message, count) in &self.rejected {
            println!("left out, {count} times: {message}");
        }
        println!("{} requests compared", self.requests);
        let kinds = self.kinds.iter();
        let kinds = kinds.map(|(kind, (count, example))| format!("{count} x {kind}\n{example}"));
        let kinds: Vec<_> = kinds.collect();
        assert!(kinds.is_empty(), "\n{}", kinds.join("\n"));
    }
}

/// Serves a configuration with both gateways, sends them the same requests, and records the differences.
pub async fn compare(
    binary: &Path,
    name: &str,
    document: &Value,
    seed: u64,
    count: usize,
    differences: &mut DifferenceReport,
) {
    let document = documents::for_reference(document.clone());
    let document = without_unsupported(document, differences);
    let backend = RecordingBackend::start(documents::field_names(&document)).await;
    let text = document.to_string();
    let theirs = KrakendProcess::start(binary, &text, backend.theirs.address).await;
    let ours = EmbeddedGateway::start(&text, backend.ours.address);
    let (ours, theirs) = match (ours, theirs) {
        (Ok(ours), Ok(theirs)) => (ours, theirs),
        (Err(_), Err(_)) => return,
        (ours, theirs) => {
            let (ours, theirs) = (ours.err(), theirs.err());
            let kind = format!("one of them does not serve it: ours {ours:?}, theirs {theirs:?}");
            return differences.add(kind, || name.to_owned());
        }
    };
    let endpoints = document["endpoints"].as_array().cloned();
    let endpoints = endpoints.unwrap_or_default();
    let rng = &mut StdRng::seed_from_u64(seed);
    // Endpoints that are skipped because an intended difference has left their rate limits, circuit breakers or caches in
    // different states.
    let mut diverged = BTreeSet::new();
    for round in 0..count as u64 {
        let Some(endpoint) = endpoints.choose(rng) else {
            return;
        };
        let request = requests::random_request(rng, endpoint);
        let path = endpoint["endpoint"].to_string();
        if diverged.contains(&path) {
            continue;
        }
        backend.round.store(round, Ordering::SeqCst);
        differences.requests += 1;
        let (mut all_ours, mut all_theirs) = (Vec::new(), Vec::new());
        for attempt in 1..=MAX_ATTEMPTS {
            let (our_outcome, their_outcome) =
                send_to_both(&backend, &ours, &theirs, &request).await;
            let is_same = our_outcome.response.status == their_outcome.response.status
                && our_outcome.backend_requests == their_outcome.backend_requests;
            if !is_same && endpoint.to_string().contains("\"qos/") {
                diverged.insert(path.clone());
            }
            all_ours.push(our_outcome);
            all_theirs.push(their_outcome);
            let difference = OutcomeDiff {
                request: request.clone(),
                endpoint: endpoint.clone(),
                ours: all_ours[0].clone(),
                theirs: all_theirs[0].clone(),
            };
            let outcomes_match = |our_outcome: &RequestOutcome, their_outcome: &RequestOutcome| {
                let (ours, theirs) = (our_outcome.clone(), their_outcome.clone());
                our_outcome == their_outcome
                    || OutcomeDiff {
                        request: request.clone(),
                        endpoint: endpoint.clone(),
                        ours,
                        theirs,
                    }
                    .mismatches()
                    .is_empty()
            };
            if all_ours.iter().any(|our_outcome| {
                all_theirs
                    .iter()
                    .any(|their_outcome| outcomes_match(our_outcome, their_outcome))
            }) {
                break;
            }
            let kinds = root_causes(difference.mismatches());
            if attempt == MAX_ATTEMPTS || kinds.iter().all(|kind| differences.is_confirmed(kind)) {
                let example = || {
                    format!(
                        "  {name}, request {round}\n{difference}  service  {}",
                        document["extra_config"]
                    )
                };
                for kind in kinds {
                    differences.add(kind, example);
                }
                break;
            }
        }
    }
}

/// Reduces the mismatches to their likely cause: a different status also changes the headers, and a different backend path also
/// changes the response.
fn root_causes(mismatches: BTreeSet<String>) -> Vec<String> {
    let causes = [
        "asked times",
        "asked method",
        "asked target",
        "status",
        "body",
    ];
    let cause = causes.iter().find_map(|cause| {
        let mut mismatches = mismatches.iter();
        mismatches
            .find(|mismatch| mismatch.starts_with(cause))
            .cloned()
    });
    match cause {
        Some(cause) if cause == "asked times" => {
            let status = mismatches
                .iter()
                .find(|mismatch| mismatch.starts_with("status"));
            let status = status.map_or(String::new(), |status| format!(", {status}"));
            vec![cause + &status]
        }
        Some(cause) => vec![cause],
        None => mismatches.into_iter().collect(),
    }
}

pub async fn send_to_both(
    backend: &RecordingBackend,
    ours: &EmbeddedGateway,
    theirs: &KrakendProcess,
    request: &RawRequest,
) -> (RequestOutcome, RequestOutcome) {
    backend.ours.take();
    backend.theirs.take();
    let (our_response, their_response) = tokio::join!(
        wire::send(ours.address(), request),
        wire::send(theirs.address, request)
    );
    wait_for_equal_counts(&backend.ours, &backend.theirs).await;
    (
        RequestOutcome::new(our_response, backend.ours.take(), backend.ours.address),
        RequestOutcome::new(
            their_response,
            backend.theirs.take(),
            backend.theirs.address,
        ),
    )
}

/// Waits briefly until both listeners have received equally many requests, because a gateway does not await every backend call.
async fn wait_for_equal_counts(ours: &BackendListener, theirs: &BackendListener) {
    let deadline = Instant::now() + Duration::from_millis(150);
    while ours.len() != theirs.len() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Removes the options that the engine rejects, so that the rest of the configuration can be compared.
fn without_unsupported(mut document: Value, differences: &mut DifferenceReport) -> Value {
    for _ in 0..1000 {
        let report = check(document.to_string().as_bytes(), CheckStrictness::Strict);
        let Some(error) = report.errors().next() else {
            break;
        };
        let Some((parent, member)) = error.pointer.rsplit_once('/') else {
            break;
        };
        let member = member.replace("~1", "/").replace("~0", "~");
        match document.pointer_mut(parent) {
            Some(Value::Object(members)) => drop(members.remove(&member)),
            Some(Value::Array(items)) => drop(items.remove(member.parse().unwrap_or(0))),
            _ => break,
        }
        let message = error.message.chars().take(160).collect::<String>();
        *differences.rejected.entry(message).or_default() += 1;
    }
    if document.get("endpoints").is_none() {
        document["endpoints"] = json!([]);
    }
    document
}
