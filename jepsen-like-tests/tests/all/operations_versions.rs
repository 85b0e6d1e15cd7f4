//! Tests the CLI's output about versions and tokens, with real processes.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    http::HttpRequest,
    managers::write_private,
    wait::{PollResult, until},
};
use serde_json::{Value, json};
use std::{os::unix::fs::PermissionsExt, path::PathBuf};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::{cli, cli_stdout};
use crate::pool::NodePool;

/// A fake KrakenD whose `check` rejects every document with a message containing the document's name. The check takes longer than
/// a publication waits for it, so the version already exists when the refusal arrives.
const REFUSING_KRAKEND_SCRIPT: &str = r#"#!/bin/sh
case "$1" in
version) echo "KrakenD Version: 2.13.8" ;;
check)
    name=$(grep -o 'called-[a-z]*' "$3")
    if [ "$name" = called-third ]; then sleep 20; else sleep 6; fi
    echo "$name is refused"
    exit 1
    ;;
esac
"#;

fn write_document(group: &ManagerGroup, name: &str, document: &Value) -> Result<String> {
    let file = group.dir.path().join(name);
    std::fs::write(&file, document.to_string())?;
    Ok(file.display().to_string())
}

fn endpoints(names: &[&str]) -> Value {
    let endpoints = names.iter().map(|name| {
        json!({ "endpoint": name, "backend": [
            { "url_pattern": "/b", "host": ["http://127.0.0.1:8000"] }
        ] })
    });
    json!({ "version": 3, "endpoints": endpoints.collect::<Vec<_>>() })
}

fn cli_error(group: &ManagerGroup, arguments: &[&str], code: i32) -> Result<String> {
    let output = cli(group, arguments)?;
    let (stdout, error) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    let exit_code = output.status.code();
    ensure!(
        exit_code == Some(code),
        "{arguments:?} ended with {exit_code:?} instead of {code}: {stdout}{error}"
    );
    Ok(format!("{stdout}{error}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_is_not_attributed_to_the_next_version() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let krakend: PathBuf = group.dir.path().join("krakend");
    std::fs::write(&krakend, REFUSING_KRAKEND_SCRIPT)?;
    std::fs::set_permissions(&krakend, std::fs::Permissions::from_mode(0o755))?;
    let pool = NodePool::start_krakend(&group, 1, &krakend).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let mut document = endpoints(&["/a"]);
    document["name"] = json!("called-first");
    let first = write_document(&group, "first.json", &document)?;
    document["name"] = json!("called-second");
    let second = write_document(&group, "second.json", &document)?;

    let output = cli_error(&group, &["config", "publish", &first, "--wait"], 3)?;
    ensure!(output.contains("called-first is refused"), "{output}");
    let path = format!("/v1/nodes/{}", pool.id(0));
    let node = group.get(0, &path).await?;
    ensure!(node["refusal"] == "called-first is refused", "{node}");
    ensure!(cli_stdout(&group, &["rollout"])?.contains("called-first"));

    // The CLI's first poll happens while the gateway is still checking the second version.
    let output = cli_error(&group, &["config", "publish", &second, "--wait"], 3)?;
    ensure!(
        output.contains("called-second is refused") && !output.contains("called-first is"),
        "{output}"
    );
    let output = cli(&group, &["config", "wait", "2", "--output", "json"])?;
    ensure!(output.status.code() == Some(3), "{}", output.status);
    let rollout: Value = serde_json::from_slice(&output.stdout)?;
    ensure!(
        rollout["state"] == "refused" && rollout["nodes"][0]["name"] == "node-1",
        "{rollout}"
    );

    document["name"] = json!("called-third");
    let third = write_document(&group, "third.json", &document)?;
    cli_stdout(&group, &["config", "publish", &third])?;
    let node = group.get(0, &path).await?;
    ensure!(
        node["desired_version"] == 3 && node["refusal"].is_null(),
        "{node}"
    );
    let status = cli(&group, &["status"])?;
    let status = String::from_utf8_lossy(&status.stdout);
    ensure!(status.contains("1 pending"), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_edit_is_rejected_with_a_parent_and_shows_what_it_undoes_without_one() -> Result<()>
{
    let group = ManagerGroup::start(1).await?;
    let first = write_document(&group, "first.json", &endpoints(&["/a"]))?;
    cli_stdout(&group, &["config", "publish", &first, "--parent", "0"])?;
    let copy = group.dir.path().join("copy.json").display().to_string();
    let exported = cli(&group, &["config", "export", "--file", &copy])?;
    let note = String::from_utf8_lossy(&exported.stderr);
    ensure!(note.contains("would drop a later change"), "{note}");
    ensure!(std::fs::read(&copy)? == std::fs::read(&first)?);

    let theirs = write_document(&group, "theirs.json", &endpoints(&["/a", "/theirs"]))?;
    let diff = cli_stdout(&group, &["config", "diff", "--file", &theirs])?;
    ensure!(
        diff.starts_with("default: v1 → the file: 1 endpoint added")
            && diff.contains("+ endpoint GET /theirs"),
        "{diff}"
    );
    cli_stdout(&group, &["config", "publish", &theirs, "--parent", "1"])?;

    let mine = write_document(&group, "mine.json", &endpoints(&["/a", "/mine"]))?;
    let output = cli_error(&group, &["config", "publish", &mine, "--parent", "1"], 1)?;
    ensure!(
        output.contains("published version 2") && output.contains("/theirs"),
        "{output}"
    );
    ensure!(
        output.contains("`--parent 2`") && !output.contains("If-Match"),
        "{output}"
    );
    std::fs::copy(&mine, &copy)?;
    let output = cli_error(&group, &["config", "publish", &copy], 1)?;
    ensure!(output.contains("your edit started from v1"), "{output}");
    let output = cli_stdout(&group, &["config", "publish", &mine])?;
    for part in [
        "it replaces v2",
        "+ endpoint GET /mine",
        "- endpoint GET /theirs",
    ] {
        ensure!(output.contains(part), "{part} is missing in\n{output}");
    }
    let output = cli_error(&group, &["config", "publish", &mine, "--parent", "9"], 1)?;
    ensure!(output.contains("has no version 9"), "{output}");

    let listed = cli_stdout(&group, &["config", "list", "--limit", "2"])?;
    ensure!(
        listed.contains("config list --before 2") && !listed.contains("v1 "),
        "{listed}"
    );
    let older = cli_stdout(&group, &["config", "list", "--before", "2"])?;
    ensure!(older.contains("v1 ") && !older.contains("v2 "), "{older}");
    Ok(())
}

async fn join_tokens(group: &ManagerGroup, query: &str) -> Result<Value> {
    group.get(0, format!("/v1/join-tokens{query}")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_token_that_leaked_is_found_and_revoked_and_no_list_has_its_text() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let text = cli_stdout(&group, &["token", "create-join", "--uses", "2"])?;
    group
        .request(0, HttpRequest::json("POST", "/v1/managers", &json!({})))
        .await?
        .ok()?;
    let list = join_tokens(&group, "").await?;
    let tokens = list["join_tokens"].as_array().context("tokens")?;
    ensure!(tokens.len() == 2, "{list}");
    let token = tokens.iter().find(|it| it["role"] == "node");
    let token = token.context("the node's")?;
    ensure!(
        token["fleet"] == "default"
            && token["uses_left"] == 2
            && token["usable"] == true
            && token["created_by"] == "admin"
            && token["created_at"].is_string(),
        "{token}"
    );
    let invitation = tokens.iter().find(|it| it["role"] == "manager");
    let invitation = invitation.context("the manager's")?;
    ensure!(invitation["fleet"].is_null(), "{invitation}");
    let page = join_tokens(&group, "?limit=1").await?;
    let cursor = page["next_cursor"].as_str().context("a cursor")?;
    let rest = join_tokens(&group, &format!("?cursor={cursor}")).await?;
    ensure!(
        rest["join_tokens"][0] == tokens[1] && rest["next_cursor"].is_null(),
        "{rest}"
    );

    let id = token["id"].as_str().context("an id")?;
    let listed = cli_stdout(&group, &["token", "list-join"])?;
    ensure!(listed.contains(id) && listed.contains("2 of 2"), "{listed}");
    ensure!(!listed.contains(text.trim()) && !list.to_string().contains(text.trim()));
    let result = cli_stdout(&group, &["token", "revoke", id, "--output", "json"])?;
    let result: Value = serde_json::from_str(&result)?;
    ensure!(
        result["action"] == "revoke-token" && result["subject"] == id,
        "{result}"
    );
    until("it is gone", TIMEOUT, || async {
        let listed = cli_stdout(&group, &["token", "list-join"])?;
        Ok(if listed.contains(id) {
            PollResult::Pending(listed)
        } else {
            PollResult::Ready(())
        })
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_narrowed_by_the_command_line_and_a_flag_wins_over_the_environment() -> Result<()>
{
    let group = ManagerGroup::start(1).await?;
    let narrow = [
        "token", "create", "ci", "--role", "operator", "--fleets", "default",
    ];
    let limits = ["--requests-per-s", "50", "--concurrent", "5"];
    let token = cli_stdout(&group, &[&narrow[..], &limits[..]].concat())?;
    let list: Value = serde_json::from_str(&cli_stdout(&group, &["token", "list", "-o", "json"])?)?;
    let tokens = list["tokens"].as_array().context("tokens")?;
    let created = tokens.iter().find(|it| it["name"] == "ci");
    let created = created.context("the new one")?;
    ensure!(
        created["fleets"] == json!(["default"])
            && created["requests_per_s"] == 50
            && created["concurrent"] == 5,
        "{created}"
    );

    // The environment has the admin token, while the file has a token that may not list tokens.
    let file = group.dir.path().join("ci-token");
    write_private(&file, &token)?;
    let file = file.display().to_string();
    let output = cli_error(&group, &["token", "list", "--token-file", &file], 1)?;
    ensure!(output.contains("the token ci has the role"), "{output}");
    // An explicit `--profile` also takes precedence over the servers in the environment.
    let profiles = group.dir.path().join("profiles.yml");
    std::fs::write(
        &profiles,
        "profiles: {lab: {servers: ['http://127.0.0.1:1']}}",
    )?;
    let profiles = profiles.display().to_string();
    let arguments = ["status", "--config", &profiles, "--profile", "lab"];
    let output = cli_error(&group, &arguments, 1)?;
    ensure!(
        output.contains("http://127.0.0.1:1 does not answer"),
        "{output}"
    );
    Ok(())
}
