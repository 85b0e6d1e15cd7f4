//! Step 2: nodes join through one seed each. A node beyond the licence's limit is rejected and keeps retrying.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde::Serialize;

use super::STEP_TIMEOUT;
use crate::log_lines;
use crate::managers::write_private;
use crate::nodes::NodeProcess;
use crate::scenario_cluster::ScenarioCluster;
use crate::wait::{PollResult, ms_since, until};

/// The measurements of the nodes' joins.
#[derive(Debug, Serialize)]
pub struct NodeJoinReport {
    pub nodes: usize,
    pub licensed: usize,
    /// The time from starting the first node until all are active.
    pub joined_ms: u64,
    /// How many rejections the node without a seat logged.
    pub refusals: usize,
    /// The rejected node's exit code after SIGTERM.
    pub refused_node_exit: i32,
}

/// Installs a licence for exactly the configured nodes, starts them, and then starts one more.
///
/// # Errors
/// A licensed node fails to join, the log lines differ from the documented ones, or the extra node misbehaves.
pub async fn run(cluster: &mut ScenarioCluster) -> Result<NodeJoinReport> {
    let licensed = cluster.options.nodes;
    cluster.install_license(licensed).await?;
    let token = cluster.api.create_join_token().await?;
    write_private(&cluster.join_token_file(), &format!("{token}\n"))?;
    let start = Instant::now();
    start_nodes(cluster).await?;
    let joined_ms = ms_since(start);
    expect_limits_logged_once(cluster).await?;
    let (refusals, refused_node_exit) = expect_extra_node_rejected(cluster).await?;
    let seats = cluster.api.get("/v1/license").await?["seats_used"].as_u64();
    ensure!(
        seats == Some(licensed as u64),
        "{seats:?} seats are used instead of {licensed}"
    );
    Ok(NodeJoinReport {
        nodes: cluster.nodes.len(),
        licensed,
        joined_ms,
        refusals,
        refused_node_exit,
    })
}

/// Starts all licensed nodes and records their ids.
///
/// # Errors
/// A node does not become active.
pub async fn start_nodes(cluster: &mut ScenarioCluster) -> Result<()> {
    for index in 0..cluster.options.nodes {
        let mut node = cluster.prepare_node(index)?;
        node.start()?;
        cluster.nodes.push(node);
    }
    wait_until_active(cluster).await
}

/// Waits until all started nodes are active, and records their ids.
pub(crate) async fn wait_until_active(cluster: &mut ScenarioCluster) -> Result<()> {
    let api = &cluster.api;
    let expected = cluster.nodes.len();
    let listed = until("every node is active", STEP_TIMEOUT, || async {
        let listed = api.nodes().await?;
        let active = listed
            .iter()
            .filter(|node| node["state"] == "active")
            .count();
        Ok(if active == expected {
            PollResult::Ready(listed)
        } else {
            PollResult::Pending(format!("{active} of {expected} active"))
        })
    })
    .await?;
    for node in &mut cluster.nodes {
        let name = node.target.name.as_str();
        let found = listed
            .iter()
            .find(|listed| listed["name"] == name)
            .with_context(|| format!("{name} is not in /v1/nodes"))?;
        node.id = found["id"]
            .as_str()
            .context("a node without an id")?
            .to_owned();
    }
    Ok(())
}

async fn expect_limits_logged_once(cluster: &ScenarioCluster) -> Result<()> {
    for node in &cluster.nodes {
        let description = format!(
            "the managers log once that the limits went to krakend_{}",
            node.id
        );
        until(&description, Duration::from_secs(10), || async {
            let mut count = 0;
            for manager in &cluster.managers {
                let lines = log_lines::read(&manager.log_path())?;
                count += lines
                    .iter()
                    .filter(|line| log_lines::limits_sent_to(line) == Some(node.id.as_str()))
                    .count();
            }
            Ok(PollResult::ready_if(
                count == 1,
                format!("{count} such lines"),
            ))
        })
        .await?;
    }
    Ok(())
}

/// Starts a node for which there is no seat, waits until it has been rejected twice, and stops it.
async fn expect_extra_node_rejected(cluster: &mut ScenarioCluster) -> Result<(usize, i32)> {
    let index = cluster.nodes.len();
    let mut node = cluster.prepare_node(index)?;
    node.start()?;
    cluster.rejected_node = Some(node);
    let node = cluster.rejected_node.as_ref().context("no refused node")?;
    let rejections = until("the node without a seat is refused, tries again and is refused again", STEP_TIMEOUT, || async {
        let at_managers = count_logged_rejections(cluster)?;
        let at_node = log_lines::read(&node.log_path())?.iter().filter(|line| line.contains(log_lines::NO_SEAT_MESSAGE)).count();
        let progress = format!("{at_managers} refusals in the managers' logs, {at_node} on the node's standard error");
        // A manager logs the same rejection at most once a minute.
        Ok(if at_managers >= 1 && at_node >= 2 { PollResult::Ready(at_node) } else { PollResult::Pending(progress) })
    })
    .await?;
    let exit =
        stop_rejected_node(cluster.rejected_node.as_mut().context("no refused node")?).await?;
    Ok((rejections, exit))
}

fn count_logged_rejections(cluster: &ScenarioCluster) -> Result<usize> {
    let mut count = 0;
    for manager in &cluster.managers {
        count += log_lines::read(&manager.log_path())?
            .iter()
            .filter(|line| log_lines::is_no_seat_warning(line))
            .count();
    }
    Ok(count)
}

async fn stop_rejected_node(node: &mut NodeProcess) -> Result<i32> {
    let process = node.process()?;
    process
        .expect_running()
        .context("a refused node must go on running")?;
    process.terminate()?;
    let status = process.wait(Duration::from_secs(15)).await?;
    match status.code() {
        Some(0) => Ok(0),
        _ => bail!("the refused node ended with {status} instead of 0"),
    }
}
