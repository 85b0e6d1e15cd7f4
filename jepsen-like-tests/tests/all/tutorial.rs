//! Runs the commands of `deploy/handbook/tutorial.md` in one shell, with reserved ports in place of the page's own.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

const PAGE: &str = include_str!("../../../deploy/handbook/tutorial.md");

/// Bounds the page's `until` loops, which have no timeout of their own.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the contents of the page's fenced code blocks in `language`.
fn code_blocks(language: &str) -> Vec<&'static str> {
    let blocks = PAGE.split("```").skip(1).step_by(2);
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

#[test]
fn the_commands_of_the_tutorial_end_with_a_canary_that_is_rolled_back() {
    if Command::new("curl").arg("--version").output().is_err() {
        crate::common::skip("the tutorial needs curl");
        return;
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let script = with_reserved_ports(&code_blocks("sh").concat());
    let (status, output) = run_script(&script, dir.path());
    println!("{output}");
    assert!(
        status.is_some_and(|status| status.success()),
        "the shell ended with {status:?}; files kept in {}",
        dir.keep().display()
    );
    for expected in code_blocks("text").into_iter().chain(["v2 back to v1"]) {
        assert!(output.contains(expected), "the output lacks {expected:?}");
    }
}
