//! Installs the npm packages of the tests into the user's cache.

use std::process::Command;

use anyhow::{Result, bail};

use crate::run;

const MIN_NODE_VERSION: u32 = 26;
const PACKAGES: [&str; 5] = [
    // Finds accessibility problems.
    "axe-core@4.14.2",
    // A certified OpenID Connect provider.
    "oidc-provider@9.17.0",
    // A client that is generated from the OpenAPI document.
    "openapi-fetch@0.17.0",
    "openapi-typescript@7.13.0",
    // The newest that openapi-typescript accepts.
    "typescript@5.9.3",
];

/// Installs the packages unless they are already cached.
///
/// # Errors
/// With `CI=true`, npm is missing, Node.js is too old, or the installation fails.
pub fn ensure() -> Result<()> {
    let dir = run::cache_dir()?.join("npm-tools");
    let marker = dir.join("installed");
    let packages = PACKAGES.join(" ");
    if std::fs::read_to_string(&marker).is_ok_and(|installed| installed == packages) {
        return Ok(());
    }
    let (Some(npm), true) = (run::find_on_path("npm"), has_recent_node()) else {
        let reason =
            format!("there is no npm with Node.js {MIN_NODE_VERSION} or newer on the PATH");
        if run::is_ci() {
            bail!("{reason}; with CI=true that is a failure");
        }
        eprintln!("setup: {reason}; the tests that need its packages are left out");
        return Ok(());
    };
    eprintln!("setup: fetching {packages} into {}", dir.display());
    std::fs::create_dir_all(&dir)?;
    let mut install = Command::new(npm);
    install
        .args(["install", "--ignore-scripts", "--no-audit", "--no-fund"])
        .args(["--no-save", "--loglevel=error", "--prefix"])
        .arg(&dir)
        .args(PACKAGES);
    match run::run(&mut install) {
        Ok(()) => Ok(std::fs::write(marker, packages)?),
        Err(error) if !run::is_ci() => {
            eprintln!("setup: the tests that need npm's packages are left out: {error:#}");
            let _ = std::fs::remove_dir_all(&dir);
            Ok(())
        }
        Err(error) => Err(error),
    }
}

fn has_recent_node() -> bool {
    run::try_capture("node", &["--print", "parseInt(process.versions.node)"])
        .and_then(|major| major.parse::<u32>().ok())
        .is_some_and(|major| major >= MIN_NODE_VERSION)
}
