//! Tests standard input and output in pipes and scripts: `-` as a file name, pipes that close early, and full disks.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::wait::{PollResult, until};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::command;
use crate::pool::NodePool;

const DOCUMENT: &str = r#"{"version": 3, "endpoints": [{"endpoint": "/a", "backend": [
    {"url_pattern": "/b", "host": ["http://127.0.0.1:8000"]}]}]}"#;

/// Runs a command in `dir` with `input` on its standard input.
fn run_with_stdin(mut command: Command, dir: &Path, input: &[u8]) -> Result<Output> {
    command.current_dir(dir).stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let mut pipe = child.stdin.take().context("standard input")?;
    let input = input.to_owned();
    // Write errors are ignored, because the command need not read all of its input.
    let writing = std::thread::spawn(move || pipe.write_all(&input));
    let output = child.wait_with_output()?;
    let _ = writing.join();
    Ok(output)
}

/// Runs a CLI command that must succeed with this input, and returns its standard output.
fn cli_stdout_with_stdin(
    group: &ManagerGroup,
    dir: &Path,
    arguments: &[&str],
    input: &[u8],
) -> Result<Vec<u8>> {
    let output = run_with_stdin(command(group, arguments)?, dir, input)?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{arguments:?}: {error}");
    Ok(output.stdout)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dash_is_standard_input_or_output_wherever_a_file_is_named() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    let run =
        |arguments: &[&str], input: &[u8]| cli_stdout_with_stdin(&group, dir, arguments, input);
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();

    run(&["config", "check", "-"], DOCUMENT.as_bytes())?;
    run(&["config", "publish", "-"], DOCUMENT.as_bytes())?;
    run(&["config", "diff", "--file", "-"], DOCUMENT.as_bytes())?;
    let exported = run(&["config", "export", "--file", "-"], b"")?;
    ensure!(exported == DOCUMENT.as_bytes(), "{}", text(exported));
    let trail = text(run(&["audit", "export", "--file", "-"], b"")?);
    ensure!(trail.contains("publish"), "{trail}");
    let with_token = ["--token-file", "-", "status"];
    let mut status_command = command(&group, &with_token)?;
    status_command.env_remove("KRAKEND_CM_TOKEN");
    let status = run_with_stdin(status_command, dir, group.token.as_bytes())?;
    ensure!(status.status.code() != Some(1), "{}", text(status.stderr));

    let backup = run(&["snapshot", "save", "-"], b"")?;
    ensure!(backup.starts_with(b"KRKNBKUP"), "{} bytes", backup.len());
    let output = text(run(&["snapshot", "inspect", "-"], &backup)?);
    ensure!(output.contains("verified"), "{output}");
    let restore = ["snapshot", "restore", "-", "--data-dir", "restored"];
    run(&restore, &backup)?;
    ensure!(dir.join("restored").is_dir());
    let truncated = run_with_stdin(
        command(&group, &["snapshot", "inspect", "-"])?,
        dir,
        &backup[..backup.len() - 9],
    )?;
    let stderr = text(truncated.stderr);
    ensure!(
        !truncated.status.success() && stderr.contains("standard input"),
        "{stderr}"
    );

    let key = run(&["license", "new-key", "--out", "-"], b"")?;
    ensure!(key.starts_with(b"ed25519-private:"), "{}", text(key));
    let issue = ["license", "issue", "--subscriber", "a", "--max-nodes", "5"];
    let issue = |from: &str, key: &[u8]| run(&[&issue[..], &[from, "-"]].concat(), key);
    issue("--key-file", &key)?;
    let secret = std::fs::read(group.dir.path().join("group-secret"))?;
    let license = issue("--secret-file", &secret)?;
    run(&["license", "verify", "-"], &license)?;
    run(&["license", "install", "-"], &license)?;
    let archive = run(&["debug", "bundle", "-"], b"")?;
    ensure!(archive.starts_with(&[0x1f, 0x8b]), "no gzip");

    let mut check = Command::new(sibling_bin_dir()?.join("krakend-node"));
    check.args(["check", "-c", "-"]);
    let checked = run_with_stdin(check, dir, DOCUMENT.as_bytes())?;
    ensure!(checked.status.success(), "{}", text(checked.stderr));
    ensure!(!dir.join("-").exists(), "a file is called `-`");
    Ok(())
}

/// Returns the commands of both binaries that print output, each with a label.
fn commands(group: &ManagerGroup, pool: &NodePool, dir: &Path) -> Result<Vec<(String, Command)>> {
    let document = dir.join("krakend.json");
    std::fs::write(&document, DOCUMENT)?;
    let document = document.to_str().context("a name")?;
    let settings = pool.data_dir(0).with_file_name("service.yml");
    let settings = settings.to_str().context("a name")?;
    let mut all = Vec::new();
    for line in [
        "--help",
        "--version",
        "completion bash",
        "status",
        "status --output json",
        "status --watch",
        "managers",
        "fleets list",
        "nodes",
        "config list",
        "config show",
        "config export",
        "events",
        "events --follow",
        "stats",
        "log",
        "token list",
        "token create-join",
        "audit list",
        "audit export",
        "license show",
        "license new-key --out -",
    ] {
        let arguments: Vec<_> = line.split(' ').collect();
        all.push((format!("manager {line}"), command(group, &arguments)?));
    }
    for line in [
        "--help".to_owned(),
        "version".to_owned(),
        format!("members --settings {settings}"),
        format!("status --json --settings {settings}"),
        format!("check -c {document}"),
    ] {
        let mut command = Command::new(sibling_bin_dir()?.join("krakend-node"));
        command.args(line.split(' '));
        all.push((format!("node {line}"), command));
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_pipe_ends_a_command_quietly_and_a_full_disk_is_an_error() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let pool = NodePool::start(&group, 1).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    pool.publish(&group).await?;
    let dir = tempfile::tempdir()?;
    for (name, mut command) in commands(&group, &pool, dir.path())? {
        let (reader, writer) = std::io::pipe()?;
        drop(reader);
        let output = command.stdout(writer).stderr(Stdio::piped()).output()?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        // `status` exits with 2 if the group is degraded.
        let is_ok = matches!(output.status.code(), Some(0 | 2));
        ensure!(is_ok && !stderr.contains("panicked"), "{name}: {stderr}");
        ensure!(!stderr.contains("Broken pipe"), "{name}: {stderr}");
    }
    for (name, mut command) in commands(&group, &pool, dir.path())? {
        let full = std::fs::File::options().write(true).open("/dev/full")?;
        let output = command.stdout(full).stderr(Stdio::piped()).output()?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(!stderr.contains("panicked"), "{name}: {stderr}");
        // `check` is exempt, because it writes only to standard error, like `krakend check`.
        let is_reported = stderr.contains("No space left") && output.status.code() == Some(1);
        ensure!(
            is_reported || name.contains("check"),
            "{name}: {}: {stderr}",
            output.status
        );
    }
    for (name, mut command) in commands(&group, &pool, dir.path())? {
        if name.contains("--watch") || name.contains("--follow") {
            continue;
        }
        let full = std::fs::File::options().write(true).open("/dev/full")?;
        let output = command.stderr(full).output()?;
        let is_ok = matches!(output.status.code(), Some(0 | 2));
        ensure!(
            is_ok,
            "{name} with a full standard error: {}",
            output.status
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_keeps_running_when_its_log_cannot_be_written() -> Result<()> {
    let group = ManagerGroup::start_wrapped(1, |home, binary| {
        let script = home.join("manager");
        let text = format!("#!/bin/sh\nexec {} \"$@\" 2>/dev/full\n", binary.display());
        std::fs::write(&script, text)?;
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        std::fs::set_permissions(&script, mode)?;
        Ok(script)
    });
    let group = group.await?;
    // Each of these writes produces a log line.
    for _ in 0..3 {
        group.spawn_writes(0, 1).await??;
    }
    until("it answers", TIMEOUT, || async {
        group
            .request(0, HttpRequest::get("/v1/status"))
            .await?
            .ok()?;
        Ok(PollResult::Ready(()))
    })
    .await
}
