//! The judge's options: intended changes, thresholds, chosen canaries and external checks.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::ports::{self, loopback};
use jepsen_like_tests::process::Process;
use jepsen_like_tests::wait::{Seen, until};
use serde_json::json;

use crate::common;
use crate::group::LIMIT;
use crate::staged::clients::{Clients, Habit};
use crate::staged::{NODES, Staged};

const USERS: Habit = Habit::KeepAlive("/users/{id}", 20);

#[tokio::test(flavor = "multi_thread")]
async fn an_intended_change_is_shown_and_goes_through_once_it_is_declared_or_accepted() -> Result<()>
{
    let staged = Staged::start(1).await?;
    let _clients = Clients::start(&staged.pool, &[USERS, Habit::KeepAlive("/admin", 20)]);
    staged
        .run(
            "fleets policy --canary name:node-2 --verify 3s --exclude /upload",
            0,
        )
        .await?;

    let mut open = staged.document("open");
    open["endpoints"][1]["extra_config"] = json!({});
    let output = staged.publish(&open, "--wait", 3).await?;
    let advice = "GET /admin loses auth/validator: --expect 'rejections-gone:GET /admin'";
    ensure!(
        output.contains(advice) && output.contains("retry --accept"),
        "{output}"
    );
    staged
        .run("rollout retry --accept --verify 2s --wait", 0)
        .await?;
    let shown = staged.get("/v1/fleets/default/rollouts/2").await?;
    ensure!(
        shown["batches"][0]["nodes"][0]["name"] == "node-2",
        "{shown}"
    );
    ensure!(shown["rules"]["verify_s"] == 2 && shown["judge"]["exclude"] == json!(["/upload"]));

    // The token check comes back on purpose, and a typo removes the busiest endpoint.
    let dir = staged.group.dir.path().join("gateway");
    std::fs::create_dir(&dir)?;
    std::fs::write(
        dir.join("expect"),
        "# Closed again\r\nclient-errors:/admin\r\nremoved:/large/{id}\r\n",
    )?;
    let mut closed = staged.document("closed");
    closed["endpoints"]
        .as_array_mut()
        .context("endpoints")?
        .remove(2);
    std::fs::write(dir.join("krakend.json"), closed.to_string())?;
    std::fs::write(dir.join("expect.txt"), "remove:/large")?;
    let output = staged
        .run(&format!("config check {}", dir.display()), 1)
        .await?;
    ensure!(output.contains("is not a finding"), "{output}");
    std::fs::remove_file(dir.join("expect.txt"))?;
    let publish = format!("config publish {} --wait", dir.display());
    for (path, code, words) in [
        ("/user/{id}", 3, "GET /users/{id}: 100 % get 4xx"),
        ("/users/{id}", 0, "Completed"),
    ] {
        closed["endpoints"][0]["endpoint"] = json!(path);
        std::fs::write(dir.join("krakend.json"), closed.to_string())?;
        let output = staged.run(&publish, code).await?;
        ensure!(output.contains(words), "{output}");
    }
    ensure!(staged.serving().await? == [4; NODES]);

    // Content that is being verified is published again only for a declaration that its rollout lacks.
    closed["name"] = json!("again");
    for (flags, words) in [
        ("--verify 1h", "published v5"),
        ("--expect slow", "published v6"),
        ("--expect slow", "unchanged: v6"),
    ] {
        let output = staged.publish(&closed, flags, 0).await?;
        ensure!(output.contains(words), "{output}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_pauses_fails_and_passes_a_rollout_and_only_admins_set_it() -> Result<()> {
    let staged = Staged::start(1).await?;
    let set = |url: String| format!("fleets check set smoke --webhook {url}");
    let closed = format!(
        "http://127.0.0.1:{}/hook-secret-1234",
        ports::reserve_many(1)?[0]
    );
    let output = staged.run(&set(closed), 0).await?;
    ensure!(!output.contains("hook-secret"), "{output}");
    let token = staged
        .run("token create pipeline --role operator -o json", 0)
        .await?;
    let token: serde_json::Value = serde_json::from_str(&token)?;
    let token_file = staged.group.dir.path().join("operator");
    jepsen_like_tests::managers::write_private(
        &token_file,
        token["token"].as_str().context("a token")?,
    )?;
    let as_operator = format!("--token-file {}", token_file.display());
    staged
        .run(&format!("fleets check remove smoke {as_operator}"), 1)
        .await?;
    let policy = staged
        .run(&format!("fleets policy none {as_operator}"), 0)
        .await?;
    ensure!(
        policy.contains("smoke: webhook") && !policy.contains("hook-secret"),
        "{policy}"
    );

    let flags = "--canary 1 --verify 2s --when-quiet proceed";
    staged
        .publish(&staged.document("checked"), flags, 0)
        .await?;
    let paused = staged.comes_to("paused").await?;
    ensure!(paused["reason"]["kind"] == "check-unreachable", "{paused}");
    staged
        .run(&set(format!("{}/status/500", staged.backend.url())), 0)
        .await?;
    let output = staged.run("rollout watch", 3).await?;
    ensure!(output.contains("check smoke failed"), "{output}");
    staged
        .run(&set(format!("{}/status/204", staged.backend.url())), 0)
        .await?;
    let output = staged.run("rollout retry --wait", 0).await?;
    ensure!(output.contains("not judged"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_prometheus_decides_by_the_bound() -> Result<()> {
    let Some(programs) = crate::prometheus::programs() else {
        common::skip("no Prometheus: run `cargo xtask setup`");
        return Ok(());
    };
    let staged = Staged::start(1).await?;
    let (dir, address) = (
        staged.group.dir.path(),
        loopback(ports::reserve_many(1)?[0]),
    );
    std::fs::write(dir.join("prometheus.yml"), "{}")?;
    let arguments = [
        format!("--config.file={}/prometheus.yml", dir.display()),
        format!("--storage.tsdb.path={}/tsdb", dir.display()),
        format!("--web.listen-address={address}"),
    ];
    let arguments = arguments.each_ref().map(String::as_str);
    let program = programs.join("prometheus");
    let _prometheus = Process::start_with(
        "prometheus",
        &program,
        &arguments,
        &[],
        &dir.join("prometheus.log"),
    )?;
    let query = r#"sum(rate(none{node=~"${new_nodes}"}[1m]))or(vector(${version}))"#;
    let set =
        format!("fleets check set number --prometheus http://{address} --query {query} --max 2");
    staged.run(&set, 0).await?;
    let flags = "--canary 1 --verify 2s --when-quiet proceed --wait";
    staged.publish(&staged.document("two"), flags, 0).await?;
    let output = staged.publish(&staged.document("three"), flags, 3).await?;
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
    let mut staged = Staged::start_each(1, settings).await?;
    let secret = secrets.path().join("KEY");
    jepsen_like_tests::managers::write_private(&secret, "first-secret")?;
    let mut document = staged.document("with a secret");
    document["endpoints"][0]["backend"][0]["url_pattern"] = json!("/users/1?key=${secret:KEY}");
    staged.publish(&document, "--wait", 0).await?;
    std::fs::remove_file(&secret)?;
    let own = staged.group.dir.path().join("own.json");
    std::fs::write(&own, staged.document("own").to_string())?;
    let own = own.display().to_string();
    staged
        .pool
        .restart_with(0, &[("KRAKEND_NODE_CONFIG", &own)])
        .await?;
    let path = format!("/v1/nodes/{}", staged.pool.id(0));
    until("the node names its missing secret", LIMIT, || async {
        let node = staged.get(&path).await?.to_string();
        Ok(if node.contains("${secret:KEY} is missing") {
            Seen::Yes(())
        } else {
            Seen::No(node)
        })
    })
    .await?;
    let response = Ask::get("/users/1")
        .send(staged.pool.public(0), LIMIT)
        .await?;
    ensure!(response.status == 503, "the node's own file is served");
    jepsen_like_tests::managers::write_private(&secret, "second-secret")?;
    until("the node serves", LIMIT, || async {
        let status = Ask::get("/users/1")
            .send(staged.pool.public(0), LIMIT)
            .await?
            .status;
        Ok(if status == 200 {
            Seen::Yes(())
        } else {
            Seen::No(status.to_string())
        })
    })
    .await
}
