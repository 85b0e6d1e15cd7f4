//! Tests rotating the group secret under traffic, with the leader killed midway, and the automatic renewal of certificates.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    ScenarioOptions,
    http::{HttpRequest, HttpResponse},
    managers::{ManagerProcess, PORTS_PER_MANAGER, write_private, write_secret},
    options::sibling_bin_dir,
    ports,
    scenario_cluster::ScenarioCluster,
    steps::{form_group, join::start_nodes, publish_first},
    wait::{PollResult, until},
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Starts one serving node and three managers, each with its own secret file as on separate machines.
async fn start_cluster(dir: &Path, extra_settings: &str) -> Result<ScenarioCluster> {
    let options = ScenarioOptions::embedded(1, dir.join("run"))?;
    let mut cluster = ScenarioCluster::prepare(options, None).await?;
    let shared = cluster.options.dir.join("group-secret");
    for manager in &cluster.managers {
        write_private(&secret_file(manager), &std::fs::read_to_string(&shared)?)?;
        let text = std::fs::read_to_string(manager.settings_path())?;
        let own = secret_file(manager).display().to_string();
        let text = text.replace(&shared.display().to_string(), &own);
        std::fs::write(manager.settings_path(), text + extra_settings)?;
    }
    form_group::run(&mut cluster).await?;
    // The join token is single-use, so that it does not pin the old CA afterwards.
    let token = join_token(&cluster).await?;
    write_private(&cluster.join_token_file(), &token)?;
    start_nodes(&mut cluster).await?;
    publish_first::run(&mut cluster).await?;
    cluster.traffic.add(cluster.nodes[0].target.clone());
    Ok(cluster)
}

async fn join_token(cluster: &ScenarioCluster) -> Result<String> {
    let body = json!({ "fleet": "default", "ttl_s": 3600, "max_uses": 1 });
    let response = cluster
        .api
        .write(HttpRequest::json("POST", "/v1/join-tokens", &body), TIMEOUT);
    let response = response.await?.json()?;
    Ok(response["token"].as_str().context("a token")?.to_owned())
}

fn secret_file(manager: &ManagerProcess) -> PathBuf {
    manager.dir.join("own-secret")
}

/// Replaces a file atomically by a rename, as configuration management tools do.
fn replace(file: &Path, text: &str) -> Result<()> {
    let temporary = file.with_extension("part");
    let _ = std::fs::remove_file(&temporary);
    write_private(&temporary, text)?;
    Ok(std::fs::rename(temporary, file)?)
}

/// Fetches the leader's status of the group secrets through a follower.
async fn secret_status(cluster: &ScenarioCluster) -> Result<Value> {
    let leader = cluster.wait_for_leader(None, TIMEOUT).await?;
    let other = (leader + 1) % cluster.managers.len();
    cluster
        .api
        .get_from(cluster.managers[other].http, "/v1/secret")
        .await
}

/// Waits until the next step that the leader recommends contains `expected`.
async fn wait_for_next_step(cluster: &ScenarioCluster, expected: &str) -> Result<Value> {
    until(&format!("the next step: {expected}"), TIMEOUT, || async {
        let Ok(status) = secret_status(cluster).await else {
            return Ok(PollResult::Pending("no answer".into()));
        };
        let next = status["next"].as_str().unwrap_or_default();
        Ok(if next.contains(expected) {
            PollResult::Ready(status)
        } else {
            PollResult::Pending(status.to_string())
        })
    })
    .await
}

/// Sends a write to the leader, and repeats it with the same idempotency key during an election.
async fn write(cluster: &ScenarioCluster, request: HttpRequest, key: &str) -> Result<HttpResponse> {
    let request = request
        .header("authorization", format!("Bearer {}", cluster.api.token()))
        .header("idempotency-key", key);
    until("the leader decides", TIMEOUT, || async {
        let leader = cluster.wait_for_leader(None, TIMEOUT).await?;
        let response = request.send(cluster.managers[leader].http, TIMEOUT).await?;
        if response.status.is_server_error() {
            return Ok(PollResult::Pending(response.excerpt()));
        }
        Ok(PollResult::Ready(response))
    })
    .await
}

async fn rotate(cluster: &ScenarioCluster) -> Result<HttpResponse> {
    let request = HttpRequest::json("POST", "/v1/secret/rotate", &json!({}));
    write(cluster, request, &uuid::Uuid::new_v4().to_string()).await
}

/// Creates a token with a fixed idempotency key, so that later calls replay the request.
async fn create_token_idempotently(cluster: &ScenarioCluster) -> Result<HttpResponse> {
    let body = json!({ "name": "once", "role": "viewer" });
    let request = HttpRequest::json("POST", "/v1/tokens", &body);
    write(cluster, request, "once").await
}

fn read_log(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Waits until a log contains `expected` at least `times` times.
async fn wait_for_log(log: &Path, expected: &str, times: usize) -> Result<()> {
    until(
        &format!("{expected:?} in {}", log.display()),
        TIMEOUT,
        || async {
            let found = read_log(log).matches(expected).count();
            Ok(PollResult::ready_if(
                found >= times,
                format!("{found} times"),
            ))
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_secret_is_rotated_under_traffic_and_the_removed_one_opens_nothing() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = start_cluster(dir.path(), "").await?;
    let failed = cluster.ledger.failed_requests();
    wait_for_next_step(&cluster, "nothing to do").await?;
    let early = rotate(&cluster).await?;
    ensure!(early.status == 409, "{}", early.excerpt());
    let created = create_token_idempotently(&cluster).await?.ok()?.json()?["token"].clone();
    ensure!(created.is_string());

    // The new secret reaches two of three machines.
    let fresh = dir.path().join("fresh");
    write_secret(&fresh)?;
    let (new, old) = (
        std::fs::read_to_string(&fresh)?,
        std::fs::read_to_string(cluster.options.dir.join("group-secret"))?,
    );
    let both = format!("{new}{old}");
    let leader = cluster.wait_for_leader(None, TIMEOUT).await?;
    let last = (leader + 2) % 3;
    for index in [leader, (leader + 1) % 3] {
        replace(&secret_file(&cluster.managers[index]), &both)?;
    }
    let name = cluster.managers[last].name.clone();
    wait_for_next_step(&cluster, &format!("secret file of {name}, as")).await?;
    let rejected = rotate(&cluster).await?;
    ensure!(rejected.status == 409, "{}", rejected.excerpt());
    let message = rejected.excerpt();
    ensure!(message.contains(&cluster.managers[last].name), "{message}");

    // The third machine gets the new secret. Then the group switches to it, and the leader is killed.
    replace(&secret_file(&cluster.managers[last]), &both)?;
    let before = wait_for_next_step(&cluster, "secret rotate").await?["in_use"].clone();
    let leader = cluster.wait_for_leader(None, TIMEOUT).await?;
    let rotated = rotate(&cluster).await?.ok()?.json()?["in_use"].clone();
    ensure!(rotated != before, "{rotated}");
    let killed = cluster.managers[leader].name.clone();
    cluster.managers[leader].kill().await?;
    cluster.wait_for_leader(Some(&killed), TIMEOUT).await?;
    cluster.managers[leader].start()?;
    let status = wait_for_next_step(&cluster, "nobody needs the old secret").await?;
    ensure!(status["in_use"] == rotated, "{status}");
    let retry = create_token_idempotently(&cluster).await?.ok()?.json()?["token"].clone();
    ensure!(
        retry == created,
        "the text of a token is the same after the rotation"
    );
    ensure!(!status.to_string().contains(old.trim()) && !status.to_string().contains(new.trim()));

    // Remove the old secret from all machines.
    for manager in &cluster.managers {
        replace(&secret_file(manager), &new)?;
    }
    let status = wait_for_next_step(&cluster, "nothing to do").await?;
    ensure!(status["in_use"] == rotated, "{status}");
    let gone = create_token_idempotently(&cluster).await?;
    ensure!(
        gone.excerpt().contains("token-text-gone"),
        "{}",
        gone.excerpt()
    );
    an_outsider_is_refused(&cluster, dir.path(), &old).await?;
    a_token_of_the_old_secret_verifies_every_manager(&cluster).await?;

    // The node's certificate, lease and session keep working, also across restarts of the leader and the node.
    let leader = cluster.wait_for_leader(None, TIMEOUT).await?;
    let killed = cluster.managers[leader].name.clone();
    cluster.managers[leader].kill().await?;
    cluster.wait_for_leader(Some(&killed), TIMEOUT).await?;
    let version = publish_first::publish_next(&mut cluster).await?;
    cluster.wait_until_all_serve(version, TIMEOUT).await?;
    cluster.managers[leader].start()?;
    wait_for_next_step(&cluster, "nothing to do").await?;
    cluster.expect_no_failures_since(failed)?;
    cluster.traffic.stop().await;
    cluster.nodes[0].process()?.kill().await?;
    cluster.nodes[0].start()?;
    cluster.wait_for_node_state(0, "active", TIMEOUT).await?;
    let node = read_log(&cluster.nodes[0].log_path());
    ensure!(
        !node.contains("is not accepted"),
        "a lease was not accepted"
    );
    for manager in &cluster.managers {
        let log = read_log(&manager.log_path());
        ensure!(
            !log.contains(old.trim()) && !log.contains(new.trim()),
            "a secret is in a log"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_node_needs_the_old_secret_until_it_is_back() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = start_cluster(dir.path(), "").await?;
    cluster.traffic.stop().await;
    cluster.nodes[0].process()?.terminate()?;
    cluster.wait_for_node_state(0, "removed", TIMEOUT).await?;
    cluster.nodes[0].process()?.wait(TIMEOUT).await?;
    let fresh = dir.path().join("fresh");
    write_secret(&fresh)?;
    for manager in &cluster.managers {
        let old = std::fs::read_to_string(secret_file(manager))?;
        let both = std::fs::read_to_string(&fresh)? + &old;
        replace(&secret_file(manager), &both)?;
    }
    wait_for_next_step(&cluster, "secret rotate").await?;
    rotate(&cluster).await?.ok()?;
    wait_for_next_step(&cluster, "still needed by 1 node").await?;
    cluster.nodes[0].start()?;
    wait_for_next_step(&cluster, "nobody needs").await.map(drop)
}

async fn a_token_of_the_old_secret_verifies_every_manager(cluster: &ScenarioCluster) -> Result<()> {
    for manager in &cluster.managers {
        let mut whoami = tokio::process::Command::new(sibling_bin_dir()?.join("krakendctl"));
        whoami.args(["whoami", "--server", &format!("https://{}", manager.http)]);
        whoami
            .env_clear()
            .env("KRAKEND_CM_TOKEN", cluster.api.token());
        let output = whoami.output().await?;
        ensure!(output.status.success(), "{output:?}");
    }
    Ok(())
}

/// A manager that has only the removed secret cannot join, and logs how to fix that.
async fn an_outsider_is_refused(cluster: &ScenarioCluster, dir: &Path, old: &str) -> Result<()> {
    let ports = ports::reserve_many(PORTS_PER_MANAGER)?;
    let binary = sibling_bin_dir()?.join("krakend-cluster-manager");
    let mut outsider = ManagerProcess::new(9, dir, &binary, [ports[0], ports[1], ports[2]])?;
    let file = dir.join("old-secret");
    write_private(&file, old)?;
    let mut peers: Vec<_> = cluster.managers.iter().map(|it| it.peer_address).collect();
    peers[2] = outsider.peer_address;
    outsider.configure(&peers, &file, 5)?;
    outsider.start()?;
    wait_for_log(&outsider.log_path(), "secret was rotated", 1).await?;
    let known = cluster.api.get("/v1/managers").await?;
    ensure!(!known.to_string().contains("manager-9"), "{known}");
    outsider.kill().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_renew_themselves_and_a_node_that_was_off_for_longer_comes_back() -> Result<()>
{
    const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(30);
    let dir = tempfile::tempdir()?;
    let settings = format!("certificate_life_s: {}\n", CERTIFICATE_LIFETIME.as_secs());
    let mut cluster = start_cluster(dir.path(), &settings).await?;
    let (started, failed) = (Instant::now(), cluster.ledger.failed_requests());
    for manager in &cluster.managers {
        wait_for_log(&manager.log_path(), "certificate is renewed until", 2).await?;
    }
    wait_for_log(&cluster.nodes[0].log_path(), "certificate is renewed", 2).await?;
    ensure!(
        started.elapsed() > CERTIFICATE_LIFETIME / 2,
        "renewed before it was time"
    );
    let node = read_log(&cluster.nodes[0].log_path());
    ensure!(
        !node.contains("no session"),
        "a renewal ended a session: {node}"
    );
    // Force new connections, which have to use the renewed certificates.
    let leader = cluster.wait_for_leader(None, TIMEOUT).await?;
    let killed = cluster.managers[leader].name.clone();
    cluster.managers[leader].kill().await?;
    cluster.wait_for_leader(Some(&killed), TIMEOUT).await?;
    cluster.managers[leader].start()?;
    cluster.wait_for_node_state(0, "active", TIMEOUT).await?;
    cluster.expect_no_failures_since(failed)?;

    cluster.traffic.stop().await;
    cluster.nodes[0].process()?.kill().await?;
    let killed_at = Instant::now();
    // Wait longer than the lifetime: the certificate may have been renewed just before the kill, and the group's time may lag
    // slightly.
    until("the node's certificate has run out", TIMEOUT, || async {
        Ok(PollResult::ready_if(
            killed_at.elapsed() > CERTIFICATE_LIFETIME * 3 / 2,
            format!("{:?}", killed_at.elapsed()),
        ))
    })
    .await?;
    cluster.nodes[0].start()?;
    wait_for_log(
        &cluster.nodes[0].log_path(),
        "renewed the expired certificate",
        1,
    )
    .await?;
    cluster
        .wait_for_node_state(0, "active", TIMEOUT)
        .await
        .map(drop)
}
