//! Helpers that run the CLI against a manager group, as an operator does.

use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::options::sibling_bin_dir;

use crate::group::ManagerGroup;

/// Builds a CLI command whose environment has the group's token and the addresses of all its managers.
pub fn command(group: &ManagerGroup, arguments: &[&str]) -> Result<Command> {
    let servers: Vec<_> = group
        .managers
        .iter()
        .map(|it| format!("{}://{}", group.scheme, it.http))
        .collect();
    let mut command = Command::new(sibling_bin_dir()?.join("krakend-cluster-manager"));
    for (key, _) in std::env::vars_os() {
        if key.to_string_lossy().starts_with("KRAKEND_") {
            command.env_remove(key);
        }
    }
    command
        .args(arguments)
        .env("KRAKEND_CM_SERVER", servers.join(","))
        .env("KRAKEND_CM_TOKEN", &group.token)
        .env("XDG_CONFIG_HOME", group.dir.path());
    if group.scheme == "https" {
        command.env("KRAKEND_CM_CA_FILE", group.ca_file());
    }
    Ok(command)
}

/// Runs a CLI command to completion.
pub fn cli(group: &ManagerGroup, arguments: &[&str]) -> Result<Output> {
    let mut command = command(group, arguments)?;
    command.output().context("the command line")
}

/// Runs a CLI command that must succeed, and returns its standard output.
pub fn cli_stdout(group: &ManagerGroup, arguments: &[&str]) -> Result<String> {
    let output = cli(group, arguments)?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{arguments:?}: {} {error}",
        output.status
    );
    Ok(String::from_utf8(output.stdout)?)
}

/// Like [`cli_stdout`], but connects only to the manager at `index`.
pub fn cli_stdout_via(group: &ManagerGroup, index: usize, arguments: &[&str]) -> Result<String> {
    let server = format!("{}://{}", group.scheme, group.http(index));
    cli_stdout(group, &[arguments, &["--server", &server]].concat())
}

/// Issues a licence for "Acme" that is signed with the group's secret.
pub fn issue_license(group: &ManagerGroup, flags: &[&str]) -> Result<String> {
    let secret = group.dir.path().join("group-secret").display().to_string();
    let issue = [
        "license",
        "issue",
        "--subscriber",
        "Acme",
        "--secret-file",
        &secret,
    ];
    let license = cli_stdout(group, &[&issue, flags].concat())?;
    Ok(license.trim().to_owned())
}

/// Issues and installs a licence with the CLI, and returns its text.
pub fn install_license(group: &ManagerGroup, max_nodes: usize) -> Result<String> {
    let license = issue_license(group, &["--max-nodes", &max_nodes.to_string()])?;
    let file = group.dir.path().join("acme.licence");
    std::fs::write(&file, &license)?;
    cli_stdout(group, &["license", "install", &file.display().to_string()])?;
    Ok(license)
}
