//! Installs the third-party Python tools for the OpenAPI contract tests into a virtual environment in the user's cache.

use std::process::Command;

use anyhow::{Result, bail};

use crate::run;

const VENV_DIR: &str = "contract-venv";
const TOOLS: [&str; 3] = [
    "schemathesis==4.32.5",
    "openapi-spec-validator==0.9.0",
    "openapi-python-client==0.29.1",
];

/// Installs the tools unless they are already cached.
///
/// # Errors
/// With `CI=true`, Python is missing or the installation fails.
pub fn ensure() -> Result<()> {
    let dir = run::cache_dir()?.join(VENV_DIR);
    let marker = dir.join("installed");
    let requirements = TOOLS.join("\n");
    if std::fs::read_to_string(&marker).is_ok_and(|installed| installed == requirements) {
        return Ok(());
    }
    let Some(python) = run::find_on_path("python3") else {
        if run::is_ci() {
            bail!("there is no python3 on the PATH; with CI=true that is a failure");
        }
        eprintln!("setup: no python3 on the PATH; the contract tests of the API are left out");
        return Ok(());
    };
    eprintln!("installing the tools of the contract tests, once; about a minute");
    let installed = run::run(Command::new(python).args(["-m", "venv"]).arg(&dir)).and_then(|()| {
        let mut pip = Command::new(dir.join("bin/python"));
        run::run(pip.args(["-m", "pip", "install", "--quiet"]).args(TOOLS))
    });
    match installed {
        Ok(()) => Ok(std::fs::write(marker, requirements)?),
        Err(error) if !run::is_ci() => {
            eprintln!("setup: the contract tests of the API are left out: {error:#}");
            Ok(())
        }
        Err(error) => Err(error),
    }
}
