//! Fetches a fleet's policy, and checks that the manager supports the judge's settings.

use krakend_api as api;

use crate::{api_path::fleet_path, client::ApiClient};

pub async fn fetch(client: &ApiClient, fleet: &str) -> anyhow::Result<api::FleetPolicy> {
    client.get(&fleet_path(fleet, "/policy")).await
}

/// Fails if the manager is too old for the judge's options, which it would silently ignore.
pub fn require_judge_support(policy: &api::FleetPolicy) -> anyhow::Result<()> {
    anyhow::ensure!(
        policy.judge.is_some(),
        "this manager is too old for expectations, thresholds and checks, so nothing was changed: upgrade every manager, then run `feature-level raise`"
    );
    Ok(())
}
