//! Step 3: nodes respond with 503 while they have no configuration. Then the first version is published and served.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use hyper::StatusCode;
use serde::Serialize;

use super::STEP_TIMEOUT;
use crate::documents::{self, ENDPOINTS};
use crate::http::HttpRequest;
use crate::scenario_cluster::ScenarioCluster;
use crate::wait::ms_since;

/// The measurements of publishing the first version.
#[derive(Debug, Serialize)]
pub struct FirstPublicationReport {
    pub version: u64,
    pub endpoints: usize,
    /// The time from publication until every node acknowledged and served the version.
    pub served_ms: u64,
    /// The HTTP status that every node returned before the first version.
    pub before: u16,
}

/// Checks the unconfigured nodes, publishes version 1, and requests each endpoint of each node.
///
/// # Errors
/// An unconfigured node does not return 503, the publication is rejected, or a node does not serve the version.
pub async fn run(cluster: &mut ScenarioCluster) -> Result<FirstPublicationReport> {
    for node in &cluster.nodes {
        // Use a path that is not in the upcoming configuration, so that the request does not count towards an endpoint.
        let response = HttpRequest::get("/before-any-version")
            .send(node.target.address, Duration::from_secs(5))
            .await?;
        let name = &node.target.name;
        ensure!(
            response.status == StatusCode::SERVICE_UNAVAILABLE,
            "{name} answers {} without a configuration instead of 503",
            response.status
        );
        let status = cluster.node_status(node.target.index).await?;
        ensure!(
            status["ready"] != true,
            "{name} says it is ready without a configuration: {status}"
        );
    }
    let version = publish_next(cluster).await?;
    let start = Instant::now();
    cluster.wait_until_all_serve(version, STEP_TIMEOUT).await?;
    let served_ms = ms_since(start);
    for node in &cluster.nodes {
        for (index, endpoint) in ENDPOINTS.iter().enumerate() {
            let path = endpoint.path(7);
            let response = HttpRequest::get(&path)
                .send(node.target.address, Duration::from_secs(10))
                .await?;
            cluster
                .ledger
                .record_response(node.target.index, index, response.status.as_u16());
            let describe = || format!("{} of {}", path, node.target.name);
            ensure!(
                response.status == StatusCode::OK,
                "{} answered {}: {}",
                describe(),
                response.status,
                response.excerpt()
            );
            ensure!(
                endpoint.is_expected_body(7, &response.json().with_context(describe)?),
                "{} answered {}",
                describe(),
                response.excerpt()
            );
        }
    }
    Ok(FirstPublicationReport {
        version,
        endpoints: ENDPOINTS.len(),
        served_ms,
        before: StatusCode::SERVICE_UNAVAILABLE.as_u16(),
    })
}

/// Publishes the version that follows those in `cluster.digests`.
///
/// # Errors
/// The version is not accepted in time, or gets an unexpected number.
pub async fn publish_next(cluster: &mut ScenarioCluster) -> Result<u64> {
    let number = cluster.digests.len() as u64 + 1;
    let document = documents::version(number, &cluster.backend.url());
    let parent = cluster.digests.last().map(String::as_str);
    let published = cluster.api.publish(&document, parent, STEP_TIMEOUT).await?;
    ensure!(
        published.number == number,
        "published as number {} instead of {number}",
        published.number
    );
    cluster.digests.push(published.digest);
    Ok(number)
}
