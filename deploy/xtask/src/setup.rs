//! `cargo xtask setup`: installs the tools that the build and the tests need besides Rust.

use anyhow::{Result, bail};

use crate::{
    conda::CondaEnvironment,
    contract,
    debian::{AGE, ALERTMANAGER, HAPROXY, PROMETHEUS},
    krakend, nextest, npm, prerequisites, run,
};

const OAUTH2_PROXY: CondaEnvironment = CondaEnvironment {
    name: "oauth2-proxy",
    packages: &["oauth2-proxy=7.15"],
};

/// Installs all missing dependencies.
///
/// # Errors
/// An installation fails, or needs root. In that case the message gives the command to run.
pub fn run() -> Result<()> {
    prerequisites::for_build()?;
    prerequisites::for_editor()?;
    ensure(true)
}

/// Installs the tools of `test --full`. Unless `require_all` is set, one that needs root is reported and skipped.
///
/// # Errors
/// See [`run`].
pub fn ensure(require_all: bool) -> Result<()> {
    prerequisites::for_full_test(require_all)?;
    for tool in [PROMETHEUS, ALERTMANAGER, AGE] {
        let name = tool.name;
        match tool.ensure()? {
            Some(path) => eprintln!("setup: {}", path.display()),
            None if run::is_ci() => bail!(
                "there is neither a {name} nor apt-get to fetch it; with CI=true that is a failure"
            ),
            None => eprintln!("setup: no {name} and no apt-get; its test is left out"),
        }
    }
    nextest::ensure()?;
    contract::ensure()?;
    npm::ensure()?;
    match HAPROXY.ensure()? {
        Some(path) => eprintln!("setup: HAProxy {}", path.display()),
        None => eprintln!("setup: no haproxy on the PATH and no apt-get; its test is left out"),
    }
    if OAUTH2_PROXY.ensure()?.is_none() {
        eprintln!("setup: no micromamba to install oauth2-proxy; its test is left out");
    }
    for found in [krakend::ensure_v2()?, krakend::ensure_v3()?] {
        match found {
            Some(path) => eprintln!("setup: KrakenD {}", path.display()),
            None if run::is_ci() => {
                bail!("there is no go on the PATH to build KrakenD; with CI=true that is a failure")
            }
            None => eprintln!("setup: no go on the PATH; what needs a real KrakenD is left out"),
        }
    }
    Ok(())
}
