//! Tests the disaster recovery drills that operators should practise: restoring a backup and recovering from a lost quorum.

mod recovery;

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use jepsen_like_tests::{
    ScenarioOptions, documents,
    http::HttpRequest,
    managers::{ManagerProcess, write_private},
    scenario_cluster::ScenarioCluster,
    steps::{form_group, join},
    wait::{PollResult, until},
};
use serde_json::{Value, json};
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts three managers with a licence and one node, and publishes two versions to the node.
async fn start_cluster(dir: &Path) -> Result<ScenarioCluster> {
    let options = ScenarioOptions::embedded(1, dir.join("run"))?;
    let mut cluster = ScenarioCluster::prepare(options, None).await?;
    form_group::run(&mut cluster).await?;
    cluster.install_license(7).await?;
    let token = cluster.api.create_join_token().await?;
    write_private(&cluster.join_token_file(), &format!("{token}\n"))?;
    join::start_nodes(&mut cluster).await?;
    publish(&mut cluster, 1).await?;
    publish(&mut cluster, 2).await?;
    Ok(cluster)
}

/// Publishes a version, whose number must be `number`, and waits until the node serves it.
async fn publish(cluster: &mut ScenarioCluster, number: u64) -> Result<()> {
    let list = cluster.api.get("/v1/fleets/default/versions").await?;
    let parent = list["versions"][0]["digest"].as_str().map(str::to_owned);
    let document = documents::version(number, &cluster.backend.url());
    let published = cluster
        .api
        .publish(&document, parent.as_deref(), TIMEOUT)
        .await?;
    ensure!(published.number == number, "published {published:?}");
    cluster.wait_until_all_serve(number, TIMEOUT).await
}

/// Runs the manager's CLI to completion. Returns whether it succeeded, its standard output and its standard error.
async fn run(cluster: &ScenarioCluster, arguments: &[&str]) -> Result<(bool, String, String)> {
    let mut command = Command::new(cluster.options.binary_path("krakend-cluster-manager")?);
    command
        .args(arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, command.output())
        .await
        .with_context(|| format!("{arguments:?} goes on"))??;
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Ok((
        output.status.success(),
        text(output.stdout),
        text(output.stderr),
    ))
}

async fn run_ok(cluster: &ScenarioCluster, arguments: &[&str]) -> Result<String> {
    match run(cluster, arguments).await? {
        (true, out, _) => Ok(out),
        (false, out, error) => bail!("{arguments:?} failed: {out}{error}"),
    }
}

/// Checks that the command fails and that its standard error contains `expected`.
async fn assert_fails_with(
    cluster: &ScenarioCluster,
    arguments: &[&str],
    expected: &str,
) -> Result<()> {
    let (succeeded, out, error) = run(cluster, arguments).await?;
    ensure!(!succeeded, "{arguments:?} was done: {out}");
    ensure!(
        error.contains(expected),
        "{expected:?} is missing in: {error}"
    );
    Ok(())
}

fn path_str(path: &Path) -> Result<&str> {
    path.to_str().context("a path")
}

/// Returns the state that must survive a restore or recovery: the versions with digest and author, the tokens and the licence.
async fn durable_state(cluster: &ScenarioCluster) -> Result<Value> {
    let versions = cluster.api.get("/v1/fleets/default/versions").await?;
    let mut tokens = cluster.api.get("/v1/tokens").await?;
    let listed = tokens["tokens"].as_array_mut().context("tokens")?;
    listed.retain(|token| token["created_by"] != "snapshot restore");
    // The test itself uses a token.
    for token in tokens["tokens"].as_array_mut().into_iter().flatten() {
        token["last_used_at"].take();
    }
    let license = cluster.api.get("/v1/license").await?;
    Ok(json!({
        "versions": versions["versions"],
        "tokens": tokens["tokens"],
        "subscriber": license["subscriber"],
        "max_nodes": license["max_nodes"],
        "expires_at": license["expires_at"],
    }))
}

async fn group_id(cluster: &ScenarioCluster) -> Result<String> {
    let status = cluster.api.get("/v1/status").await?;
    Ok(status["group_id"].as_str().context("a group")?.to_owned())
}

/// Starts a manager and waits until its group has a leader to accept writes.
async fn start(cluster: &mut ScenarioCluster, index: usize) -> Result<()> {
    cluster.managers[index].start()?;
    cluster.wait_for_leader(None, TIMEOUT).await.map(drop)
}

/// Creates a manager with the addresses of `original` and a new directory.
fn replacement_manager(
    original: &ManagerProcess,
    number: usize,
    dir: &Path,
    binary: &Path,
) -> Result<ManagerProcess> {
    let ports =
        [original.http, original.node_address, original.peer_address].map(|address| address.port());
    ManagerProcess::new(number, dir, binary, ports)
}

/// Waits until one manager has `expected` versions in its local state, so that the only survivor is not a lagging follower.
async fn wait_for_versions(cluster: &ScenarioCluster, index: usize, expected: usize) -> Result<()> {
    let (api, server) = (&cluster.api, cluster.managers[index].http);
    until("the manager has every version", TIMEOUT, || async {
        let path = "/v1/fleets/default/versions?consistency=stale";
        let list = api.get_from(server, path).await?;
        let count = list["versions"].as_array().map_or(0, Vec::len);
        Ok(PollResult::ready_if(count == expected, &list))
    })
    .await
}

async fn assert_has_event(cluster: &ScenarioCluster, kind: &str, expected: &str) -> Result<()> {
    let events = cluster.api.get("/v1/events?history=true&limit=100").await?;
    let found = events["events"].as_array().into_iter().flatten();
    let found = found.filter(|event| event["kind"] == kind).any(|event| {
        event["message"]
            .as_str()
            .unwrap_or_default()
            .contains(expected)
    });
    ensure!(found, "no event {kind} with {expected:?} in {events}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_backup_is_the_cluster_again_and_nodes_obey_it() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = start_cluster(dir.path()).await?;
    let viewer = json!({"name": "watcher", "role": "viewer"});
    let viewer = HttpRequest::json("POST", "/v1/tokens", &viewer);
    let viewer = cluster.api.write(viewer, TIMEOUT).await?.json()?;
    let before = durable_state(&cluster).await?;
    let old_group = group_id(&cluster).await?;
    let file = save(&cluster, dir.path(), &old_group).await?;
    only_the_admin_saves(&cluster, &viewer).await?;

    // Move the node to a version that the backup does not contain.
    publish(&mut cluster, 3).await?;
    for manager in &mut cluster.managers {
        manager.kill().await?;
    }
    let first_admin = cluster.api.token().to_owned();
    restore(&mut cluster, dir.path(), &file, 4, None).await?;
    assert_eq!(durable_state(&cluster).await?, before);
    assert_ne!(group_id(&cluster).await?, old_group);
    assert_no_records_lost(&cluster, dir.path(), &file).await?;
    assert_has_event(&cluster, "group_restored", &old_group).await?;
    cluster.wait_until_all_serve(2, TIMEOUT).await?;
    the_restore_awaits_review(&cluster, &first_admin).await?;
    publish(&mut cluster, 3).await?;
    publish(&mut cluster, 4).await?;
    let status = cluster.api.get("/v1/status").await?;
    assert_eq!(status["epoch"], 2);
    a_reused_epoch_raises_an_alarm(&mut cluster, dir.path(), &file).await?;
    an_old_member_joins_empty(&mut cluster, 1, &old_group).await
}

async fn the_restore_awaits_review(cluster: &ScenarioCluster, first_admin: &str) -> Result<()> {
    let status = cluster.api.get("/v1/status").await?;
    let alarms = status["alarms"].to_string();
    ensure!(
        ["restore-unreviewed", "watcher", "from v3"]
            .iter()
            .all(|part| alarms.contains(part)),
        "{alarms}"
    );
    let confirm = HttpRequest::json("POST", "/v1/restore-review/confirm", &json!({}));
    let by_first_admin = confirm
        .clone()
        .header("authorization", format!("Bearer {first_admin}"));
    let server = cluster.managers[0].http;
    crate::group::assert_problem(
        &by_first_admin.send(server, TIMEOUT).await?,
        401,
        "suspended",
    )?;
    cluster.api.write(confirm, TIMEOUT).await?.ok()?;
    by_first_admin.send(server, TIMEOUT).await?.ok()?;
    let review = cluster.api.get("/v1/restore-review").await?;
    ensure!(review["restored_at"].is_null(), "{review}");
    Ok(())
}

/// Saves a backup, verifies it, and checks that it is not overwritten without `--force`.
async fn save(cluster: &ScenarioCluster, dir: &Path, group: &str) -> Result<PathBuf> {
    let file = dir.join("cluster.backup");
    let server = format!("http://{}", cluster.managers[1].http);
    let token = cluster.managers[1].admin_token_path();
    let arguments = [
        "snapshot",
        "save",
        path_str(&file)?,
        "--server",
        &server,
        "--token-file",
        path_str(&token)?,
    ];
    run_ok(cluster, &arguments).await?;
    assert_fails_with(cluster, &arguments, "--force").await?;
    run_ok(cluster, &[&arguments[..], &["--force"]].concat()).await?;
    use std::os::unix::fs::PermissionsExt;
    let mode = std::fs::metadata(&file)?.permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let inspected = inspect(cluster, &file).await?;
    assert_eq!(inspected["group_id"], group);
    assert_eq!(inspected["epoch"], 1);
    for (kind, count) in [
        ("versions", 2),
        ("nodes", 1),
        ("tokens", 2),
        ("licences", 1),
    ] {
        assert_eq!(inspected["kinds"][kind]["count"], count, "{kind}");
    }
    assert_eq!(inspected["max_nodes"], 7);
    let table = run_ok(cluster, &["snapshot", "inspect", path_str(&file)?]).await?;
    assert!(
        table.contains(group) && table.contains("verified"),
        "{table}"
    );
    damaged_files_are_refused(cluster, dir, &file).await?;
    Ok(file)
}

async fn inspect(cluster: &ScenarioCluster, file: &Path) -> Result<Value> {
    let arguments = ["snapshot", "inspect", path_str(file)?, "--output", "json"];
    Ok(serde_json::from_str(&run_ok(cluster, &arguments).await?)?)
}

/// Checks that a backup of the restored group has at least as many records of each kind as the original backup. Kinds that only
/// users write must have the same count and size. `server/raft/tests/all/offline.rs` compares every byte.
async fn assert_no_records_lost(cluster: &ScenarioCluster, dir: &Path, file: &Path) -> Result<()> {
    let second_backup = dir.join("again.backup");
    let server = format!("http://{}", cluster.managers[0].http);
    let token = cluster.managers[0].admin_token_path();
    let save = [
        "snapshot",
        "save",
        path_str(&second_backup)?,
        "--server",
        &server,
    ];
    let token_flags = ["--token-file", path_str(&token)?];
    run_ok(cluster, &[&save[..], &token_flags].concat()).await?;
    let (original, restored) = (
        inspect(cluster, file).await?,
        inspect(cluster, &second_backup).await?,
    );
    for (kind, original) in original["kinds"].as_object().context("kinds")? {
        let restored = &restored["kinds"][kind];
        let is_complete = match kind.as_str() {
            // These records differ: the restored group has a single manager and has not yet recorded which secret it uses.
            "managers" | "group" => true,
            "fleets" | "versions" | "join tokens" | "licences" => restored == original,
            _ => restored["count"].as_u64() >= original["count"].as_u64(),
        };
        ensure!(is_complete, "{kind}: {restored}, and had {original}");
    }
    Ok(())
}

async fn damaged_files_are_refused(
    cluster: &ScenarioCluster,
    dir: &Path,
    file: &Path,
) -> Result<()> {
    let content = std::fs::read(file)?;
    let wrong = dir.join("wrong.backup");
    let mut flipped = content.clone();
    flipped[content.len() / 2] ^= 1;
    for (content, expected) in [
        (&content[..content.len() - 1], "incomplete"),
        (&flipped[..], "damaged"),
        (&b"{}"[..], "not a cluster backup"),
    ] {
        std::fs::write(&wrong, content)?;
        assert_fails_with(
            cluster,
            &["snapshot", "inspect", path_str(&wrong)?],
            expected,
        )
        .await?;
        let target = dir.join("never");
        let into = ["--data-dir", path_str(&target)?];
        let restore = ["snapshot", "restore", path_str(&wrong)?];
        assert_fails_with(cluster, &[&restore[..], &into[..]].concat(), expected).await?;
        assert!(!target.exists());
    }
    Ok(())
}

async fn only_the_admin_saves(cluster: &ScenarioCluster, viewer: &Value) -> Result<()> {
    let bearer = format!("Bearer {}", viewer["token"].as_str().context("a token")?);
    let request = HttpRequest::get("/v1/snapshot").header("authorization", bearer);
    let response = request.send(cluster.managers[0].http, TIMEOUT).await?;
    assert_eq!(response.status.as_u16(), 403, "{}", response.excerpt());
    Ok(())
}

/// Restoring the same backup a second time yields an epoch that the node has already followed.
async fn a_reused_epoch_raises_an_alarm(
    cluster: &mut ScenarioCluster,
    dir: &Path,
    file: &Path,
) -> Result<()> {
    cluster.managers[0].kill().await?;
    restore(cluster, dir, file, 5, None).await?;
    let api = &cluster.api;
    until(
        "an alarm says that nodes ignore this group",
        TIMEOUT,
        || async {
            let alarms = api.get("/v1/status").await?["alarms"].clone();
            let mut all = alarms.as_array().into_iter().flatten();
            let found = all.find(|alarm| alarm["kind"] == "epoch-behind");
            let advice =
                found.is_some_and(|alarm| alarm["message"].to_string().contains("--epoch 3"));
            Ok(PollResult::ready_if(advice, &alarms))
        },
    )
    .await?;
    cluster
        .wait_until_serves(&cluster.nodes[0].target, 4, TIMEOUT)
        .await?;
    cluster.managers[0].kill().await?;
    restore(cluster, dir, file, 6, Some("3")).await?;
    cluster.wait_until_all_serve(2, TIMEOUT).await
}

/// Restores the backup into a new manager, which has a fresh directory and the first manager's addresses.
async fn restore(
    cluster: &mut ScenarioCluster,
    dir: &Path,
    file: &Path,
    number: usize,
    epoch: Option<&str>,
) -> Result<()> {
    let binary = cluster.options.binary_path("krakend-cluster-manager")?;
    let fresh = replacement_manager(&cluster.managers[0], number, dir, &binary)?;
    let secret = cluster.options.dir.join("group-secret");
    let settings = fresh.settings_path();
    let mut arguments = vec![
        "snapshot",
        "restore",
        path_str(file)?,
        "--settings",
        path_str(&settings)?,
    ];
    arguments.extend(epoch.iter().flat_map(|epoch| ["--epoch", epoch]));
    let other_secret = fresh.dir.join("other-secret");
    jepsen_like_tests::managers::write_secret(&other_secret)?;
    fresh.configure(&[fresh.peer_address], &other_secret, 5)?;
    assert_fails_with(cluster, &arguments, "--other-secret").await?;
    fresh.configure(&[fresh.peer_address], &secret, 5)?;
    let output = run_ok(cluster, &arguments).await?;
    let expected = format!("epoch {}", epoch.unwrap_or("2"));
    assert!(output.contains(&expected), "{output}");
    assert_fails_with(cluster, &arguments, "empty directory").await?;
    let token = std::fs::read_to_string(fresh.admin_token_path())?;
    let servers = cluster
        .managers
        .iter()
        .map(|manager| manager.http)
        .collect();
    cluster.api = jepsen_like_tests::api::ApiClient::new(servers, token.trim().into());
    cluster.managers[0] = fresh;
    start(cluster, 0).await
}

/// A former member exits with an error naming the old group while it has its old data directory, and joins with an empty one.
async fn an_old_member_joins_empty(
    cluster: &mut ScenarioCluster,
    index: usize,
    old_group: &str,
) -> Result<()> {
    let secret = cluster.options.dir.join("group-secret");
    let peers = [
        cluster.managers[0].peer_address,
        cluster.managers[index].peer_address,
    ];
    let old = &mut cluster.managers[index];
    old.configure(&peers, &secret, 5)?;
    old.start()?;
    let process = old.process.as_mut().context("started")?;
    let exit_status = process.wait(TIMEOUT).await?;
    assert_eq!(exit_status.code(), Some(1));
    let log = std::fs::read_to_string(old.log_path())?;
    let expected = format!("belongs to group {old_group}");
    ensure!(log.contains(&expected), "{expected:?} is not in {log}");
    std::fs::rename(old.data_dir(), old.dir.join("data-before"))?;
    old.start()?;
    let api = &cluster.api;
    until(
        "the manager joins with an empty directory",
        TIMEOUT,
        || async {
            let list = api.get("/v1/managers").await?;
            let all = list["managers"].as_array().cloned().unwrap_or_default();
            let voters = all.iter().filter(|one| one["voter"] == true).count();
            Ok(match voters {
                2 => PollResult::Ready(()),
                _ => PollResult::Pending(list.to_string()),
            })
        },
    )
    .await
}
