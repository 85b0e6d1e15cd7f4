//! Tests operator actions on single nodes with real processes, through any manager's API and through the CLI.

use crate::operator::install_license;
use anyhow::{Context, Result, bail, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::common::wait_for_status;
use crate::group;
use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::{cli, cli_stdout};
use crate::pool::NodePool;

fn cli_error(group: &ManagerGroup, arguments: &[&str], code: i32) -> Result<String> {
    let output = cli(group, arguments)?;
    ensure!(
        output.status.code() == Some(code),
        "{arguments:?} ended with {} instead of {code}: {}",
        output.status,
        String::from_utf8_lossy(&output.stdout)
    );
    Ok(String::from_utf8_lossy(&output.stderr).into_owned())
}

async fn get_node(group: &ManagerGroup, index: usize, id: &str) -> Result<Value> {
    group.get(index, format!("/v1/nodes/{id}")).await
}

async fn health(address: std::net::SocketAddr) -> Result<u16> {
    let response = HttpRequest::get("/__health").send(address, TIMEOUT).await?;
    Ok(response.status.as_u16())
}

async fn wait_for_event(group: &ManagerGroup, index: usize, kind: &str) -> Result<Value> {
    until(&format!("an event {kind}"), TIMEOUT, || async {
        let list = group
            .get(index, "/v1/events?history=true&limit=200")
            .await?;
        let events = list["events"].as_array().context("events")?;
        Ok(match events.iter().find(|event| event["kind"] == kind) {
            Some(event) => PollResult::Ready(event.clone()),
            None => PollResult::Pending(format!("{} others", events.len())),
        })
    })
    .await
}

/// Sends requests back to back until `stop` is set. Returns their number or the first failure.
fn start_traffic(
    address: std::net::SocketAddr,
    stop: Arc<AtomicBool>,
) -> tokio::task::JoinHandle<Result<u64>> {
    tokio::spawn(async move {
        let count = AtomicU64::new(0);
        while !stop.load(Ordering::SeqCst) {
            let response = HttpRequest::get("/a").send(address, TIMEOUT).await?;
            // No backend runs, so a gateway error is expected. Only 404 and 503 mean that the route was not served.
            if matches!(response.status.as_u16(), 404 | 503) {
                bail!("{}: {}", response.status, response.excerpt());
            }
            count.fetch_add(1, Ordering::SeqCst);
        }
        Ok(count.into_inner())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_drained_and_restarted_through_any_manager_and_stays_drained_over_failover_and_reboot()
-> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    let mut pool = NodePool::start(&group, 2).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    pool.publish(&group).await?;
    let (leader, follower) = (group.leader().await?, group.follower().await?);
    let (id, public) = (pool.id(0).to_owned(), pool.public(0));
    wait_for_status(public, "/__health", 200).await?;

    cli_stdout(&group, &["nodes", "drain", "node-1"])?;
    wait_for_status(public, "/__health", 503).await?;
    pool.assert_route_served(0).await?;
    let node = get_node(&group, follower, &id).await?;
    ensure!(
        node["draining_since"].is_string() && node["holds_seat"] == true,
        "{node}"
    );
    ensure!(node["state"] == "active", "{node}");
    let leader_view = get_node(&group, leader, &id).await?;
    ensure!(
        leader_view["session_manager"] == group.managers[leader].name,
        "{leader_view}"
    );
    wait_for_event(&group, follower, "node_drained").await?;
    ensure!(cli_stdout(&group, &["nodes"])?.contains("active, draining"));

    // The drained state survives both on the node's disk and at the next leader.
    group.kill(leader).await?;
    pool.kill(0).await?;
    pool.restart_from_store(0).await?;
    ensure!(
        health(public).await? != 200,
        "drained before any manager is asked"
    );
    pool.wait_until_joined(TIMEOUT).await?;
    wait_for_status(public, "/__health", 503).await?;
    group.restart(leader)?;
    let leader = group.wait_until_converged().await?;
    ensure!(get_node(&group, leader, &id).await?["draining_since"].is_string());
    cli_stdout(&group, &["nodes", "undrain", &id[..8]])?;
    wait_for_status(public, "/__health", 200).await?;
    let node = get_node(&group, leader, &id).await?;
    ensure!(node["draining_since"].is_null(), "{node}");

    // Restart the gateway under traffic, through a follower.
    let follower = group.follower().await?;
    let stop = Arc::new(AtomicBool::new(false));
    let traffic = start_traffic(public, stop.clone());
    for _ in 0..5 {
        let result = group
            .post(follower, format!("/v1/nodes/{id}/restart"), &json!({}))
            .await?;
        ensure!(result["node_id"] == id, "{result}");
    }
    stop.store(true, Ordering::SeqCst);
    let requests = traffic.await??;
    ensure!(requests > 0, "no request met a restart");
    // An action that could not be recorded afterwards is rejected up front, whether it targets a gateway or the group.
    let name = &group.managers[follower].name;
    for (method, path) in [
        ("POST", format!("/v1/nodes/{id}/restart")),
        ("DELETE", format!("/v1/managers/{name}")),
    ] {
        let request =
            HttpRequest::json(method, path, &json!({})).header("x-request-timeout-ms", "soon");
        let rejected = group.request(leader, request).await?;
        ensure!(rejected.status == 400, "{}", rejected.excerpt());
    }
    let status = group.status(leader).await?;
    ensure!(status["voters"] == 3, "{status}");
    // A retry at any manager replays the first response, without `took_ms`.
    let request = || {
        HttpRequest::json("POST", format!("/v1/nodes/{id}/restart"), &json!({}))
            .header("idempotency-key", "restart-once")
    };
    let first = group.request(follower, request()).await?.ok()?.json()?;
    let retry = group.request(leader, request()).await?.ok()?.json()?;
    ensure!(first["took_ms"].is_u64(), "{first}");
    ensure!(
        retry["took_ms"].is_null() && retry["node_id"] == id,
        "{retry}"
    );
    let event = wait_for_event(&group, follower, "gateway_restarted").await?;
    ensure!(event["subject_name"] == "node-1", "{event}");

    // Read the node's log through a follower.
    let log = group
        .get(follower, format!("/v1/nodes/{id}/log?lines=50"))
        .await?;
    let lines = log["lines"].as_array().context("lines")?;
    let restarted = lines.iter().any(|line| {
        let text = line["message"].as_str().unwrap_or_default();
        line["source"] == "krakend-node" && text.contains("an operator restarted the gateway")
    });
    ensure!(restarted && lines.len() <= 50, "{log}");

    // Restarting an unreachable node returns an error and records an event.
    pool.kill(1).await?;
    let silent = pool.id(1).to_owned();
    until("the leader misses it", TIMEOUT, || async {
        let request = HttpRequest::json("POST", format!("/v1/nodes/{silent}/restart"), &json!({}));
        let response = group.request(follower, request).await?;
        Ok(
            match response.json()?["type"].as_str().unwrap_or_default() {
                kind if kind.ends_with(":node-silent") => PollResult::Ready(()),
                kind => PollResult::Pending(kind.to_owned()),
            },
        )
    })
    .await?;
    wait_for_event(&group, follower, "gateway_restart_failed").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_edited_by_hand_is_reported_as_drift_and_restored_by_a_restart() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let pool = NodePool::start(&group, 1).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    pool.publish(&group).await?;
    let id = pool.id(0).to_owned();
    let file = pool.stored_version(0)?;
    let original = std::fs::read(&file)?;
    let mut edited = original.clone();
    edited.push(b'\n');
    std::fs::write(&file, edited)?;
    let node = until("the drift is shown", TIMEOUT, || async {
        let node = get_node(&group, 0, &id).await?;
        Ok(if node["drift"].is_object() {
            PollResult::Ready(node)
        } else {
            PollResult::Pending(node.to_string())
        })
    })
    .await?;
    let reported_file = node["drift"]["file"].as_str().unwrap_or_default();
    ensure!(reported_file == file.display().to_string(), "{node}");
    wait_for_event(&group, 0, "drift_found").await?;
    let status = group.status(0).await?;
    let alarms = status["alarms"].as_array().context("alarms")?;
    ensure!(alarms.iter().any(|it| it["kind"] == "drift"), "{status}");
    let output = cli(&group, &["status"])?;
    ensure!(
        output.status.code() == Some(2),
        "degraded: {}",
        output.status
    );
    cli_stdout(&group, &["nodes", "restart", "node-1"])?;
    wait_for_event(&group, 0, "drift_gone").await?;
    ensure!(std::fs::read(&file)? == original, "written anew");
    ensure!(cli(&group, &["status"])?.status.success(), "healthy again");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_was_edited_by_hand_is_adopted_as_the_next_version() -> Result<()> {
    let group = ManagerGroup::start(3).await?;
    let pool = NodePool::start(&group, 1).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    pool.publish(&group).await?;
    let id = pool.id(0).to_owned();
    let unchanged = cli(&group, &["config", "adopt", "node-1"])?;
    let stderr = String::from_utf8_lossy(&unchanged.stderr).into_owned();
    ensure!(
        !unchanged.status.success() && stderr.contains("nothing differs"),
        "{stderr}"
    );
    let file = pool.stored_version(0)?;
    let mut edited: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    edited["timeout"] = json!("7s");
    std::fs::write(&file, serde_json::to_vec(&edited)?)?;
    wait_for_event(&group, 0, "drift_found").await?;
    // A viewer cannot read the node's file, because it may contain secrets.
    let viewer = json!({"name": "watcher", "role": "viewer"});
    let viewer = group
        .request(0, HttpRequest::json("POST", "/v1/tokens", &viewer))
        .await?;
    let token = viewer.ok()?.json()?["token"].clone();
    let bearer = format!("Bearer {}", token.as_str().context("a token")?);
    let path = format!("/v1/nodes/{id}/document");
    let request = HttpRequest::get(&path).header("authorization", bearer);
    let response = request.send(group.http(0), TIMEOUT).await?;
    ensure!(response.status == 403, "{}", response.excerpt());
    // A follower can fetch the file too.
    let follower = group.follower().await?;
    let document = group.get(follower, &path).await?;
    ensure!(document == edited, "{document}");
    cli_stdout(
        &group,
        &["config", "adopt", "node-1", "--message", "kept", "--wait"],
    )?;
    let version = group.get(0, "/v1/fleets/default/versions/2").await?;
    ensure!(
        version["document"] == edited && version["message"] == "kept",
        "{version}"
    );
    wait_for_event(&group, 0, "drift_gone").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_finds_a_manager_suggests_names_and_uses_its_documented_exit_codes() -> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    let pool = NodePool::start(&group, 1).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    pool.publish(&group).await?;
    let status = until("healthy", TIMEOUT, || async {
        let output = cli(&group, &["status"])?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        Ok(if output.status.success() {
            PollResult::Ready(text)
        } else {
            PollResult::Pending(text)
        })
    })
    .await?;
    for part in [
        "healthy",
        "can lose 1 manager",
        "1 active",
        "default: v1 on 1 of 1 node",
        "Alarms     none",
    ] {
        ensure!(status.contains(part), "{part} is missing in\n{status}");
    }
    let json: Value = serde_json::from_str(&cli_stdout(&group, &["status", "--output", "json"])?)?;
    ensure!(
        json["healthy"] == true
            && json["rollouts"][0]["applied"] == 1
            && json["furthest_behind"]["manager"].is_string(),
        "{json}"
    );
    let yaml = cli_stdout(&group, &["nodes", "-o", "yaml"])?;
    ensure!(yaml.contains("name: node-1"), "{yaml}");
    ensure!(!yaml.contains('\x1b'), "no colours off a terminal");
    ensure!(cli_stdout(&group, &["rollout"])?.contains("default: v1 on 1 of 1 node"));
    ensure!(cli_stdout(&group, &["config", "wait", "1"])?.contains("v1 on 1 of 1"));
    cli_error(&group, &["config", "wait", "7", "--timeout", "1s"], 4)?;

    let error = cli_error(&group, &["nodes", "show", "node-2"], 1)?;
    ensure!(error.contains("did you mean node-1?"), "{error}");
    let error = cli_error(&group, &["config", "list", "--fleet", "defualt"], 1)?;
    ensure!(error.contains("did you mean default?"), "{error}");
    let error = cli_error(&group, &["log-level", "debgu"], 1)?;
    ensure!(error.contains("error, warn, info, debug"), "{error}");

    // Change the log level of a running manager and of a running node.
    cli_stdout(&group, &["log-level", "debug"])?;
    ensure!(cli_stdout(&group, &["log-level"])?.trim() == "debug");
    ensure!(cli_stdout(&group, &["log-level", "debug", "--node", "node-1"])?.contains("debug"));
    ensure!(cli_stdout(&group, &["log", "-n", "20"])?.contains("set the log level to debug"));

    // With one manager down, the CLI tries the others, and the status reports the outage.
    group.kill(0).await?;
    // Retry, because the killed manager may have been the leader, which leaves the group briefly without one.
    until("degraded by one manager", TIMEOUT, || async {
        let output = cli(&group, &["status"])?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let is_reported = text.contains("1 manager of 3 does not answer");
        Ok(match (output.status.code(), is_reported) {
            (Some(2), true) => PollResult::Ready(()),
            (code, _) => PollResult::Pending(format!("{code:?}: {text}")),
        })
    })
    .await?;
    for index in 1..3 {
        group.kill(index).await?;
    }
    let error = cli_error(&group, &["status"], 1)?;
    ensure!(error.matches("does not answer").count() == 3, "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_debug_archive_has_everything_but_secrets() -> Result<()> {
    const PASSWORD: &str = "hunter2-Backend-Passw0rd";
    let group = ManagerGroup::start(3).await?;
    let pool = NodePool::start(&group, 1).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let document = format!(
        r#"{{"version": 3, "endpoints": [{{"endpoint": "/a", "backend": [
            {{"url_pattern": "/b", "host": ["http://user:{PASSWORD}@127.0.0.1:8000"]}}]}}]}}"#
    );
    let request =
        HttpRequest::get("/v1/fleets/default/versions").with_body("POST", document.into());
    // Whether the document is accepted or rejected, its password has passed through the managers.
    let _ = group
        .request(0, request.header("if-none-match", "*"))
        .await?;
    let created = cli_stdout(&group, &["token", "create", "somebody", "--role", "viewer"])?;
    let license = install_license(&group, 9)?;
    let settings = group.dir.path().join("leaky.yml");
    std::fs::write(
        &settings,
        format!("name: x\npassword: {PASSWORD}\ntoken: {}\n", group.token),
    )?;
    let file = group.dir.path().join("bundle.tar.gz");
    let (path, settings) = (file.display().to_string(), settings.display().to_string());
    let output = cli_stdout(
        &group,
        &["debug", "bundle", &path, "--settings-file", &settings],
    )?;
    let names = Command::new("tar").args(["-tzf", &path]).output()?;
    let names = String::from_utf8(names.stdout)?;
    for part in [
        "about.json",
        "managers/manager-1/status.json",
        "managers/manager-2/metrics.txt",
        "managers/manager-3/log.txt",
        "nodes/node-1-",
        "fleets/default-versions.json",
        "settings/leaky.yml",
    ] {
        ensure!(
            names.contains(part),
            "{part} is missing in\n{names}\n{output}"
        );
    }
    let all = Command::new("tar").args(["-xzOf", &path]).output()?;
    let all = String::from_utf8_lossy(&all.stdout).into_owned();
    ensure!(
        all.contains("leader_name") && all.len() > 10_000,
        "it has content"
    );
    let mut secrets = vec![
        group.token.clone(),
        created.trim().to_owned(),
        license,
        PASSWORD.to_owned(),
    ];
    for name in ["group-secret", "nodes/join-token"] {
        let text = std::fs::read_to_string(group.dir.path().join(name))?;
        secrets.extend(text.lines().map(|line| line.trim().to_owned()));
    }
    for secret in secrets.iter().filter(|it| it.len() > 8) {
        ensure!(
            !all.contains(secret.as_str()),
            "{}… is in the bundle",
            &secret[..6]
        );
    }
    ensure!(!all.contains("PRIVATE KEY"), "a key is in the bundle");
    use std::os::unix::fs::PermissionsExt;
    let mode = std::fs::metadata(&file)?.permissions().mode();
    ensure!(mode & 0o077 == 0, "others may read it: {mode:o}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documents_of_old_versions_are_dropped_and_that_is_said() -> Result<()> {
    let group = ManagerGroup::start_with_settings(3, "keep_versions: 2\n").await?;
    let versions = "/v1/fleets/default/versions";
    for number in 1..=5 {
        let document = json!({ "version": 3, "name": format!("v{number}"), "endpoints": [] });
        let request = HttpRequest::json("POST", versions, &document);
        let newest = group.request(0, HttpRequest::get(versions)).await?.ok()?;
        let request = match newest.headers.get("etag") {
            Some(etag) => request.header("if-match", etag.to_str()?),
            None => request.header("if-none-match", "*"),
        };
        group.request(0, request).await?.ok()?;
    }
    let event = wait_for_event(&group, 1, "versions_pruned").await?;
    ensure!(event["fleet"] == "default", "{event}");
    let retained = until("two documents are left", TIMEOUT, || async {
        let list = group.get(2, versions).await?;
        let list = list["versions"].as_array().context("versions")?.clone();
        let retained = list.iter().filter(|it| it["pruned"] == false);
        let retained: Vec<_> = retained.filter_map(|it| it["number"].as_u64()).collect();
        Ok(match retained.as_slice() {
            [5, 4] if list.len() == 5 => PollResult::Ready(()),
            _ => PollResult::Pending(format!("{list:?}")),
        })
    });
    retained.await?;
    for path in ["/3", "/3/document"] {
        let request = HttpRequest::get(format!("{versions}{path}"));
        group::assert_problem(&group.request(1, request).await?, 410, "version-pruned")?;
    }
    let rollback =
        |to: u64| HttpRequest::json("POST", "/v1/fleets/default/rollback", &json!({ "to": to }));
    group::assert_problem(&group.request(0, rollback(3)).await?, 410, "version-pruned")?;
    group.request(0, rollback(4)).await?.ok()?;
    let listed = cli_stdout(&group, &["config", "list"])?;
    ensure!(listed.contains("(dropped)"), "{listed}");
    Ok(())
}
