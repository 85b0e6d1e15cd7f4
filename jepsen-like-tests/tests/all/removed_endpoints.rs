//! Tests a version that removes endpoints in use: the warning before publication, the alarm afterwards, and the rollback.

use std::{
    io::Write,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    backend::SampleBackend,
    http::HttpRequest,
    ports,
    wait::{PollResult, until},
};
use serde_json::{Value, json};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::{cli, cli_stdout, command};
use crate::pool::NodePool;

fn write_document(
    group: &ManagerGroup,
    name: &str,
    endpoints: &[&str],
    backend: &str,
) -> Result<String> {
    let endpoints = endpoints.iter().map(|endpoint| {
        json!({ "endpoint": endpoint, "backend": [{ "url_pattern": "/users/1", "host": [backend] }] })
    });
    let document = json!({ "version": 3, "endpoints": endpoints.collect::<Vec<_>>() });
    let file = group.dir.path().join(name);
    std::fs::write(&file, document.to_string())?;
    Ok(file.display().to_string())
}

async fn send_requests(pool: &NodePool, path: &str, times: usize, status: u16) -> Result<()> {
    for _ in 0..times {
        let response = HttpRequest::get(path).send(pool.public(0), TIMEOUT).await?;
        ensure!(
            response.status.as_u16() == status,
            "{path}: {}",
            response.status
        );
    }
    Ok(())
}

/// Waits until an alarm of this kind is present or absent, according to `expected`. Returns the alarm, or null.
async fn wait_for_alarm(group: &ManagerGroup, kind: &str, expected: bool) -> Result<Value> {
    until(&format!("{kind}: {expected}"), TIMEOUT, || async {
        let status = group.status(0).await?;
        let alarms = status["alarms"].as_array().context("alarms")?;
        let found = alarms.iter().find(|it| it["kind"] == kind);
        Ok(if found.is_some() == expected {
            PollResult::Ready(found.cloned().unwrap_or_default())
        } else {
            PollResult::Pending(status["alarms"].to_string())
        })
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_for_removed_endpoints_raise_an_alarm_that_names_the_rollback() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let backend = SampleBackend::start(ports::reserve_many(1)?[0]).await?;
    let pool = NodePool::start(&group, 1).await?;
    let good = write_document(
        &group,
        "good.json",
        &["/orders/{id}", "/kept"],
        &backend.url(),
    )?;
    let bad = write_document(&group, "bad.json", &["/kept"], &backend.url())?;
    cli_stdout(&group, &["config", "publish", &good, "--wait"])?;
    send_requests(&pool, "/orders/7", 20, 200).await?;
    until("the requests are counted", TIMEOUT, || async {
        let statistics = group.get(0, "/v1/statistics?range_s=600").await?;
        Ok(PollResult::ready_if(
            statistics["totals"]["requests"] == 20,
            &statistics["totals"],
        ))
    })
    .await?;

    // Without a terminal there is no prompt, but the warning is still printed.
    let published = cli(&group, &["config", "publish", &bad, "--wait"])?;
    ensure!(published.status.success(), "{}", published.status);
    let output = String::from_utf8_lossy(&published.stderr);
    ensure!(output.contains("- GET /orders/{id}: 20"), "{output}");

    send_requests(&pool, "/orders/8", 20, 404).await?;
    send_requests(&pool, "/.env", 3, 404).await?;
    let alarm = wait_for_alarm(&group, "endpoints-gone", true).await?;
    let message = alarm["message"].as_str().context("a message")?;
    ensure!(
        message.contains("GET /orders/{id}")
            && message.contains("it began with v2")
            && message.contains("`krakend-cluster-manager config rollback 1 --fleet default`"),
        "{message}"
    );
    let status = cli(&group, &["status"])?;
    ensure!(status.status.code() == Some(2), "{}", status.status);

    let raised = group
        .wait_for_event_messages(0, "alarm_raised")
        .await?
        .join("\n");
    ensure!(
        raised.contains("alarm endpoints-gone raised: fleet default"),
        "{raised}"
    );

    let rollback = cli_stdout(&group, &["config", "rollback", "--wait"])?;
    ensure!(rollback.contains("the content of v1 again"), "{rollback}");
    send_requests(&pool, "/orders/9", 5, 200).await?;
    self::wait_for_alarm(&group, "endpoints-gone", false).await?;
    until("the incident has ended", 2 * TIMEOUT, || async {
        let incidents = group.status(0).await?["incidents"].to_string();
        Ok(if incidents.contains("endpoints-gone") {
            PollResult::Pending(incidents)
        } else {
            PollResult::Ready(())
        })
    })
    .await?;
    let cleared = group.wait_for_event_messages(0, "alarm_cleared").await?;
    ensure!(cleared == ["alarm endpoints-gone cleared"], "{cleared:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_crashed_reports_that_and_still_counts_removed_endpoints() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let mut pool = NodePool::start(&group, 1).await?;
    for endpoints in [&["/orders/{id}", "/kept"][..], &["/kept"]] {
        let file = write_document(&group, "next.json", endpoints, "http://127.0.0.1:8000")?;
        cli_stdout(&group, &["config", "publish", &file, "--wait"])?;
    }
    for crashes in 1..=5 {
        pool.restart(0).await?;
        pool.wait_for_log_count(0, "ended without a clean stop", crashes)
            .await?;
    }
    wait_for_alarm(&group, "gateway-restarting", true).await?;
    until("the requests are attributed", TIMEOUT, || async {
        send_requests(&pool, "/orders/8", 1, 404).await?;
        let alarms = group.status(0).await?["alarms"].to_string();
        Ok(PollResult::ready_if(
            alarms.contains("endpoints-gone"),
            alarms,
        ))
    })
    .await
}

/// Runs the CLI in a pseudo-terminal with `typed` as its input. Returns the exit code and the terminal output.
fn run_in_terminal(
    group: &ManagerGroup,
    arguments: &[&str],
    typed: &str,
) -> Result<(Option<i32>, String)> {
    let plain = command(group, arguments)?;
    let argv = std::iter::once(plain.get_program()).chain(plain.get_args());
    let line: Vec<_> = argv.map(|it| it.to_string_lossy().into_owned()).collect();
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &line.join(" "), "/dev/null"]);
    for (key, value) in plain.get_envs() {
        match value {
            Some(value) => terminal.env(key, value),
            None => terminal.env_remove(key),
        };
    }
    let terminal = terminal.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = terminal.spawn().context("script, of bsdutils")?;
    let mut input = process.stdin.take().context("its input")?;
    input.write_all(typed.as_bytes())?;
    // Keep the input open, because EOF would end the command before it has read the input.
    let output = process.wait_with_output()?;
    drop(input);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok((output.status.code(), text))
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_endpoints_needs_confirmation_in_a_terminal() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let backend = "http://127.0.0.1:8000";
    let (good, bad) = (
        write_document(&group, "good.json", &["/orders", "/kept"], backend)?,
        write_document(&group, "bad.json", &["/kept"], backend)?,
    );
    cli_stdout(&group, &["config", "publish", &good])?;
    let publish = ["config", "publish", bad.as_str()];
    let newest = || cli_stdout(&group, &["config", "list", "--limit", "1"]);

    let (code, output) = run_in_terminal(&group, &publish, "n\n")?;
    ensure!(code == Some(1), "{code:?}: {output}");
    ensure!(
        output.contains("- GET /orders: none") && output.contains("nothing was published"),
        "{output}"
    );
    ensure!(newest()?.contains("v1"));
    let (code, output) = run_in_terminal(&group, &publish, "y\n")?;
    ensure!(code == Some(0) && newest()?.contains("v2"), "{output}");

    cli_stdout(&group, &["config", "rollback", "1"])?;
    let (code, output) =
        run_in_terminal(&group, &[&publish[..], &["--yes", "--retry"]].concat(), "")?;
    ensure!(code == Some(0) && !output.contains("[y/N]"), "{output}");

    // The newest version has not been seen to serve well, so the rollback needs no confirmation.
    until("it goes back", TIMEOUT, || async {
        let (code, output) = run_in_terminal(&group, &["config", "rollback"], "")?;
        // Retry, because the manager refreshes its view of the versions only once per second.
        Ok(PollResult::ready_if(
            code == Some(0) && output.contains(" again"),
            output,
        ))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_that_drops_a_protection_needs_confirmation_in_a_terminal() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let file = write_document(&group, "open.json", &["/orders"], "http://127.0.0.1:8000")?;
    cli_stdout(&group, &["config", "publish", &file])?;
    let mut document: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    document["endpoints"][0]["extra_config"] =
        json!({"auth/validator": {"alg": "RS256", "jwk_url": "https://keys.example.com/jwks"}});
    std::fs::write(&file, document.to_string())?;
    cli_stdout(&group, &["config", "publish", &file])?;
    let undo = ["config", "rollback", "--platform"];
    let newest = || cli_stdout(&group, &["config", "list", "--limit", "1"]);

    let (code, output) = run_in_terminal(&group, &undo, "n\n")?;
    ensure!(code == Some(1), "{code:?}: {output}");
    ensure!(
        output.contains("GET /orders") && output.contains("nothing was rolled back"),
        "{output}"
    );
    ensure!(!newest()?.contains("v3"));
    let (code, output) = run_in_terminal(&group, &undo, "y\n")?;
    ensure!(code == Some(0) && newest()?.contains("v3"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_content_again_makes_no_version_and_is_a_success() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let backend = "http://127.0.0.1:8000";
    let file = write_document(&group, "one.json", &["/a"], backend)?;
    cli_stdout(&group, &["config", "publish", &file])?;
    // Different whitespace does not count as different content.
    let document: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    std::fs::write(&file, serde_json::to_string_pretty(&document)?)?;
    let output = cli_stdout(&group, &["config", "publish", &file])?;
    ensure!(output.starts_with("unchanged: v1 "), "{output}");

    let publish = |parent: &'static str| {
        let request = HttpRequest::json("POST", "/v1/fleets/default/versions", &document);
        group.request(
            0,
            request.header(
                if parent == "*" {
                    "if-none-match"
                } else {
                    "if-match"
                },
                parent,
            ),
        )
    };
    let response = publish("*").await?;
    ensure!(response.status.as_u16() == 201, "{}", response.excerpt());
    let body = response.json()?;
    ensure!(body["number"] == 1 && body["unchanged"] == true, "{body}");

    let other = write_document(&group, "other.json", &["/b"], backend)?;
    cli_stdout(&group, &["config", "publish", &other])?;
    let output = cli_stdout(&group, &["config", "publish", &file, "-m", "back"])?;
    ensure!(output.starts_with("published v3 "), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_is_prepared_for_the_gateway_that_its_nodes_will_run() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let document = json!({ "version": 3, "endpoints": [], "extra_config": {
        "plugin/http-server": { "name": ["own"] }
    } });
    let file = group.dir.path().join("plugin.json").display().to_string();
    std::fs::write(&file, document.to_string())?;
    let create = |name: &str, flags: &[&str]| {
        cli_stdout(&group, &[&["fleets", "create", name], flags].concat())
    };
    create("open", &[])?;
    create("real", &["--gateway", "krakend"])?;
    create("inside", &["--gateway", "embedded"])?;
    let publish = |fleet: &str| cli(&group, &["config", "publish", &file, "--fleet", fleet]);

    let open = publish("open")?;
    let output = String::from_utf8_lossy(&open.stdout).into_owned();
    ensure!(
        open.status.success(),
        "{}",
        String::from_utf8_lossy(&open.stderr)
    );
    ensure!(output.contains("for nodes with a KrakenD only"), "{output}");
    let real = publish("real")?;
    let output = String::from_utf8_lossy(&real.stdout).into_owned();
    ensure!(
        real.status.success() && !output.contains("KrakenD only"),
        "{output}"
    );
    ensure!(!publish("inside")?.status.success());
    Ok(())
}
