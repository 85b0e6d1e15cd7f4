//! Measures how long the creation or revocation of an API key takes to reach all nodes.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use hyper::Method;
use serde::Serialize;
use serde_json::{Value, json};

use crate::http::ApiConnection;
use crate::managers::ManagerGroup;
use crate::system_under_test::{REQUEST_TIMEOUT, SystemUnderTest};

const KEYS: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The times from sending a change until the leader reports that every node has confirmed it.
#[derive(Debug, Serialize)]
pub struct KeyChangeReport {
    pub changes: usize,
    pub median_ms: u128,
    pub p99_ms: u128,
}

async fn send(
    leader: &mut ApiConnection,
    method: Method,
    resource: &str,
    body: Bytes,
) -> Result<Value> {
    let path = format!("/v1/fleets/default/{resource}");
    let response = leader.send(method, &path, None, body, REQUEST_TIMEOUT);
    Ok(serde_json::from_slice(&response.await?.ok()?.body)?)
}

pub async fn measure(managers: &ManagerGroup, nodes: usize) -> Result<KeyChangeReport> {
    let mut leader = managers.connection(managers.leader().await?)?;
    let changes = (0..KEYS).flat_map(|number| {
        let body = json!({"name": format!("key-{number}")}).to_string();
        [
            (Method::POST, "api-keys".to_owned(), body.into()),
            (
                Method::DELETE,
                format!("api-keys/key-{number}"),
                Bytes::new(),
            ),
        ]
    });
    let mut took_ms = Vec::new();
    for (method, resource, body) in changes {
        let started = Instant::now();
        let changed = send(&mut leader, method, &resource, body).await?;
        let status = format!("access-status?revision={}", changed["revision"]);
        while send(&mut leader, Method::GET, &status, Bytes::new()).await?["confirmed"] != nodes {
            ensure!(
                started.elapsed() < CONFIRMATION_TIMEOUT,
                "not all nodes confirmed {resource}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        took_ms.push(started.elapsed().as_millis());
    }
    took_ms.sort_unstable();
    Ok(KeyChangeReport {
        changes: took_ms.len(),
        median_ms: took_ms[took_ms.len() / 2],
        p99_ms: took_ms[took_ms.len() * 99 / 100],
    })
}
