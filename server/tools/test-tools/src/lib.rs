//! Helpers for the tests of several crates: outside programs, skipped tests, and waiting for a condition.

mod reference;

use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{env, fs::File};

pub use reference::assert_reference_page;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Polls until `condition` holds, and panics after a minute.
pub async fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {description}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Like [`wait_until`], for tests without a runtime.
pub fn block_until(description: &str, condition: impl FnMut() -> bool) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime
        .expect("a runtime")
        .block_on(wait_until(description, condition));
}

/// Searches the `PATH`.
pub fn find_on_path(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?)
        .map(|dir| dir.join(name))
        .find(|path| path.is_file())
}

/// The directory into which `cargo xtask setup` installs tools.
pub fn cache_dir() -> PathBuf {
    let base = match env::var_os("XDG_CACHE_HOME") {
        Some(dir) if !dir.is_empty() => dir.into(),
        _ => env::home_dir().unwrap_or_default().join(".cache"),
    };
    base.join("krakend-cluster-manager")
}

/// The path in the environment `variable`, or else `cached` below [`cache_dir`]. Skips the test if
/// nothing is there.
pub fn find_tool(variable: &str, cached: &str) -> Option<PathBuf> {
    let path = env::var_os(variable).map_or_else(|| cache_dir().join(cached), PathBuf::from);
    if !path.exists() {
        skip(&format!("no {}: run `cargo xtask setup`", path.display()));
        return None;
    }
    Some(path)
}

/// A KrakenD from `KRAKEND_BIN`, the `PATH`, or a `go build` of the reference KrakenD.
pub fn installed_krakend() -> Option<PathBuf> {
    let built = concat!(env!("CARGO_MANIFEST_DIR"), "/../reference-krakend/krakend");
    let from_env = env::var_os("KRAKEND_BIN").map(PathBuf::from);
    let candidates = [from_env, find_on_path("krakend"), Some(built.into())];
    candidates.into_iter().flatten().find(|path| path.is_file())
}

/// Like [`installed_krakend`], and skips the test if there is none.
pub fn find_krakend() -> Option<PathBuf> {
    let found = installed_krakend();
    if found.is_none() {
        skip("no krakend on the PATH or in KRAKEND_BIN; `cargo xtask setup` builds one");
    }
    found
}

/// KrakenD 3 from `KRAKEND3_BIN`, or from a `go build` in its directory. Skips the test if there is none.
pub fn find_krakend_3() -> Option<PathBuf> {
    let built = concat!(env!("CARGO_MANIFEST_DIR"), "/../krakend-3/krakend");
    let path = env::var_os("KRAKEND3_BIN").map_or_else(|| built.into(), PathBuf::from);
    if !path.is_file() {
        skip("no KrakenD 3 in KRAKEND3_BIN; `cargo xtask setup` builds one");
        return None;
    }
    Some(path)
}

/// Like [`report_skipped`], but fails the test if `CI=true`.
pub fn skip(reason: &str) {
    let is_ci = env::var("CI").is_ok_and(|ci| ci == "true");
    assert!(!is_ci, "{reason}; with CI=true that is a failure");
    report_skipped(reason);
}

/// Reports a test that cannot run here, on standard error and for the summary of `cargo xtask test --full`.
pub fn report_skipped(reason: &str) {
    eprintln!("skipped: {reason}");
    if let Some(path) = env::var_os("XTASK_SKIPS")
        && let Ok(mut file) = File::options().create(true).append(true).open(path)
    {
        let _ = file.write_all(format!("{reason}\n").as_bytes());
    }
}
