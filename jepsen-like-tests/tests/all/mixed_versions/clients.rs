//! Tests the previous command line against a current manager.

use std::process::Command;

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use serde_json::json;

use super::previous_release;
use crate::common;
use crate::group::ManagerGroup;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_previous_command_line_lists_tokens_with_grants_and_verifies_the_audit_trail()
-> Result<()> {
    let group = ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    for grant in ["check", "publish"] {
        group
            .create_token(json!({"grant": grant, "fleets": ["default"]}))
            .await?;
    }
    group
        .put(
            "/v1/fleets/default/teams/orders",
            &json!({"prefixes": ["/orders"], "hosts": ["orders"]}),
        )
        .await?;
    let member = json!({"kind": "member", "fleets": ["default"], "team": "orders"});
    for grant in [member, json!({"kind": "review"}), json!({"kind": "audit"})] {
        group
            .create_token(json!({"grants": [grant, {"kind": "check", "fleets": ["default"]}]}))
            .await?;
    }
    group
        .request(0, HttpRequest::get("/v1/snapshot"))
        .await?
        .ok()?;
    group
        .wait_for_audit_record("action=download-backup")
        .await?;
    let Some(bin_dir) = previous_release() else {
        common::report_skipped("released clients: KRAKEND_PREVIOUS_BIN names no earlier programs");
        return Ok(());
    };
    for (line, expected) in [
        ("token list", "publish"),
        ("token list", "member"),
        ("token list", "review"),
        ("token list", "audit"),
        ("audit list", "create-token"),
        ("audit verify", ""),
    ] {
        let output = Command::new(bin_dir.join("krakend-cluster-manager"))
            .args(line.split(' '))
            .env_clear()
            .env("KRAKEND_CM_SERVER", format!("http://{}", group.http(0)))
            .env("KRAKEND_CM_TOKEN", &group.token)
            .output()?;
        let is_listed = String::from_utf8_lossy(&output.stdout).contains(expected);
        ensure!(output.status.success() && is_listed, "`{line}`: {output:?}");
    }
    Ok(())
}
