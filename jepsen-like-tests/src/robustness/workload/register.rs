use std::time::Duration;

use bytes::Bytes;
use rand::Rng;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::client::{SendOutcome, WorkloadClient};
use crate::http::HttpRequest;
use crate::robustness::history::{
    ClientAction, ObservedVersion, OperationOutcome, OperationOutput, fleet_name,
};

/// Where a key's versions are.
pub fn versions_path(key: usize) -> String {
    format!("/v1/fleets/{}/versions", fleet_name(key))
}

/// Reads, reads stale, and publishes on top of what it read last, on keys and managers at random.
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
                // What it shows may be old, so it makes no good parent: a conflict is worth something too, now and then.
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

/// One read; the newest version when it was answered.
pub async fn read(
    client: &WorkloadClient,
    manager: usize,
    key: usize,
    stale: bool,
) -> Option<Option<ObservedVersion>> {
    let action = match stale {
        true => ClientAction::StaleRead { key },
        false => ClientAction::Read { key },
    };
    let query = ReadQuery {
        key,
        stale,
        wait_parameters: String::new(),
    };
    let (version, _) = request_newest(client, manager, action, query).await?;
    Some(version)
}

/// One read that waits for a version beyond the index `after`; the newest version and the index of the answer.
pub async fn blocking_read(
    client: &WorkloadClient,
    manager: usize,
    (key, stale): (usize, bool),
    (after, wait_ms): (u64, u64),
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

/// What a read asks for.
struct ReadQuery {
    key: usize,
    stale: bool,
    /// The parameters by which it waits, if it does.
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

/// A manager that has just come and not caught up may say so to a stale read, and to nothing else.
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

/// A version as the API lists it; its message carries the value.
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

/// What an answer to a publication says; nothing when it is neither yes nor a conflict.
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

/// One publication on top of `parent`; what was published.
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
