//! Reads each manager's complete state after all faults are healed. Also creates the fleets before a run.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;

use super::client::{RESPONSE_TIMEOUT, SendOutcome, WorkloadClient};
use super::register::{parse_publish_reply, parse_version, publish_request, read, versions_path};
use crate::http::HttpRequest;
use crate::robustness::checker::{ListedToken, ListedVersion, VersionChains};
use crate::robustness::history::{ClientAction, OperationOutcome, OperationOutput, fleet_name};
use crate::wait;

const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Retries a linearizable read on every manager until it succeeds. Afterwards, each manager has applied all previously
/// acknowledged writes.
///
/// # Errors
/// A manager does not respond within `timeout`.
pub async fn read_from_all_managers(client: &WorkloadClient, timeout: Duration) -> Result<()> {
    for manager in client.context.members() {
        let description = format!("manager-{} answers a linearizable read", manager + 1);
        wait::until(&description, timeout, async || {
            Ok(match read(client, manager, 0, false).await {
                Some(_) => wait::PollResult::Ready(()),
                None => wait::PollResult::Pending("no answer".into()),
            })
        })
        .await?;
    }
    Ok(())
}

/// Picks the next of the current members in round-robin order.
fn round_robin(client: &WorkloadClient, counter: &AtomicUsize) -> usize {
    let members = client.context.members();
    members[counter.fetch_add(1, Ordering::SeqCst) % members.len()]
}

/// Retries publishing a version until one is accepted, and returns its log index.
///
/// # Errors
/// No write is accepted within `timeout`.
pub async fn barrier_write(client: &WorkloadClient, timeout: Duration) -> Result<u64> {
    let counter = AtomicUsize::new(0);
    wait::until("a write is taken", timeout, async || {
        let manager = round_robin(client, &counter);
        let Some(parent) = read(client, manager, 0, false).await else {
            return Ok(wait::PollResult::Pending("no answer to a read".into()));
        };
        let value = client.context.unique_value();
        let action = ClientAction::Publish {
            key: 0,
            parent: parent.as_ref().map(|parent| parent.value),
            value,
            keyed: false,
        };
        let recorder = &client.context.recorder;
        let id = recorder.invoke(client.id, manager, action);
        let request = publish_request(0, value, parent.as_ref());
        let reply = client
            .context
            .send(manager, request, RESPONSE_TIMEOUT)
            .await;
        let (outcome, _) = parse_publish_reply(&reply).unwrap_or_else(|| (reply.outcome(), None));
        recorder.complete(id, manager, outcome.clone());
        Ok(match outcome {
            OperationOutcome::Ok(OperationOutput::Published { index, .. }) => {
                wait::PollResult::Ready(index)
            }
            other => wait::PollResult::Pending(format!("{other:?}")),
        })
    })
    .await
}

/// Lists every key's chain of versions on one manager, oldest first.
///
/// # Errors
/// The manager does not respond, or the response is malformed.
pub async fn list_versions(client: &WorkloadClient, manager: usize) -> Result<VersionChains> {
    let mut chains = Vec::new();
    for key in 0..client.context.keys {
        chains.push(versions_of_key(client, manager, key).await?);
    }
    Ok(chains)
}

async fn versions_of_key(
    client: &WorkloadClient,
    manager: usize,
    key: usize,
) -> Result<Vec<ListedVersion>> {
    let mut chain = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = get_with_retry(
            client,
            manager,
            &format!("{}?limit=1000{cursor}", versions_path(key)),
        )
        .await?;
        for listed in page["versions"].as_array().context("no list of versions")? {
            let version = parse_version(listed).context("a version that is none of ours")?;
            chain.push(ListedVersion {
                number: version.number,
                value: version.value,
                digest: version.digest,
                parent: listed["parent"].as_str().map(str::to_owned),
            });
        }
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    chain.reverse();
    Ok(chain)
}

/// Creates the fleets that serve as registers, unless they exist.
///
/// # Errors
/// A fleet is not created within `timeout`.
pub async fn create_fleets(client: &WorkloadClient, timeout: Duration) -> Result<()> {
    // Key 0 is the default fleet, which always exists.
    for key in 1..client.context.keys {
        create_fleet(client, &fleet_name(key), timeout).await?;
    }
    Ok(())
}

/// Creates a fleet, unless it exists.
///
/// # Errors
/// The fleet is not created within `timeout`.
pub async fn create_fleet(client: &WorkloadClient, name: &str, timeout: Duration) -> Result<()> {
    let counter = AtomicUsize::new(0);
    wait::until("a fleet is made", timeout, async || {
        let manager = round_robin(client, &counter);
        let request = HttpRequest {
            method: "PUT",
            path: format!("/v1/fleets/{name}"),
            ..HttpRequest::default()
        };
        let reply = client
            .context
            .send(manager, request, RESPONSE_TIMEOUT)
            .await;
        Ok(match reply.status() {
            Some(200 | 201) => wait::PollResult::Ready(()),
            _ => wait::PollResult::Pending(format!("{:?}", reply.outcome())),
        })
    })
    .await
}

/// Lists all tokens on one manager, sorted by name and id.
///
/// # Errors
/// The manager does not respond, or the response is malformed.
pub async fn tokens(client: &WorkloadClient, manager: usize) -> Result<Vec<ListedToken>> {
    let mut listed = Vec::new();
    let mut cursor = String::new();
    loop {
        let page =
            get_with_retry(client, manager, &format!("/v1/tokens?limit=1000{cursor}")).await?;
        let tokens = page["tokens"].as_array().context("no list of tokens")?;
        listed.extend(tokens.iter().map(|token| ListedToken {
            name: token["name"].as_str().unwrap_or_default().to_owned(),
            id: token["id"].as_str().unwrap_or_default().to_owned(),
        }));
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    listed.sort();
    Ok(listed)
}

/// Retries a `GET`, because a manager on a busy machine may miss a deadline and only its eventual response matters.
async fn get_with_retry(client: &WorkloadClient, manager: usize, path: &str) -> Result<Value> {
    let description = format!("manager-{} answers {path}", manager + 1);
    wait::until(&description, RETRY_TIMEOUT, async || {
        let request = HttpRequest::get(path);
        let reply = client
            .context
            .send(manager, request, 4 * RESPONSE_TIMEOUT)
            .await;
        Ok(match (reply.json(), &reply) {
            (Some(body), _) => wait::PollResult::Ready(body),
            (None, SendOutcome::Response(response)) => {
                wait::PollResult::Pending(format!("status {}", response.status))
            }
            (None, other) => wait::PollResult::Pending(format!("{other:?}")),
        })
    })
    .await
}
