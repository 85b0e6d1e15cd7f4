//! Tests API keys and revoked tokens on real nodes: through the command line, without managers, after a restore, and before a real
//! KrakenD.

use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use jepsen_like_tests::{ports, tokens};
use krakend_test_tools::find_krakend;
use serde_json::{Value, json};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::{cli, cli_stdout};
use crate::pool::NodePool;
use crate::test_fleet::{NODES, TestFleet};

/// A path, and the key or token for it.
type Access<'a> = (&'a str, &'a str);

async fn status(pool: &NodePool, node: usize, (path, secret): Access<'_>) -> Result<u16> {
    let request = HttpRequest::get(path).header("authorization", format!("Bearer {secret}"));
    Ok(request
        .send(pool.public(node), TIMEOUT)
        .await?
        .status
        .as_u16())
}

pub async fn assert_all_respond(pool: &NodePool, access: Access<'_>, expected: u16) -> Result<()> {
    for node in 0..NODES {
        let found = status(pool, node, access).await?;
        ensure!(found == expected, "node {node}, {}: {found}", access.0);
    }
    Ok(())
}

async fn wait_for_status(
    pool: &NodePool,
    node: usize,
    access: Access<'_>,
    expected: u16,
) -> Result<()> {
    until(
        &format!("node {node} responds with {expected}"),
        TIMEOUT,
        || async {
            Ok(match status(pool, node, access).await? {
                found if found == expected => PollResult::Ready(()),
                found => PollResult::Pending(found.to_string()),
            })
        },
    )
    .await
}

fn cli_line(group: &ManagerGroup, line: &str) -> Result<String> {
    cli_stdout(group, &Vec::from_iter(line.split(' ')))
}

/// Runs `api-keys create` or `rotate`, and returns the new key.
pub fn new_key(group: &ManagerGroup, arguments: &str) -> Result<String> {
    let output = cli_line(group, &format!("api-keys {arguments} --wait --output json"))?;
    let created: Value = serde_json::from_str(&output)?;
    Ok(created["key"].as_str().context("a key")?.to_owned())
}

pub async fn wait_for_output(fleet: &TestFleet, line: &str, expected: &str) -> Result<String> {
    until(&format!("`{line}` shows {expected}"), TIMEOUT, || async {
        let output = fleet.run(line, 0).await?;
        Ok(match output.contains(expected) {
            true => PollResult::Ready(output),
            false => PollResult::Pending(output),
        })
    })
    .await
}

/// Replaces the only manager's data with the backup's.
pub async fn restore_backup(fleet: &mut TestFleet, backup: &std::path::Path) -> Result<()> {
    fleet.group.kill(0).await?;
    let manager = &fleet.group.managers[0];
    std::fs::remove_dir_all(manager.data_dir())?;
    let settings = manager.settings_path();
    let restore = format!(
        "snapshot restore {} --settings {}",
        backup.display(),
        settings.display()
    );
    fleet.run(&restore, 0).await?;
    fleet.group.restart_restored(0)
}

/// The fleet's `/users/1` needs a key with the role `gold`, and its `/admin` a token.
async fn start_fleet() -> Result<TestFleet> {
    let fleet = TestFleet::start(1).await?;
    let mut document = fleet.document("keys");
    document["endpoints"][0]["extra_config"] = json!({"auth/api-keys": {"roles": ["gold"]}});
    fleet.publish(&document, "--wait", 0).await?;
    Ok(fleet)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_reaches_every_node_and_holds_without_managers() -> Result<()> {
    let mut fleet = start_fleet().await?;
    let first = new_key(&fleet.group, "create acme --roles gold --ttl 90d")?;
    assert_all_respond(&fleet.pool, ("/users/1", &first), 200).await?;
    let second = new_key(&fleet.group, "rotate acme --overlap 1h")?;
    for key in [&first, &second] {
        assert_all_respond(&fleet.pool, ("/users/1", key), 200).await?;
    }
    let file = fleet.group.dir.path().join("keys.yml");
    std::fs::write(
        &file,
        "- {name: legacy, key: an-existing-key, roles: [gold]}",
    )?;
    fleet
        .run(&format!("api-keys import {} --wait", file.display()), 0)
        .await?;
    let token = tokens::sign(&json!({"sub": "eve"}))?;
    assert_all_respond(&fleet.pool, ("/admin", &token), 200).await?;
    fleet.run("revocations add sub eve --wait", 0).await?;
    assert_all_respond(&fleet.pool, ("/admin", &token), 401).await?;
    wait_for_output(&fleet, "api-keys list --output json", "\"requests\": 6").await?;

    fleet.pool.kill(2).await?;
    let output = fleet
        .run("api-keys revoke acme --wait --timeout 1s", 1)
        .await?;
    ensure!(
        output.contains("did not confirm") && output.contains("node-3"),
        "{output}"
    );
    fleet.pool.restart(2).await?;
    wait_for_status(&fleet.pool, 2, ("/users/1", &second), 401).await?;
    fleet.pool.terminate(1).await?;
    let output = fleet.run("revocations add sub mallory --wait", 0).await?;
    ensure!(output.contains("node-2 has stopped"), "{output}");
    fleet.pool.restart(1).await?;
    wait_for_status(&fleet.pool, 1, ("/users/1", "an-existing-key"), 200).await?;
    fleet.run(&format!("api-keys revoke {first}"), 1).await?;
    let audit = fleet.run("audit", 0).await?;
    ensure!(
        audit.contains("rotate-api-key") && !audit.contains("eve"),
        "{audit}"
    );

    fleet.group.kill(0).await?;
    fleet.pool.kill(0).await?;
    fleet.pool.restart(0).await?;
    wait_for_status(&fleet.pool, 0, ("/users/1", "an-existing-key"), 200).await?;
    for access in [
        ("/users/1", &*first),
        ("/users/1", &second),
        ("/admin", &token),
    ] {
        assert_all_respond(&fleet.pool, access, 401).await?;
    }
    let search = std::process::Command::new("grep")
        .args(["-rlF", "-e", &first, "-e", &second])
        .arg(fleet.group.dir.path())
        .output()?;
    ensure!(
        search.status.code() == Some(1),
        "a key is stored: {search:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn usage_outlasts_the_restart_of_nodes_without_a_manager() -> Result<()> {
    let mut fleet = start_fleet().await?;
    let key = new_key(&fleet.group, "create acme --roles gold")?;
    fleet.group.kill(0).await?;
    assert_all_respond(&fleet.pool, ("/users/1", &key), 200).await?;
    fleet.pool.terminate(0).await?;
    fleet.group.restart(0)?;
    fleet.pool.restart(0).await?;
    fleet.pool.wait_until_joined(TIMEOUT).await?;
    wait_for_output(&fleet, "api-keys list --output json", "\"requests\": 3,")
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_in_use_is_announced_before_it_expires_and_named_afterwards() -> Result<()> {
    let fleet = start_fleet().await?;
    new_key(&fleet.group, "create idle --roles gold --ttl 45s")?;
    let key = new_key(&fleet.group, "create acme --roles gold --ttl 45s")?;
    assert_all_respond(&fleet.pool, ("/users/1", &key), 200).await?;
    let incidents = wait_for_output(&fleet, "incidents --all", "API key acme").await?;
    ensure!(!incidents.contains("idle"), "{incidents}");
    wait_for_status(&fleet.pool, 0, ("/users/1", &key), 401).await?;
    wait_for_output(&fleet, "requests --search acme", "key acme").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_revives_neither_a_key_nor_a_token_and_an_incident_says_so() -> Result<()> {
    let mut fleet = start_fleet().await?;
    let leaked = new_key(&fleet.group, "create leaked --roles gold")?;
    let valid = new_key(&fleet.group, "create valid --roles gold")?;
    let token = tokens::sign(&json!({"jti": 7}))?;
    let backup = fleet.group.dir.path().join("backup");
    fleet
        .run(&format!("snapshot save {}", backup.display()), 0)
        .await?;
    let file = fleet.group.dir.path().join("keys.yml");
    std::fs::write(
        &file,
        "- {name: younger, key: an-existing-key, roles: [gold]}",
    )?;
    let import = format!("api-keys import {} --wait", file.display());
    fleet.run(&import, 0).await?;
    fleet.run("api-keys revoke younger", 0).await?;
    fleet.run("api-keys revoke leaked --wait", 0).await?;
    fleet.run("revocations add jti 7 --wait", 0).await?;

    restore_backup(&mut fleet, &backup).await?;
    wait_for_output(&fleet, "incidents --output json", "revived 2 API keys").await?;
    let keys = fleet.get("/v1/fleets/default/api-keys?all=true").await?;
    let statuses = [0, 1].map(|it| &keys["api_keys"][it]["status"]);
    ensure!(statuses == ["revoked", "active"], "{keys}");
    // Every node has the restored group's list once it has confirmed a change.
    new_key(&fleet.group, "create later --timeout 60s")?;
    fleet.run(&import, 0).await?;
    assert_all_respond(&fleet.pool, ("/users/1", "an-existing-key"), 401).await?;
    assert_all_respond(&fleet.pool, ("/users/1", &leaked), 401).await?;
    assert_all_respond(&fleet.pool, ("/admin", &token), 401).await?;
    assert_all_respond(&fleet.pool, ("/users/1", &valid), 200).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_on_an_older_copy_of_its_disk_loses_no_revocation() -> Result<()> {
    let mut fleet = start_fleet().await?;
    let first = new_key(&fleet.group, "create first --roles gold")?;
    let second = new_key(&fleet.group, "create second --roles gold")?;
    let (data, copy) = (
        fleet.group.managers[0].data_dir(),
        fleet.group.dir.path().join("copy"),
    );
    fleet.group.kill(0).await?;
    let mut copying = std::process::Command::new("cp");
    ensure!(copying.arg("-a").args([&data, &copy]).status()?.success());
    fleet.group.restart(0)?;
    fleet.group.leader().await?;
    fleet.run("revocations add sub eve", 0).await?;
    fleet
        .run("api-keys revoke first --wait --timeout 60s", 0)
        .await?;

    fleet.group.kill(0).await?;
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(&copy, &data)?;
    fleet.group.restart(0)?;
    fleet.group.leader().await?;
    fleet
        .run("api-keys revoke second --wait --timeout 60s", 0)
        .await?;
    for key in [first, second] {
        assert_all_respond(&fleet.pool, ("/users/1", &key), 401).await?;
    }
    wait_for_output(&fleet, "incidents --output json", "revived 1 API key")
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_seat_gets_changes_too() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let mut pool = NodePool::start_on(
        &group,
        NODES + 1,
        |_| Ipv4Addr::LOCALHOST,
        |_| String::new(),
        NODES,
    )
    .await?;
    let backend = SampleBackend::start(ports::reserve_many(1)?[0]).await?;
    let endpoint = json!({"endpoint": "/a", "backend": [{"host": [backend.url()], "url_pattern": "/users/1"}], "extra_config": {"auth/api-keys": {}}});
    pool.publish_document(&group, &json!({"version": 3, "endpoints": [endpoint]}))
        .await?;
    let key = new_key(&group, "create acme")?;
    pool.restart(NODES).await?;
    wait_for_status(&pool, NODES, ("/a", &key), 200).await?;
    let node = pool.status(NODES).await?;
    ensure!(node["state"] != "joined", "it has a seat: {node}");
    cli_line(&group, "api-keys revoke acme --wait")?;
    ensure!(status(&pool, NODES, ("/a", &key)).await? == 401);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn krakend_ce_gets_revocations_from_its_front_door_and_no_check_that_it_ignores() -> Result<()>
{
    let Some(krakend) = find_krakend() else {
        return Ok(());
    };
    let group = ManagerGroup::start(1).await?;
    let pool = NodePool::start_krakend(&group, 1, &krakend).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let backend = SampleBackend::start(ports::reserve_many(1)?[0]).await?;
    let dir = group.dir.path();
    tokens::write_key_set(dir)?;
    let mut document = json!({"version": 3, "host": [backend.url()], "endpoints": [
        {"endpoint": "/a", "backend": [{"url_pattern": "/users/1"}], "extra_config": {"auth/validator": tokens::validator(dir)}},
    ]});
    document["extra_config"] = json!({"security/cors": {"allow_origins": ["*"]}});
    pool.publish_document(&group, &document).await?;
    let [eve, ada] = ["eve", "ada"].map(|it| tokens::sign(&json!({"sub": it})));
    let (eve, ada) = (eve?, ada?);
    wait_for_status(&pool, 0, ("/a", &eve), 200).await?;
    cli_line(&group, "revocations add sub eve --wait")?;
    ensure!(status(&pool, 0, ("/a", &eve)).await? == 401);
    ensure!(status(&pool, 0, ("/a", &ada)).await? == 200);
    let from_browser = HttpRequest::get("/a").header("origin", "https://shop.example");
    let from_browser = from_browser.header("authorization", format!("Bearer {eve}"));
    let response = from_browser.send(pool.public(0), TIMEOUT).await?;
    ensure!(response.status == 401 && response.headers.contains_key("access-control-allow-origin"));
    cli_line(&group, "revocations remove sub eve --wait")?;
    ensure!(status(&pool, 0, ("/a", &eve)).await? == 200);

    let file = dir.join("krakend.json");
    let hash = "$2y$04$abcdefghijklmnopqrstuuqREtd3VJD2QVZbuFskFSLk6eRIrQoOS";
    for protection in [
        json!({"auth/api-keys": {}}),
        json!({"auth/basic": {"users": {"ada": hash}}}),
        json!({"krakend-node/forward-auth": {"url": backend.url()}}),
        json!({"krakend-node/ip-filter": {"CIDR": ["10.0.0.0/8"]}}),
        json!({"auth/validator": tokens::validator(dir), "krakend-node/auth": {"audiences": ["web"]}}),
    ] {
        document["endpoints"][0]["extra_config"] = protection;
        std::fs::write(&file, document.to_string())?;
        let output = cli(
            &group,
            &[
                "config",
                "publish",
                &file.to_string_lossy(),
                "--allow-warnings",
            ],
        )?;
        let error = String::from_utf8_lossy(&output.stderr);
        let is_named = error.contains("fleets gateway embedded") && error.contains("node-1");
        ensure!(!output.status.success() && is_named, "{document}: {error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_does_not_serve_its_own_file_without_its_protections() -> Result<()> {
    let Some(krakend) = find_krakend() else {
        return Ok(());
    };
    let group = ManagerGroup::start(1).await?;
    let dir = group.dir.path();
    tokens::write_key_set(dir)?;
    let backend = json!([{"host": [format!("http://127.0.0.1:{}", ports::reserve_many(1)?[0])], "url_pattern": "/"}]);
    let document = json!({"version": 3, "endpoints": [
        {"endpoint": "/key", "backend": backend, "extra_config": {"auth/api-keys": {}}},
        {"endpoint": "/token", "backend": backend, "extra_config": {"auth/validator": tokens::validator(dir)}},
    ]});
    let file = dir.join("local.json");
    std::fs::write(&file, document.to_string())?;
    cli_line(&group, "revocations add sub eve")?;
    let settings = |index: usize| {
        let (gateway, file) = (["embedded", "krakend"][index], file.display());
        format!(
            "gateway: {gateway}\nkrakend_bin: {}\nconfig: {file}\n",
            krakend.display()
        )
    };
    let pool = NodePool::start_with_each_settings(&group, 2, settings).await?;
    pool.wait_for_log(0, "no version yet: serving the local")
        .await?;
    let token = tokens::sign(&json!({"sub": "eve"}))?;
    wait_for_status(&pool, 0, ("/token", &token), 401).await?;
    pool.wait_for_log(1, "would leave endpoints open").await?;
    pool.send_sighup(1)?;
    pool.wait_for_log(1, "keeping the previous configuration")
        .await?;
    ensure!(status(&pool, 1, ("/key", "none")).await? == 503);
    Ok(())
}
