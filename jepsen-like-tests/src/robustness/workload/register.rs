//! The `register` workload: reads and compare-and-sets on a fleet's newest version.

use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::client::{SendOutcome, WorkloadClient};
use crate::http::HttpRequest;
use crate::robustness::history::{
    ClientAction, ObservedVersion, OperationOutcome, OperationOutput, fleet_name,
};

/// Returns the API path of a key's versions.
pub fn versions_path(key: usize) -> String {
    format!("/v1/fleets/{}/versions", fleet_name(key))
}

/// Performs linearizable reads, stale reads, and publications on top of the last version read, on random keys and managers.
pub async fn run(client: WorkloadClient, mut rng: StdRng, stop: CancellationToken) {
    let mut known: Vec<Option<ObservedVersion>> = vec![None; client.context.keys];
    while !stop.is_cancelled() {
        let manager = client.context.random_manager(&mut rng);
        let key = client.context.random_key(&mut rng);
        match rng.random_range(0..100) {
            0..45 => {
                if let Some(newest) = read(&client, manager, key, false).await {
                    known[key] = newest;
                }
            }
            45..60 => {
                // A stale result may be outdated, so it is used as the parent only occasionally, to exercise conflicts.
                let result = read(&client, manager, key, true).await;
                if let (Some(newest), true) = (result, rng.random_bool(0.2)) {
                    known[key] = newest;
                }
            }
            _ => {
                if let Some(newest) = publish(&client, manager, key, known[key].as_ref()).await {
                    known[key] = Some(newest);
                }
            }
        }
        let pause = Duration::from_millis(rng.random_range(5..80));
        let _ = tokio::time::timeout(pause, stop.cancelled()).await;
    }
}

/// Performs and records one read. Returns the newest version, or `None` if the read failed.
pub async fn read(
    client: &WorkloadClient,
    manager: usize,
    key: usize,
    stale: bool,
) -> Option<Option<ObservedVersion>> {
    let action = if stale {
        ClientAction::StaleRead { key }
    } else {
        ClientAction::Read { key }
    };
    let query = ReadQuery {
        key,
        stale,
        wait_parameters: String::new(),
    };
    let (version, _) = request_newest(client, manager, action, query).await?;
    Some(version)
}

/// Performs and records a read that waits for a version beyond log index `after`. Returns the newest version and the response's
/// index.
pub async fn blocking_read(
    client: &WorkloadClient,
    manager: usize,
    key: usize,
    stale: bool,
    after: u64,
    wait_ms: u64,
) -> Option<(Option<ObservedVersion>, u64)> {
    let action = ClientAction::BlockingRead {
        key,
        after,
        wait_ms,
        stale,
    };
    let query = ReadQuery {
        key,
        stale,
        wait_parameters: format!("&index={after}&wait={wait_ms}ms"),
    };
    request_newest(client, manager, action, query).await
}

/// The parameters of a read.
struct ReadQuery {
    key: usize,
    stale: bool,
    /// The query parameters of a blocking read. Empty for other reads.
    wait_parameters: String,
}

async fn request_newest(
    client: &WorkloadClient,
    manager: usize,
    action: ClientAction,
    ReadQuery {
        key,
        stale,
        wait_parameters,
    }: ReadQuery,
) -> Option<(Option<ObservedVersion>, u64)> {
    let context = &client.context;
    let starts_before = context.starts(manager);
    let id = context.recorder.invoke(client.id, manager, action);
    let versions = versions_path(key);
    let consistency = if stale { "stale" } else { "linearizable" };
    let request = HttpRequest::get(format!(
        "{versions}?limit=1&consistency={consistency}{wait_parameters}"
    ));
    let reply = context.send(manager, request, client.timeout).await;
    let run = Some(starts_before).filter(|starts_before| *starts_before == context.starts(manager));
    let outcome = match parse_newest(&reply) {
        Some((version, index)) => OperationOutcome::Ok(OperationOutput::Newest {
            version,
            index,
            run,
        }),
        None if stale && is_unknown_fleet(&reply) => {
            OperationOutcome::Failed("older than the fleet".into())
        }
        None => reply.outcome(),
    };
    context.recorder.complete(id, manager, outcome.clone());
    match outcome {
        OperationOutcome::Ok(OperationOutput::Newest { version, index, .. }) => {
            Some((version, index))
        }
        _ => None,
    }
}

/// Whether the response is `no-such-fleet`. A new manager that has not caught up may return this, but only for a stale read.
fn is_unknown_fleet(reply: &SendOutcome) -> bool {
    match reply {
        SendOutcome::Response(response) => {
            response.status.as_u16() == 404 && response.excerpt().contains("no-such-fleet")
        }
        _ => false,
    }
}

fn parse_newest(reply: &SendOutcome) -> Option<(Option<ObservedVersion>, u64)> {
    let body = reply.json()?;
    let index = reply.header("x-cluster-index")?.parse().ok()?;
    let Some(first) = body["versions"].as_array()?.first() else {
        return Some((None, index));
    };
    Some((Some(parse_version(first)?), index))
}

/// Parses a version from the API's list. The register value is encoded in its message.
pub fn parse_version(listed: &Value) -> Option<ObservedVersion> {
    Some(ObservedVersion {
        number: listed["number"].as_u64()?,
        value: listed["message"]
            .as_str()?
            .strip_prefix('w')?
            .parse()
            .ok()?,
        digest: listed["digest"].as_str()?.to_owned(),
    })
}

/// The request that publishes `value` on top of `parent`.
pub fn publish_request(key: usize, value: u64, parent: Option<&ObservedVersion>) -> HttpRequest {
    let document = json!({
        "version": 3,
        "name": format!("Value {value}"),
        "host": ["http://127.0.0.1:8081"],
        "endpoints": [{"endpoint": "/value", "method": "GET", "backend": [{"url_pattern": format!("/{value}")}]}],
    });
    let request = HttpRequest::get(format!("{}?message=w{value}", versions_path(key)))
        .with_body("POST", Bytes::from(document.to_string()));
    match parent {
        None => request.header("if-none-match", "*"),
        Some(parent) => request.header("if-match", format!("\"{}\"", parent.digest)),
    }
}

/// Returns the outcome and digest of a publication, or `None` if the reply is neither a success nor a conflict.
pub fn parse_publish_reply(reply: &SendOutcome) -> Option<(OperationOutcome, Option<String>)> {
    if reply.status() == Some(409) {
        return Some((OperationOutcome::Conflict, None));
    }
    let body = reply.json()?;
    let output = OperationOutput::Published {
        number: body["number"].as_u64()?,
        index: body["index"].as_u64()?,
    };
    Some((
        OperationOutcome::Ok(output),
        body["digest"].as_str().map(str::to_owned),
    ))
}

/// Performs and records one publication on top of `parent`. Returns the new version on success.
pub async fn publish(
    client: &WorkloadClient,
    manager: usize,
    key: usize,
    parent: Option<&ObservedVersion>,
) -> Option<ObservedVersion> {
    let context = &client.context;
    let value = context.unique_value();
    let action = ClientAction::Publish {
        key,
        parent: parent.map(|parent| parent.value),
        value,
        keyed: false,
    };
    let id = context.recorder.invoke(client.id, manager, action);
    let reply = context
        .send(manager, publish_request(key, value, parent), client.timeout)
        .await;
    let (outcome, digest) = parse_publish_reply(&reply).unwrap_or_else(|| (reply.outcome(), None));
    context.recorder.complete(id, manager, outcome.clone());
    match (outcome, digest) {
        (OperationOutcome::Ok(OperationOutput::Published { number, .. }), Some(digest)) => {
            Some(ObservedVersion {
                number,
                value,
                digest,
            })
        }
        _ => None,
    }
}
