//! Tests the output of `--follow` while managers die, and the CLI's machine-readable output.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};
use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::group;
use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::{cli, cli_stdout, command};
use crate::pool::NodePool;

/// A CLI command with `--follow`, which runs until this value is dropped.
struct FollowProcess {
    child: Child,
    file: PathBuf,
}

impl Drop for FollowProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl FollowProcess {
    fn start(group: &ManagerGroup, name: &str, arguments: &[&str]) -> Result<Self> {
        let file = group.dir.path().join(name);
        let mut command = command(group, arguments)?;
        command.args(["--follow", "--output", "json"]);
        command.stdin(Stdio::null()).stderr(Stdio::null());
        let child = command.stdout(File::create(&file)?).spawn()?;
        Ok(Self { child, file })
    }

    /// Parses the output so far, which has one JSON object per line.
    fn records(&self) -> Result<Vec<Value>> {
        let text = std::fs::read_to_string(&self.file)?;
        let complete_lines = text.rfind('\n').map_or("", |end| &text[..end]);
        let lines = complete_lines.lines().map(serde_json::from_str);
        Ok(lines.collect::<Result<_, _>>()?)
    }
}

/// Fetches a list that the API returns newest first, and reverses it.
async fn list(group: &ManagerGroup, path: &str, key: &str) -> Result<Vec<Value>> {
    let response = group.get(1, path).await?;
    let mut list = response[key].as_array().context("a list")?.clone();
    list.reverse();
    Ok(list)
}

/// A list that the API serves at `path`, in the response's field `key`.
struct ApiList {
    path: &'static str,
    key: &'static str,
}

/// Waits until the command has printed exactly the API's list, in order, and that list is longer than `more_than`.
async fn wait_for_same_list(
    group: &ManagerGroup,
    follower: &FollowProcess,
    source: ApiList,
    more_than: usize,
) -> Result<()> {
    until(source.path, TIMEOUT, || async {
        let (printed, all) = (
            follower.records()?,
            list(group, source.path, source.key).await?,
        );
        Ok(PollResult::ready_if(
            printed == all && all.len() > more_than,
            format!("{} of {}: {printed:?}", printed.len(), all.len()),
        ))
    })
    .await
}

async fn create_tokens(group: &ManagerGroup, first: usize) -> Result<()> {
    for number in first..first + 15 {
        let body = json!({ "name": format!("t{number}"), "role": "viewer" });
        let request = HttpRequest::json("POST", "/v1/tokens", &body);
        let request = request.header("idempotency-key", number.to_string());
        // Retry, because the killed manager may have been the leader.
        until("a token", TIMEOUT, || async {
            let created = group.request(1, request.clone()).await?.ok()?;
            Ok(PollResult::Ready(created))
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followed_events_and_audit_records_come_once_and_in_order_across_a_failover() -> Result<()>
{
    const EVENTS: ApiList = ApiList {
        path: "/v1/events?history=true&limit=1000",
        key: "events",
    };
    const TOKEN_EVENTS: ApiList = ApiList {
        path: "/v1/events?history=true&limit=1000&kind=token_created,token_revoked",
        key: "events",
    };
    const AUDIT: ApiList = ApiList {
        path: "/v1/audit?limit=1000",
        key: "records",
    };
    let mut group = ManagerGroup::start(3).await?;
    group.wait_until_converged().await?;
    let events = FollowProcess::start(&group, "events", &["events", "--limit", "1000"])?;
    let kinds = [
        "events",
        "--limit",
        "1000",
        "--kind",
        "token_created,token_revoked",
    ];
    let token_events = FollowProcess::start(&group, "made", &kinds)?;
    let audit = FollowProcess::start(&group, "audit", &["audit", "list", "--limit", "1000"])?;
    create_tokens(&group, 0).await?;
    wait_for_same_list(&group, &events, EVENTS, 15).await?;
    wait_for_same_list(&group, &token_events, TOKEN_EVENTS, 14).await?;
    wait_for_same_list(&group, &audit, AUDIT, 14).await?;
    // Kill the manager that the CLI connects to first.
    group.kill(0).await?;
    create_tokens(&group, 15).await?;
    wait_for_same_list(&group, &events, EVENTS, 30).await?;
    wait_for_same_list(&group, &token_events, TOKEN_EVENTS, 29).await?;
    wait_for_same_list(&group, &audit, AUDIT, 29).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_without_live_statistics_begins_with_its_resume_id() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let mut stream = TcpStream::connect(group.http(0)).await?;
    let request = format!(
        "GET /v1/events?live=false&kind=node_down HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {}\r\n\r\n",
        group.token
    );
    stream.write_all(request.as_bytes()).await?;
    let mut text = String::new();
    let reading = async {
        // With live statistics enabled, named events would arrive immediately.
        while !text.contains("\nid: ") && !text.contains("\nevent: ") {
            let mut buffer = [0; 4096];
            let length = stream.read(&mut buffer).await?;
            ensure!(length > 0, "the stream ended: {text}");
            text.push_str(&String::from_utf8_lossy(&buffer[..length]));
        }
        Ok(())
    };
    tokio::time::timeout(TIMEOUT, reading).await??;
    ensure!(!text.contains("\nevent: "), "{text}");
    let unknown = HttpRequest::get("/v1/events?live=false&kind=node_dwon");
    group::assert_problem(&group.request(0, unknown).await?, 400, "bad-query")
}

async fn log(group: &ManagerGroup, path: &str) -> Result<Vec<Value>> {
    let log = group.get(0, format!("{path}?lines=2000")).await?;
    Ok(log["lines"].as_array().context("lines")?.clone())
}

/// Waits until the log contains `expected` and the command's output ends with the whole log. Returns the number of printed lines
/// and of log lines.
async fn wait_for_log_tail(
    group: &ManagerGroup,
    path: &str,
    expected: &str,
    followed: &FollowProcess,
) -> Result<(usize, usize)> {
    until(&format!("{path} is followed"), TIMEOUT, || async {
        let (lines, followed) = (log(group, path).await?, followed.records()?);
        let has_expected = lines.iter().any(|it| {
            let message = it["message"].as_str().unwrap_or_default();
            message.contains(expected)
        });
        Ok(if has_expected && followed.ends_with(&lines) {
            PollResult::Ready((followed.len(), lines.len()))
        } else {
            PollResult::Pending(format!("{} told, {} there", followed.len(), lines.len()))
        })
    })
    .await
}

/// A node that has just joined restarts its session once it is in gossip. Requests sent to it in between may be lost.
async fn wait_until_node_responds(group: &ManagerGroup) -> Result<()> {
    until("the node answers", TIMEOUT, || async {
        let output = cli(group, &["log-level", "--node", "node-1"])?;
        Ok(PollResult::ready_if(
            output.status.success(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        ))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logs_are_followed_line_by_line_and_on_after_a_restart() -> Result<()> {
    let mut group = ManagerGroup::start(1).await?;
    let pool = NodePool::start(&group, 1).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let node_log = format!("/v1/nodes/{}/log", pool.id(0));
    let manager = FollowProcess::start(&group, "log", &["log", "-n", "2000"])?;
    wait_until_node_responds(&group).await?;
    let node = FollowProcess::start(
        &group,
        "node-log",
        &["nodes", "log", "node-1", "-n", "2000"],
    )?;

    // Reading the log level does not change it, and `--reset` restores the level from the settings.
    let settings = cli_stdout(&group, &["log-level", "--node", "node-1"])?;
    cli_stdout(&group, &["log-level", "debug", "--node", "node-1"])?;
    ensure!(cli_stdout(&group, &["log-level", "--node", "node-1"])?.trim() == "debug");
    cli_stdout(&group, &["log-level", "--reset", "--node", "node-1"])?;
    ensure!(cli_stdout(&group, &["log-level", "--node", "node-1"])? == settings);

    let (printed, before) =
        wait_for_log_tail(&group, "/v1/log", "set the log level of", &manager).await?;
    ensure!(printed == before, "{printed} lines instead of {before}");
    group.kill(0).await?;
    group.restart(0)?;
    let (printed, after) = wait_for_log_tail(&group, "/v1/log", "leads", &manager).await?;
    ensure!(
        printed >= before + after,
        "{printed} lines, {before} and {after}"
    );
    // The node's session was re-established during the manager's restart.
    let expected = "an operator set the log level to debug";
    let (printed, lines) = wait_for_log_tail(&group, &node_log, expected, &node).await?;
    ensure!(printed == lines, "{printed} lines instead of {lines}");
    Ok(())
}

/// Runs a command that must exit with 1, and returns the JSON problem details from its standard error.
fn cli_problem(group: &ManagerGroup, arguments: &[&str]) -> Result<Value> {
    let output = cli(group, arguments)?;
    ensure!(output.status.code() == Some(1), "{}", output.status);
    ensure!(output.stdout.is_empty(), "{arguments:?} answers");
    let stderr = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stderr).with_context(|| format!("{arguments:?}: {stderr}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fleet_is_created_and_removed_and_errors_are_printed_as_json() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    cli_stdout(&group, &["fleets", "create", "edge"])?;
    cli_stdout(&group, &["fleets", "remove", "edge"])?;
    ensure!(!cli_stdout(&group, &["fleets", "list"])?.contains("edge"));
    let found = cli_stdout(&group, &["audit", "list", "-q", "EDGE", "-o", "json"])?;
    let found: Value = serde_json::from_str(&found)?;
    let actions = found["records"].as_array().context("records")?;
    let actions: Vec<_> = actions.iter().map(|it| &it["action"]).collect();
    ensure!(actions == ["remove-fleet", "create-fleet"], "{found}");

    let default_fleet = cli_problem(&group, &["fleets", "remove", "default", "-o", "json"])?;
    ensure!(default_fleet["status"] == 409, "{default_fleet}");
    let unknown = cli_problem(&group, &["fleets", "remove", "edge", "-o", "json"])?;
    let kind = unknown["type"].as_str().unwrap_or_default();
    ensure!(kind.ends_with(":no-such-fleet"), "{unknown}");
    let unreachable = ["status", "--server", "http://127.0.0.1:1", "-o", "json"];
    let unreachable = cli_problem(&group, &unreachable)?;
    let kind = unreachable["type"].as_str().unwrap_or_default();
    ensure!(kind.ends_with(":unreachable"), "{unreachable}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fleet_scoped_token_sets_the_log_level_of_its_nodes_but_not_of_managers() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let pool = NodePool::start(&group, 1).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    wait_until_node_responds(&group).await?;
    let create = [
        "token", "create", "shop", "--role", "admin", "--fleets", "default",
    ];
    let created = cli_stdout(&group, &[&create[..], &["--output", "json"]].concat())?;
    let created: Value = serde_json::from_str(&created)?;
    let scoped_token = created["token"].as_str().context("a token")?;
    let mut node_command = command(&group, &["log-level", "info", "--node", "node-1"])?;
    ensure!(
        node_command
            .env("KRAKEND_CM_TOKEN", scoped_token)
            .status()?
            .success()
    );
    let trail = cli_stdout(
        &group,
        &["audit", "list", "--actor", "shop", "--output", "json"],
    )?;
    ensure!(trail.contains("set-log-level"), "{trail}");
    let mut manager_command = command(&group, &["log-level", "info"])?;
    let rejected = manager_command
        .env("KRAKEND_CM_TOKEN", scoped_token)
        .output()?;
    let rejected = String::from_utf8_lossy(&rejected.stderr).into_owned();
    ensure!(rejected.contains("is bound to default"), "{rejected}");
    Ok(())
}
