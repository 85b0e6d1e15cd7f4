//! What `--follow` prints while managers die, and what the command line says to programs.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::wait::{Seen, until};
use serde_json::{Value, json};
use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::group;
use crate::group::{Group, LIMIT};
use crate::operator::{cli, command, says};
use crate::pool::Pool;

/// A command that goes on until it is dropped.
struct Follower {
    child: Child,
    file: PathBuf,
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Follower {
    fn start(group: &Group, name: &str, arguments: &[&str]) -> Result<Self> {
        let file = group.dir.path().join(name);
        let mut command = command(group, arguments)?;
        command.args(["--follow", "--output", "json"]);
        command.stdin(Stdio::null()).stderr(Stdio::null());
        let child = command.stdout(File::create(&file)?).spawn()?;
        Ok(Self { child, file })
    }

    /// What it has printed so far, an object a line.
    fn told(&self) -> Result<Vec<Value>> {
        let text = std::fs::read_to_string(&self.file)?;
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        let lines = whole.lines().map(serde_json::from_str);
        Ok(lines.collect::<Result<_, _>>()?)
    }
}

/// The list of an answer that gives the newest first, oldest first.
async fn list(group: &Group, path: &str, key: &str) -> Result<Vec<Value>> {
    let answer = group.ask(1, Ask::get(path)).await?.ok()?.json()?;
    let mut list = answer[key].as_array().context("a list")?.clone();
    list.reverse();
    Ok(list)
}

/// Waits until the follower has told exactly the list, in its order, and that is more than `least`.
async fn tells(
    group: &Group,
    follower: &Follower,
    asked: (&str, &str),
    least: usize,
) -> Result<()> {
    until(asked.0, LIMIT, || async {
        let (told, all) = (follower.told()?, list(group, asked.0, asked.1).await?);
        Ok(match told == all && all.len() > least {
            true => Seen::Yes(()),
            false => Seen::No(format!("{} of {}: {told:?}", told.len(), all.len())),
        })
    })
    .await
}

async fn make_tokens(group: &Group, begin: usize) -> Result<()> {
    for number in begin..begin + 15 {
        let body = json!({ "name": format!("t{number}"), "role": "viewer" });
        let ask = Ask::json("POST", "/v1/tokens", &body);
        let ask = ask.header("idempotency-key", number.to_string());
        // The leader may have been the one that was killed.
        until("a token", LIMIT, || async {
            let made = group.ask(1, ask.clone()).await?.ok()?;
            Ok(Seen::Yes(made))
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_and_audit_come_once_and_in_order_when_the_manager_that_told_them_dies() -> Result<()>
{
    const EVENTS: (&str, &str) = ("/v1/events?history=true&limit=1000", "events");
    const MADE: (&str, &str) = (
        "/v1/events?history=true&limit=1000&kind=token_created,token_revoked",
        "events",
    );
    const AUDIT: (&str, &str) = ("/v1/audit?limit=1000", "records");
    let mut group = Group::start(3).await?;
    group.whole().await?;
    let events = Follower::start(&group, "events", &["events", "--limit", "1000"])?;
    let kinds = [
        "events",
        "--limit",
        "1000",
        "--kind",
        "token_created,token_revoked",
    ];
    let made = Follower::start(&group, "made", &kinds)?;
    let audit = Follower::start(&group, "audit", &["audit", "list", "--limit", "1000"])?;
    make_tokens(&group, 0).await?;
    tells(&group, &events, EVENTS, 15).await?;
    tells(&group, &made, MADE, 14).await?;
    tells(&group, &audit, AUDIT, 14).await?;
    // The first that the command line asks.
    group.kill(0).await?;
    make_tokens(&group, 15).await?;
    tells(&group, &events, EVENTS, 30).await?;
    tells(&group, &made, MADE, 29).await?;
    tells(&group, &audit, AUDIT, 29).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_without_live_figures_hears_first_where_it_resumes() -> Result<()> {
    let group = Group::start(1).await?;
    let mut stream = TcpStream::connect(group.http(0)).await?;
    let request = format!(
        "GET /v1/events?live=false&kind=node_down HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {}\r\n\r\n",
        group.token
    );
    stream.write_all(request.as_bytes()).await?;
    let mut text = String::new();
    let reading = async {
        // With live figures these come at once.
        while !text.contains("\nid: ") && !text.contains("\nevent: ") {
            let mut buffer = [0; 4096];
            let length = stream.read(&mut buffer).await?;
            ensure!(length > 0, "the stream ended: {text}");
            text.push_str(&String::from_utf8_lossy(&buffer[..length]));
        }
        Ok(())
    };
    tokio::time::timeout(LIMIT, reading).await??;
    ensure!(!text.contains("\nevent: "), "{text}");
    let unknown = Ask::get("/v1/events?live=false&kind=node_dwon");
    group::problem(&group.ask(0, unknown).await?, 400, "bad-query")
}

async fn log(group: &Group, path: &str) -> Result<Vec<Value>> {
    let ask = Ask::get(format!("{path}?lines=2000"));
    let log = group.ask(0, ask).await?.ok()?.json()?;
    Ok(log["lines"].as_array().context("lines")?.clone())
}

/// Waits until the newest lines that it printed are the whole log, which has `wanted`. How many it printed in all, and how many the
/// log has.
async fn ends_with(
    group: &Group,
    (log_of, wanted): (&str, &str),
    told: &Follower,
) -> Result<(usize, usize)> {
    until(&format!("{log_of} is followed"), LIMIT, || async {
        let (lines, told) = (log(group, log_of).await?, told.told()?);
        let has = lines.iter().any(|it| {
            let message = it["message"].as_str().unwrap_or_default();
            message.contains(wanted)
        });
        Ok(match has && told.ends_with(&lines) {
            true => Seen::Yes((told.len(), lines.len())),
            false => Seen::No(format!("{} told, {} there", told.len(), lines.len())),
        })
    })
    .await
}

/// A node that has just joined begins its session anew once it is in gossip; what it is asked in between may be lost.
async fn node_answers(group: &Group) -> Result<()> {
    until("the node answers", LIMIT, || async {
        let asked = cli(group, &["log-level", "--node", "node-1"])?;
        Ok(match asked.status.success() {
            true => Seen::Yes(()),
            false => Seen::No(String::from_utf8_lossy(&asked.stderr).into_owned()),
        })
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logs_are_followed_line_by_line_and_on_after_a_restart() -> Result<()> {
    let mut group = Group::start(1).await?;
    let pool = Pool::start(&group, 1).await?;
    pool.all_joined(LIMIT).await?;
    let node_log = format!("/v1/nodes/{}/log", pool.id(0));
    let own = Follower::start(&group, "log", &["log", "-n", "2000"])?;
    node_answers(&group).await?;
    let node = Follower::start(
        &group,
        "node-log",
        &["nodes", "log", "node-1", "-n", "2000"],
    )?;

    // A look changes nothing; the settings' level comes back when it is asked for.
    let settings = says(&group, &["log-level", "--node", "node-1"])?;
    says(&group, &["log-level", "debug", "--node", "node-1"])?;
    ensure!(says(&group, &["log-level", "--node", "node-1"])?.trim() == "debug");
    says(&group, &["log-level", "--reset", "--node", "node-1"])?;
    ensure!(says(&group, &["log-level", "--node", "node-1"])? == settings);

    let (told, before) = ends_with(&group, ("/v1/log", "set the log level of"), &own).await?;
    ensure!(told == before, "{told} lines instead of {before}");
    group.kill(0).await?;
    group.restart(0)?;
    let (told, after) = ends_with(&group, ("/v1/log", "leads"), &own).await?;
    ensure!(told >= before + after, "{told} lines, {before} and {after}");
    // The node's session has ended and begun again meanwhile.
    let wanted = "an operator set the log level to debug";
    let (told, lines) = ends_with(&group, (&node_log, wanted), &node).await?;
    ensure!(told == lines, "{told} lines instead of {lines}");
    Ok(())
}

/// What a program reads of a command that ends with 1.
fn problem(group: &Group, arguments: &[&str]) -> Result<Value> {
    let output = cli(group, arguments)?;
    ensure!(output.status.code() == Some(1), "{}", output.status);
    ensure!(output.stdout.is_empty(), "{arguments:?} answers");
    let said = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stderr).with_context(|| format!("{arguments:?}: {said}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fleet_comes_and_goes_and_programs_read_why_one_does_not() -> Result<()> {
    let group = Group::start(1).await?;
    says(&group, &["fleets", "create", "edge"])?;
    says(&group, &["fleets", "remove", "edge"])?;
    ensure!(!says(&group, &["fleets", "list"])?.contains("edge"));
    let found = says(&group, &["audit", "list", "-q", "EDGE", "-o", "json"])?;
    let found: Value = serde_json::from_str(&found)?;
    let actions = found["records"].as_array().context("records")?;
    let actions: Vec<_> = actions.iter().map(|it| &it["action"]).collect();
    ensure!(actions == ["remove-fleet", "create-fleet"], "{found}");

    let always = problem(&group, &["fleets", "remove", "default", "-o", "json"])?;
    ensure!(always["status"] == 409, "{always}");
    let unknown = problem(&group, &["fleets", "remove", "edge", "-o", "json"])?;
    let kind = unknown["type"].as_str().unwrap_or_default();
    ensure!(kind.ends_with(":no-such-fleet"), "{unknown}");
    let nobody = ["status", "--server", "http://127.0.0.1:1", "-o", "json"];
    let nobody = problem(&group, &nobody)?;
    let kind = nobody["type"].as_str().unwrap_or_default();
    ensure!(kind.ends_with(":unreachable"), "{nobody}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_is_bound_to_a_fleet_sets_the_log_level_of_its_nodes_and_of_no_manager() -> Result<()> {
    let group = Group::start(1).await?;
    let pool = Pool::start(&group, 1).await?;
    pool.all_joined(LIMIT).await?;
    node_answers(&group).await?;
    let create = [
        "token", "create", "shop", "--role", "admin", "--fleets", "default",
    ];
    let made = says(&group, &[&create[..], &["--output", "json"]].concat())?;
    let made: Value = serde_json::from_str(&made)?;
    let bound = made["token"].as_str().context("a token")?;
    let mut of_node = command(&group, &["log-level", "info", "--node", "node-1"])?;
    ensure!(of_node.env("KRAKEND_CM_TOKEN", bound).status()?.success());
    let trail = says(
        &group,
        &["audit", "list", "--actor", "shop", "--output", "json"],
    )?;
    ensure!(trail.contains("set-log-level"), "{trail}");
    let mut of_manager = command(&group, &["log-level", "info"])?;
    let refused = of_manager.env("KRAKEND_CM_TOKEN", bound).output()?;
    let refused = String::from_utf8_lossy(&refused.stderr).into_owned();
    ensure!(refused.contains("may only change default"), "{refused}");
    Ok(())
}
