//! Runs the commands of a handbook page in one shell, with reserved ports in place of the page's own.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::group::ManagerGroup;

const TUTORIAL: &str = include_str!("../../../deploy/handbook/getting-started/tutorial.md");
const API_GUIDE: &str = include_str!("../../../deploy/handbook/guides/http-api.md");

/// Bounds the page's `until` loops, which have no timeout of their own.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the contents of the page's fenced code blocks in `language`.
fn code_blocks(page: &'static str, language: &str) -> Vec<&'static str> {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks
        .filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'))
        .collect()
}

/// Replaces each port from 18000 to 18099 with a reserved one, in one pass so that no replacement is replaced again.
fn with_reserved_ports(script: &str) -> String {
    let is_separator = |character: char| !character.is_ascii_digit();
    let mut reserved = std::collections::HashMap::new();
    let pieces = script.split_inclusive(is_separator).map(|piece| {
        let digits = piece.trim_end_matches(is_separator);
        match digits.parse::<u16>() {
            Ok(port @ 18000..=18099) => {
                let replacement = reserved.entry(port).or_insert_with(ports::reserve);
                piece.replace(digits, &replacement.to_string())
            }
            _ => piece.to_owned(),
        }
    });
    pieces.collect()
}

/// Runs `script` until its first failing command. Returns its exit status, or `None` after a timeout, and its output.
fn run_script(script: &str, dir: &Path) -> (Option<ExitStatus>, String) {
    let bin_dir = sibling_bin_dir().expect("the target directory");
    let path = std::env::var("PATH").expect("a PATH");
    let log_path = dir.join("shell.log");
    let log = File::create(&log_path).expect("the log");
    let mut shell = Command::new("bash")
        .args(["-euo", "pipefail", "-c", script])
        .current_dir(dir)
        // The developer's proxies, profiles and `KRAKEND_*` variables must not redirect the commands.
        .env_clear()
        .env("HOME", dir)
        .env("PATH", format!("{}:{path}", bin_dir.display()))
        .stdin(Stdio::null())
        .stdout(log.try_clone().expect("the log"))
        .stderr(log)
        .process_group(0)
        .spawn()
        .expect("bash");
    let deadline = Instant::now() + SCRIPT_TIMEOUT;
    let mut status = None;
    while status.is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(100));
        status = shell.try_wait().expect("the shell's status");
    }
    // After a failure, the background jobs still run in the shell's process group.
    let _ = killpg(Pid::from_raw(shell.id().cast_signed()), Signal::SIGKILL);
    shell.wait().expect("the shell exits");
    (status, fs::read_to_string(log_path).expect("the log"))
}

/// Runs `setup` and then the page's `sh` blocks. Their output must contain each `text` block, and `expected`.
fn assert_page_runs(page: &'static str, setup: &str, expected: &[&'static str]) {
    if Command::new("curl").arg("--version").output().is_err() {
        crate::common::skip("the handbook's commands need curl");
        return;
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let script = setup.to_owned() + &with_reserved_ports(&code_blocks(page, "sh").concat());
    let (status, output) = run_script(&script, dir.path());
    println!("{output}");
    assert!(
        status.is_some_and(|status| status.success()),
        "the shell ended with {status:?}; files kept in {}",
        dir.keep().display()
    );
    for expected in code_blocks(page, "text").iter().chain(expected) {
        // An ellipsis stands for what differs from run to run.
        for part in expected.split('…').map(str::trim_end) {
            assert!(output.contains(part), "the output lacks {part:?}");
        }
    }
}

#[test]
fn the_commands_of_the_tutorial_end_with_a_canary_that_is_rolled_back() {
    assert_page_runs(TUTORIAL, "", &["v2 back to v1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_requests_of_the_api_guide_get_the_responses_that_it_shows() -> anyhow::Result<()> {
    let group = ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    let pool = crate::pool::NodePool::start(&group, 1).await?;
    pool.wait_until_joined(crate::group::TIMEOUT).await?;
    let token_file = group.managers[0].admin_token_path();
    let setup = format!(
        "KRAKEND_CM_SERVER=http://{}\nKRAKEND_CM_TOKEN_FILE={}\n",
        group.http(0),
        token_file.display()
    );
    tokio::task::block_in_place(|| assert_page_runs(API_GUIDE, &setup, &[]));
    Ok(())
}
