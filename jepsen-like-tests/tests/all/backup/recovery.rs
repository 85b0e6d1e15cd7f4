//! Tests the recovery from a lost quorum.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::scenario_cluster::ScenarioCluster;
use serde_json::Value;

use super::{
    TIMEOUT, an_old_member_joins_empty, assert_fails_with, assert_has_event, durable_state,
    group_id, path_str, publish, run_ok, start, start_cluster, wait_for_versions,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_quorum_is_recovered_from_one_manager_and_nodes_obey_it() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = start_cluster(dir.path()).await?;
    let before = durable_state(&cluster).await?;
    let old_group = group_id(&cluster).await?;
    let settings = cluster.managers[0].settings_path();
    let recover = ["recover", "--settings", path_str(&settings)?];
    let dry_run = [&recover[..], &["--dry-run"]].concat();
    assert_fails_with(&cluster, &dry_run, "in use by another process").await?;
    wait_for_versions(&cluster, 0, 2).await?;
    for manager in &mut cluster.managers {
        manager.kill().await?;
    }
    let plan = run_ok(&cluster, &dry_run).await?;
    for expected in [&*old_group, "manager-2", "manager-3", "Nothing was changed"] {
        assert!(
            plan.contains(expected),
            "{expected:?} is missing in: {plan}"
        );
    }
    let as_json = [&dry_run[..], &["--output", "json"]].concat();
    let plan: Value = serde_json::from_str(&run_ok(&cluster, &as_json).await?)?;
    assert_eq!(plan["dropped"].as_array().map(Vec::len), Some(2));
    assert_eq!(plan["changed"], false);
    assert_fails_with(&cluster, &recover, "--group-id").await?;
    let wrong_group_id = ["--group-id", "6ba7b810-9dad-41d1-80b4-00c04fd430c8"];
    let other = [&recover[..], &wrong_group_id].concat();
    assert_fails_with(&cluster, &other, &old_group).await?;
    let right = [&recover[..], &["--group-id", &old_group]].concat();
    let output = run_ok(&cluster, &right).await?;
    assert!(
        output.contains("epoch 2") && output.contains("replaced-"),
        "{output}"
    );

    start(&mut cluster, 0).await?;
    assert_eq!(durable_state(&cluster).await?, before);
    assert_has_event(&cluster, "group_recovered", "manager-2, manager-3").await?;
    publish(&mut cluster, 3).await?;
    an_old_member_joins_empty(&mut cluster, 2, &old_group).await?;
    publish(&mut cluster, 4).await?;
    a_member_makes_no_new_secret(&mut cluster).await
}

/// A member must not regenerate a missing group secret, because a new secret means a new CA, which no node trusts.
async fn a_member_makes_no_new_secret(cluster: &mut ScenarioCluster) -> Result<()> {
    let secret = cluster.options.dir.join("group-secret");
    std::fs::rename(&secret, secret.with_extension("away"))?;
    let manager = &mut cluster.managers[0];
    manager.kill().await?;
    manager.start()?;
    let process = manager.process.as_mut().context("started")?;
    let exit_status = process.wait(TIMEOUT).await?;
    assert_eq!(exit_status.code(), Some(78));
    let log = std::fs::read_to_string(manager.log_path())?;
    ensure!(log.contains("belongs to a group: copy"), "{log}");
    ensure!(!secret.exists(), "a new secret was made");
    Ok(())
}
