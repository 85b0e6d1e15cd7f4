//! Tests that three real nodes enforce one rate limit together. `krakend-limiter` tests its accuracy in virtual time.

use std::ops::Range;

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;

use crate::group::TIMEOUT;
use crate::test_fleet::{NODES, TestFleet};

const LIMIT: usize = 5;

/// Sends the same number of requests to each node, and returns how many were admitted.
async fn admitted(fleet: &TestFleet, nodes: Range<usize>, tenant: &str) -> Result<usize> {
    let mut admitted = 0;
    for node in nodes.clone().cycle().take(nodes.len() * LIMIT) {
        let request = HttpRequest::get("/users/1").header("x-tenant", tenant);
        let status = request.send(fleet.pool.public(node), TIMEOUT).await?.status;
        ensure!(status == 200 || status == 429, "{status}");
        admitted += usize::from(status == 200);
    }
    Ok(admitted)
}

/// A busy machine may stall a node, which the others then treat as failed. So each attempt takes a new client, whose name is
/// returned.
pub async fn wait_until_exact(fleet: &TestFleet, nodes: usize) -> Result<String> {
    until("the nodes admit exactly the limit", TIMEOUT, || async {
        let tenant = format!("tenant-{}", rand::random::<u32>());
        Ok(match admitted(fleet, 0..nodes, &tenant).await? {
            LIMIT => PollResult::Ready(tenant),
            other => PollResult::Pending(format!("{other} admitted")),
        })
    })
    .await
}

pub async fn publish_limit(fleet: &TestFleet, name: &str) -> Result<()> {
    let mut document = fleet.document(name);
    let limit = json!({"client_max_rate": LIMIT, "client_capacity": LIMIT, "every": "24h", "strategy": "header", "key": "X-Tenant"});
    document["endpoints"][0]["extra_config"] = json!({"qos/ratelimit/router/redis": limit});
    fleet.publish(&document, "--wait", 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_share_a_limit_across_versions_and_without_managers() -> Result<()> {
    let mut fleet = TestFleet::start(1).await?;
    publish_limit(&fleet, "limited").await?;
    let tenant = wait_until_exact(&fleet, NODES).await?;
    publish_limit(&fleet, "limited again").await?;
    // A reset would admit the whole limit, and a stalled node a single request.
    ensure!(admitted(&fleet, 0..NODES, &tenant).await? < LIMIT);
    until("the client is listed", TIMEOUT, || async {
        let output = fleet.run("limits", 0).await?;
        Ok(
            match output.contains(&tenant) && output.contains("GET /users/{id}") {
                true => PollResult::Ready(()),
                false => PollResult::Pending(output),
            },
        )
    })
    .await?;

    fleet.group.kill(0).await?;
    fleet.pool.kill(2).await?;
    let tenant = wait_until_exact(&fleet, NODES - 1).await?;
    // This prolongs the moment in which a restarted node serves, but has not joined gossip.
    let blocked = fleet.pool.block_gossip(2)?;
    fleet.pool.restart(2).await?;
    until("the node serves", TIMEOUT, || async {
        admitted(&fleet, 2..3, "other").await.map(PollResult::Ready)
    })
    .await?;
    ensure!(admitted(&fleet, 2..3, &tenant).await? < LIMIT);
    drop(blocked);
    wait_until_exact(&fleet, NODES).await.map(drop)
}
