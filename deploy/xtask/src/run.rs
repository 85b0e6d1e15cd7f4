//! Helpers for running child processes and passing on or capturing their output.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
pub use krakend_web_build::cache_dir;

/// Returns the root directory of the repository.
pub fn repo_root() -> PathBuf {
    let manifest_dir = std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    manifest_dir
        .ancestors()
        .nth(2)
        .map_or(manifest_dir.clone(), Path::to_path_buf)
}

/// Runs cargo in the repository root.
///
/// # Errors
/// Cargo exits with a non-zero status.
pub fn cargo(arguments: &[&str]) -> Result<()> {
    run(cargo_command().args(arguments))
}

/// Returns a command that runs, in the repository root, the same cargo that started xtask.
pub fn cargo_command() -> Command {
    in_repository(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Returns a command that runs in the repository root, without the environment variables that cargo set for xtask itself.
pub fn in_repository(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(repo_root());
    for (key, _) in std::env::vars_os() {
        let text = key.to_string_lossy();
        if text.starts_with("CARGO_PKG_")
            || text.starts_with("CARGO_MANIFEST")
            || text == "CARGO_PRIMARY_PACKAGE"
        {
            command.env_remove(&key);
        }
    }
    command
}

/// Runs a command to completion.
///
/// # Errors
/// The command cannot be started or exits with a non-zero status. The error names the command.
pub fn run(command: &mut Command) -> Result<()> {
    let command_line = format_command(command);
    let status = command
        .status()
        .with_context(|| format!("start `{command_line}`"))?;
    if !status.success() {
        bail!("`{command_line}` ended with {status}; its messages are above");
    }
    Ok(())
}

/// Runs a command and returns its standard output, or `None` if it fails.
pub fn try_capture(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Runs a command to completion and returns its standard output, trimmed.
///
/// # Errors
/// The command cannot be started or exits with a non-zero status. The error includes the command and its output.
pub fn capture(command: &mut Command) -> Result<String> {
    let command_line = format_command(command);
    let output = command
        .output()
        .with_context(|| format!("start `{command_line}`"))?;
    let stdout = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!(
            "`{command_line}` ended with {}:\n{stdout}\n{}",
            output.status,
            stderr.trim()
        );
    }
    Ok(stdout)
}

/// Runs two jobs at the same time, and waits for both.
///
/// # Errors
/// Either fails.
pub fn concurrently(
    first: impl FnOnce() -> Result<()> + Send,
    second: impl FnOnce() -> Result<()>,
) -> Result<()> {
    // The other job may run for minutes, so an error is shown at once.
    let report = |error: &anyhow::Error| eprintln!("error: {error:#}");
    std::thread::scope(|scope| {
        let first = scope.spawn(|| first().inspect_err(report));
        let second = second().inspect_err(report);
        first
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            .and(second)
    })
}

/// A directory that is deleted with its content when dropped.
pub struct TempDir(PathBuf);

impl TempDir {
    /// Creates `PREFIX-PID` in `parent`.
    ///
    /// # Errors
    /// It exists already, or cannot be created.
    pub fn new(parent: &Path, prefix: &str) -> Result<Self> {
        let path = parent.join(format!("{prefix}-{}", std::process::id()));
        std::fs::create_dir_all(parent)
            .and_then(|()| std::fs::create_dir(&path))
            .with_context(|| format!("create {}", path.display()))?;
        Ok(Self(std::path::absolute(path)?))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            eprintln!("cannot delete {}: {error}", self.0.display());
        }
    }
}

/// Searches the `PATH` for a binary.
pub fn find_on_path(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|dir| dir.join(name))
        .find(|path| path.is_file())
}

/// Whether this is a CI machine, where a test that cannot run counts as a failure.
pub fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|ci| ci == "true")
}

fn format_command(command: &Command) -> String {
    let mut words = vec![command.get_program().to_string_lossy().into_owned()];
    words.extend(
        command
            .get_args()
            .map(|argument| argument.to_string_lossy().into_owned()),
    );
    words.join(" ")
}
