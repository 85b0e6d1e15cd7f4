//! Provides cargo-nextest, which runs the tests of all crates in parallel. It is taken from the `PATH`, or built once into the
//! user's cache.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::run;

const VERSION: &str = "0.9.132";

/// Returns the path of cargo-nextest, building it if necessary.
///
/// # Errors
/// The build fails.
pub fn ensure() -> Result<PathBuf> {
    if let Some(found) = run::find_on_path("cargo-nextest") {
        return Ok(found);
    }
    let dir = run::cache_dir()?.join(format!("nextest-{VERSION}"));
    let program = dir.join("bin/cargo-nextest");
    if program.is_file() {
        return Ok(program);
    }
    eprintln!("building cargo-nextest, once; some minutes");
    let mut install = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Use a debug build: nextest's own speed does not matter, and an optimised build takes three times as long.
    install
        .args(["install", "cargo-nextest", "--locked", "--debug"])
        .args(["--no-default-features", "--features", "default-no-update"])
        .args(["--version", VERSION, "--root"])
        .arg(&dir)
        // Build outside the repository, so that its Cargo settings do not apply to nextest.
        .current_dir(std::env::temp_dir());
    run::run(&mut install).context("cargo-nextest runs the tests")?;
    Ok(program)
}
