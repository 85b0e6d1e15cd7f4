//! The command line, as an operator uses it.
#![allow(dead_code)]

use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::options::sibling_bin_dir;

use crate::group::ManagerGroup;

/// The command line as an operator has it, with every manager named.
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

/// Runs it to its end.
pub fn cli(group: &ManagerGroup, arguments: &[&str]) -> Result<Output> {
    let mut command = command(group, arguments)?;
    command.output().context("the command line")
}

/// What it prints when it ends well.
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

/// The same, asked of this manager alone.
pub fn cli_stdout_via(group: &ManagerGroup, index: usize, arguments: &[&str]) -> Result<String> {
    let server = format!("{}://{}", group.scheme, group.http(index));
    cli_stdout(group, &[arguments, &["--server", &server]].concat())
}
