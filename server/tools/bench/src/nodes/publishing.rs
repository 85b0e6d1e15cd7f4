//! Measures how long a version takes to reach all nodes when it is rolled out to all at once.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hyper::Method;
use serde::Serialize;
use serde_json::{Value, json};

use crate::managers::ManagerGroup;

const PUBLICATIONS: usize = 30;
const ENDPOINTS: usize = 1_000;

/// The times from a publication to the last node's acknowledgement, on the leader's clock.
#[derive(Debug, Serialize)]
pub struct PublishingReport {
    pub publications: usize,
    pub document_bytes: usize,
    pub median_ms: u64,
    pub slowest_ms: u64,
}

fn document(number: usize) -> String {
    let endpoint = |index| json!({"endpoint": format!("/things/{index}/{{id}}"), "backend": [{"url_pattern": format!("/v{number}/{index}/{{id}}")}]});
    let endpoints: Vec<_> = (0..ENDPOINTS).map(endpoint).collect();
    json!({"version": 3, "host": ["http://things:8000"], "endpoints": endpoints}).to_string()
}

pub async fn measure(managers: &ManagerGroup, nodes: usize) -> Result<PublishingReport> {
    let rollout = async || {
        let path = "/v1/fleets/default/rollout?wait=8s";
        let response = managers
            .send_to_leader(Method::GET, path, Bytes::new())
            .await?;
        anyhow::Ok(serde_json::from_slice::<Value>(&response)?)
    };
    let mut newest = rollout().await?;
    let mut took_ms = Vec::new();
    for number in 0..PUBLICATIONS {
        let parent = newest["digest"].as_str().context("no version")?;
        managers.publish(parent, document(number).into()).await?;
        newest = rollout().await?;
        let progress = &newest["progress"];
        ensure!(
            progress["applied"] == nodes,
            "not all nodes took the version: {progress}"
        );
        took_ms.extend(progress["took_ms"].as_u64());
    }
    took_ms.sort_unstable();
    Ok(PublishingReport {
        publications: took_ms.len(),
        document_bytes: document(0).len(),
        median_ms: took_ms[took_ms.len() / 2],
        slowest_ms: took_ms[took_ms.len() - 1],
    })
}
