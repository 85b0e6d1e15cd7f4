//! Fetches a fleet's policy.

use krakend_api as api;

use crate::{api_path::fleet_path, client::ApiClient};

pub async fn fetch(client: &ApiClient, fleet: &str) -> anyhow::Result<api::FleetPolicy> {
    client.get(&fleet_path(fleet, "/policy")).await
}
