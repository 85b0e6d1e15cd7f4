//! Step 1: three managers form one group.

use std::time::Instant;

use anyhow::{Result, ensure};
use serde::Serialize;

use super::STEP_TIMEOUT;
use crate::scenario_cluster::{MANAGER_COUNT, ScenarioCluster};
use crate::wait::{PollResult, ms_since, until};

/// The measurements of forming the group.
#[derive(Debug, Serialize)]
pub struct GroupFormationReport {
    pub managers: usize,
    /// The time from starting the first process until all three managers report the same leader.
    pub formed_ms: u64,
    pub group_id: String,
    pub leader: String,
}

/// Starts the managers and waits until all report the same group and leader.
///
/// # Errors
/// The managers do not agree in time, or there are not exactly three voters.
pub async fn run(cluster: &mut ScenarioCluster) -> Result<GroupFormationReport> {
    let start = Instant::now();
    for manager in &mut cluster.managers {
        manager.start()?;
    }
    cluster.wait_for_admin_token(STEP_TIMEOUT).await?;
    let (group_id, leader) = until(
        "all managers agree on group and leader",
        STEP_TIMEOUT,
        || poll_agreement(cluster),
    )
    .await?;
    let formed_ms = ms_since(start);
    let list = cluster.api.get("/v1/managers").await?;
    let voters = list["managers"].as_array().map_or(0, |all| {
        all.iter()
            .filter(|manager| manager["voter"] == true)
            .count()
    });
    ensure!(
        voters == MANAGER_COUNT,
        "{voters} voters instead of {MANAGER_COUNT}: {list}"
    );
    for manager in &cluster.managers {
        use std::os::unix::fs::PermissionsExt;
        let mode = std::fs::metadata(manager.admin_token_path())?
            .permissions()
            .mode()
            & 0o777;
        ensure!(
            mode == 0o600,
            "{} has mode {mode:o} instead of 600",
            manager.admin_token_path().display()
        );
    }
    Ok(GroupFormationReport {
        managers: voters,
        formed_ms,
        group_id,
        leader,
    })
}

async fn poll_agreement(cluster: &ScenarioCluster) -> Result<PollResult<(String, String)>> {
    let mut views = Vec::new();
    for manager in &cluster.managers {
        let status = cluster
            .api
            .get_from(manager.http, "/v1/status?consistency=stale")
            .await?;
        let text = |key: &str| status[key].as_str().unwrap_or_default().to_owned();
        views.push((text("group_id"), text("leader_name")));
    }
    let same = views.windows(2).all(|pair| pair[0] == pair[1]) && !views[0].1.is_empty();
    Ok(if same {
        PollResult::Ready(views.remove(0))
    } else {
        PollResult::Pending(format!("{views:?}"))
    })
}
