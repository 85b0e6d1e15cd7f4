//! The judge's options: intended changes, thresholds, chosen canaries and external checks.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::ports::{self, loopback};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;

use crate::common;
use crate::group::TIMEOUT;
use crate::test_fleet::clients::{ClientBehaviour, LoadClients};
use crate::test_fleet::{NODES, TestFleet};

const USERS: ClientBehaviour = ClientBehaviour::KeepAlive("/users/{id}", 20);

#[tokio::test(flavor = "multi_thread")]
async fn an_intended_change_is_shown_and_goes_through_once_it_is_declared_or_accepted() -> Result<()>
{
    let fleet = TestFleet::start(1).await?;
    let open = fleet.open_and_close_admin().await?;
    let _clients = LoadClients::start(
        &fleet.pool,
        &[USERS, ClientBehaviour::KeepAlive("/admin", 20)],
    );
    fleet
        .run(
            "fleets policy --canary name:node-2 --verify 3s --exclude /upload",
            0,
        )
        .await?;

    let output = fleet.publish(&open, "--wait", 3).await?;
    let advice = r#"GET /admin loses "auth/validator": --expect 'lost-protection:GET /admin'"#;
    ensure!(
        output.contains(advice) && output.contains("retry --accept"),
        "{output}"
    );
    fleet
        .run("rollout retry --accept --verify 2s --wait", 0)
        .await?;
    let rollout = fleet.get("/v1/fleets/default/rollouts/2").await?;
    ensure!(
        rollout["batches"][0]["nodes"][0]["name"] == "node-2",
        "{rollout}"
    );
    ensure!(rollout["rules"]["verify_s"] == 2 && rollout["judge"]["exclude"] == json!(["/upload"]));

    // The token check comes back on purpose, and a typo removes the busiest endpoint.
    let dir = fleet.group.dir.path().join("gateway");
    std::fs::create_dir(&dir)?;
    std::fs::write(
        dir.join("expect"),
        "# Closed again\r\nclient-errors:/admin\r\nremoved:/large/{id}\r\n",
    )?;
    let mut closed = fleet.document("closed");
    closed["endpoints"]
        .as_array_mut()
        .context("endpoints")?
        .remove(2);
    std::fs::write(dir.join("krakend.json"), closed.to_string())?;
    std::fs::write(dir.join("expect.txt"), "remove:/large")?;
    let output = fleet
        .run(&format!("config check {}", dir.display()), 1)
        .await?;
    ensure!(output.contains("is not a finding"), "{output}");
    std::fs::remove_file(dir.join("expect.txt"))?;
    let publish = format!("config publish {} --wait", dir.display());
    for (path, code, expected) in [
        ("/user/{id}", 3, "GET /users/{id}: 100 % get 4xx"),
        ("/users/{id}", 0, "Completed"),
    ] {
        closed["endpoints"][0]["endpoint"] = json!(path);
        std::fs::write(dir.join("krakend.json"), closed.to_string())?;
        let output = fleet.run(&publish, code).await?;
        ensure!(output.contains(expected), "{output}");
    }
    ensure!(fleet.serving_versions().await? == [6; NODES]);

    // Content that is still being verified gets a new version only if `--expect` declares a change that its rollout lacks.
    closed["name"] = json!("again");
    for (flags, expected) in [
        ("--verify 1h", "published v7"),
        ("--expect slow", "published v8"),
        ("--expect slow", "unchanged: v8"),
    ] {
        let output = fleet.publish(&closed, flags, 0).await?;
        ensure!(output.contains(expected), "{output}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_pauses_fails_and_passes_a_rollout_and_only_admins_set_it() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    let set = |url: String| format!("fleets check set smoke --webhook {url}");
    let closed = format!(
        "http://127.0.0.1:{}/hook-secret-1234",
        ports::reserve_many(1)?[0]
    );
    let output = fleet.run(&set(closed), 0).await?;
    ensure!(!output.contains("hook-secret"), "{output}");
    let token = fleet
        .run("token create pipeline --role operator -o json", 0)
        .await?;
    let token: serde_json::Value = serde_json::from_str(&token)?;
    let token_file = fleet.group.dir.path().join("operator");
    jepsen_like_tests::managers::write_private(
        &token_file,
        token["token"].as_str().context("a token")?,
    )?;
    let as_operator = format!("--token-file {}", token_file.display());
    fleet
        .run(&format!("fleets check remove smoke {as_operator}"), 1)
        .await?;
    let policy = fleet
        .run(&format!("fleets policy none {as_operator}"), 0)
        .await?;
    ensure!(
        policy.contains("smoke: webhook") && !policy.contains("hook-secret"),
        "{policy}"
    );

    let flags = "--canary 1 --verify 2s --when-quiet proceed";
    fleet.publish(&fleet.document("checked"), flags, 0).await?;
    let paused = fleet.wait_for_phase("paused").await?;
    ensure!(paused["reason"]["kind"] == "check-unreachable", "{paused}");
    fleet
        .run(&set(format!("{}/status/500", fleet.backend.url())), 0)
        .await?;
    let output = fleet.run("rollout watch", 3).await?;
    ensure!(output.contains("check smoke failed"), "{output}");
    fleet
        .run(&set(format!("{}/status/204", fleet.backend.url())), 0)
        .await?;
    let output = fleet.run("rollout retry --wait", 0).await?;
    ensure!(output.contains("not judged"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_prometheus_decides_by_the_bound() -> Result<()> {
    let Some(bin_dir) = crate::prometheus::find_prometheus_dir() else {
        common::skip("no Prometheus: run `cargo xtask setup`");
        return Ok(());
    };
    let fleet = TestFleet::start(1).await?;
    let (dir, address) = (fleet.group.dir.path(), loopback(ports::reserve_many(1)?[0]));
    std::fs::write(dir.join("prometheus.yml"), "{}")?;
    let arguments = [
        format!("--config.file={}/prometheus.yml", dir.display()),
        format!("--storage.tsdb.path={}/tsdb", dir.display()),
        format!("--web.listen-address={address}"),
    ];
    let arguments = arguments.each_ref().map(String::as_str);
    let binary = bin_dir.join("prometheus");
    let _prometheus = ChildProcess::start_with_env(
        "prometheus",
        &binary,
        &arguments,
        &[],
        &dir.join("prometheus.log"),
    )?;
    let query = r#"sum(rate(none{node=~"${new_nodes}"}[1m]))or(vector(${version}))"#;
    let set =
        format!("fleets check set number --prometheus http://{address} --query {query} --max 2");
    fleet.run(&set, 0).await?;
    let flags = "--canary 1 --verify 2s --when-quiet proceed --wait";
    fleet.publish(&fleet.document("two"), flags, 0).await?;
    let output = fleet.publish(&fleet.document("three"), flags, 3).await?;
    ensure!(
        output.contains("check number failed: 3 is above 2"),
        "{output}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_once_its_late_secret_arrives() -> Result<()> {
    let secrets = tempfile::tempdir()?;
    let settings = |_| {
        format!(
            "gateway: embedded\nsecrets_dir: {}",
            secrets.path().display()
        )
    };
    let mut fleet = TestFleet::start_with_each_settings(1, settings).await?;
    let secret = secrets.path().join("KEY");
    jepsen_like_tests::managers::write_private(&secret, "first-secret")?;
    let mut document = fleet.document("with a secret");
    document["endpoints"][0]["backend"][0]["url_pattern"] = json!("/users/1?key=${secret:KEY}");
    fleet.publish(&document, "--wait", 0).await?;
    std::fs::remove_file(&secret)?;
    let own = fleet.group.dir.path().join("own.json");
    std::fs::write(&own, fleet.document("own").to_string())?;
    let own = own.display().to_string();
    fleet
        .pool
        .restart_with_env(0, &[("KRAKEND_NODE_CONFIG", &own)])
        .await?;
    let path = format!("/v1/nodes/{}", fleet.pool.id(0));
    until("the node names its missing secret", TIMEOUT, || async {
        let node = fleet.get(&path).await?.to_string();
        Ok(PollResult::ready_if(
            node.contains("${secret:KEY} is missing"),
            node,
        ))
    })
    .await?;
    let response = HttpRequest::get("/users/1")
        .send(fleet.pool.public(0), TIMEOUT)
        .await?;
    ensure!(response.status == 503, "the node's own file is served");
    jepsen_like_tests::managers::write_private(&secret, "second-secret")?;
    until("the node serves", TIMEOUT, || async {
        let status = HttpRequest::get("/users/1")
            .send(fleet.pool.public(0), TIMEOUT)
            .await?
            .status;
        Ok(PollResult::ready_if(status == 200, status))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_sends_its_headers_and_only_their_names_are_shown() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    let webhook = crate::destinations::WebhookReceiver::start().await?;
    let file = fleet.group.dir.path().join("headers");
    std::fs::write(&file, "\u{feff}X-Api-Key: key-1234567\r\n\r\n")?;
    let set = format!(
        "fleets check set smoke --webhook {} --header X-Scope-OrgID:shop --header @{}",
        webhook.url(),
        file.display()
    );
    fleet.run(&set, 0).await?;
    let without_headers = format!("fleets check set smoke --webhook {}", webhook.url());
    let policy = fleet.run(&without_headers, 0).await?;
    ensure!(policy.contains("with x-api-key, x-scope-orgid"), "{policy}");

    let secrets = fleet.group.dir.path().join("secrets");
    let dump_line = format!("dump --secrets-dir {}", secrets.display());
    let dump = fleet.run(&dump_line, 0).await?;
    let installation = fleet.group.dir.path().join("installation.yml");
    std::fs::write(&installation, dump.replace("x-api-key:", "X-Api-Key:"))?;
    fleet
        .run(&format!("apply {}", installation.display()), 0)
        .await?;
    for text in [policy, dump, fleet.run("audit export", 0).await?] {
        ensure!(!text.contains("key-1234567"), "{text}");
    }

    let flags = "--canary 1 --verify 1s --when-quiet proceed";
    fleet.publish(&fleet.document("checked"), flags, 0).await?;
    webhook.wait_until_called().await?;
    let headers = &webhook.requests()[0].headers;
    ensure!(
        headers["x-scope-orgid"] == "shop" && headers["x-api-key"] == "key-1234567",
        "{headers:?}"
    );
    let policy = fleet
        .run(&format!("{without_headers} --replace"), 0)
        .await?;
    ensure!(!policy.contains("x-api-key"), "{policy}");
    Ok(())
}
