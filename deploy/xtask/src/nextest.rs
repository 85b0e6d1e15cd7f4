//! Provides cargo-nextest, which runs the tests of all crates in parallel. It is taken from the `PATH`, or installed once into
//! the user's cache: from conda-forge, or else from source.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::{conda::CondaEnvironment, run};

const PACKAGE: &str = "cargo-nextest=0.9.132";
const PREBUILT: CondaEnvironment = CondaEnvironment {
    name: "nextest",
    packages: &[PACKAGE],
};

/// Returns the path of cargo-nextest, installing it if necessary.
///
/// # Errors
/// The build fails.
pub fn ensure() -> Result<PathBuf> {
    if let Some(found) = run::find_on_path("cargo-nextest") {
        return Ok(found);
    }
    let version = PACKAGE.trim_start_matches("cargo-nextest=");
    let dir = run::cache_dir()?.join(format!("nextest-{version}"));
    let program = dir.join("bin/cargo-nextest");
    if program.is_file() {
        return Ok(program);
    }
    match PREBUILT.ensure() {
        Ok(Some(bin)) => return Ok(bin.join("cargo-nextest")),
        Ok(None) => {}
        Err(error) => eprintln!("warning: cannot install {PACKAGE} from conda-forge: {error:#}"),
    }
    eprintln!("building cargo-nextest, once; some minutes");
    let mut install = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Use a debug build: nextest's own speed does not matter, and an optimised build takes three times as long.
    install
        .args(["install", "cargo-nextest", "--locked", "--debug"])
        .args(["--no-default-features", "--features", "default-no-update"])
        .args(["--version", version, "--root"])
        .arg(&dir)
        // Build outside the repository, so that its Cargo settings do not apply to nextest.
        .current_dir(std::env::temp_dir());
    run::run(&mut install).context("cargo-nextest runs the tests")?;
    Ok(program)
}
