//! Tests upgrades that change the pods' variables together with the configuration that uses them.
//! Like Argo CD and Flux, `--wait` lets the publishing hook run only after the pods are ready.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::release::{self, GatewayConfig};
use super::rollouts::ensure_all_serve;
use super::run_handbook_command;
use crate::e2e::shell::{retry, sh};

const UPGRADE: &str = "helm upgrade krakend deploy/helm/krakend-cluster -f values.yaml --wait";
const START_LOG: &str = "kubectl logs --selector krakend-cluster/job=start -c publish --tail 20";

/// Runs without a licence, so the pod that lacks the variable has no seat and is in no node list.
pub fn add_and_revert() -> Result<()> {
    write_values(&fleet("${ADDED}", &json!({"ADDED": "added"})), "")?;
    run_handbook_command(UPGRADE)?;
    ensure_all_serve("added")?;

    let original = json!({"config": GatewayConfig::good("v1").to_json().to_string()});
    write_values(&original, "")?;
    run_handbook_command(UPGRADE)?;
    ensure_all_serve("v1")?;
    release::wait_until_healthy(3)
}

/// The old pods cannot run the new version, and the new pods cannot run the old one.
pub fn rename() -> Result<()> {
    let write = |marker, variables| write_values(&fleet(marker, &variables), "krakend-license");
    write("${OLD}", json!({"OLD": "old"}))?;
    run_handbook_command(UPGRADE)?;
    ensure_all_serve("old")?;

    write("${NEW}", json!({"NEW": "new"}))?;
    let renamed = sh(&format!("{UPGRADE} --timeout 30s"));
    ensure!(renamed.is_err(), "`helm upgrade` succeeded");
    retry(120, || {
        let log = run_handbook_command(START_LOG)?;
        ensure!(
            log.contains("NEW is not set"),
            "the Job does not name the variable: {log}"
        );
        Ok(())
    })?;

    write("${NEW}", json!({"OLD": "old", "NEW": "new"}))?;
    run_handbook_command(UPGRADE)?;
    ensure_all_serve("new")
}

/// Rolls back to a Helm revision that has the first configuration and no variables.
pub fn rollback(revision: u64) -> Result<()> {
    sh(&format!("helm rollback krakend {revision} --wait"))?;
    ensure_all_serve("v1")?;
    release::wait_until_healthy(3)
}

fn fleet(marker: &str, variables: &Value) -> Value {
    json!({
        "config": GatewayConfig::good(marker).to_json().to_string(),
        "settings": {"variables": variables},
        "rollout": {"verify": "20s"},
    })
}

fn write_values(fleet: &Value, license_secret: &str) -> Result<()> {
    let values =
        json!({"fleets": {"default": fleet}, "existingSecret": {"license": license_secret}});
    Ok(std::fs::write("values.yaml", values.to_string())?)
}
