//! Runs the `ip` command from iproute2.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

/// Returns the path of the `ip` binary.
pub fn program() -> Option<PathBuf> {
    find_system_binary("ip")
}

/// Finds a binary on the `PATH` or in the system directories, which a user's `PATH` often lacks.
pub fn find_system_binary(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin", "/sbin", "/usr/bin", "/bin"].map(PathBuf::from))
        .map(|dir| dir.join(name))
        .find(|path| path.is_file())
}

/// Runs `ip` with whitespace-separated arguments, and returns its output.
///
/// # Errors
/// The command cannot be started or fails. The error includes its stderr.
pub fn ip(arguments: &str) -> Result<String> {
    let program = program().context("there is no `ip` program: install iproute2")?;
    let output = Command::new(program)
        .args(arguments.split_whitespace())
        .output()
        .with_context(|| format!("start `ip {arguments}`"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("`ip {arguments}`: {}", stderr.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
