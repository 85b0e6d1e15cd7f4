//! Tests settings as users and platforms supply them, using `--check-settings` of both binaries.

use std::{os::unix::fs::PermissionsExt, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{managers::write_secret, options::sibling_bin_dir};

const MANAGER: &str = "krakend-cluster-manager";
const NODE: &str = "krakend-node";

/// Runs `--check-settings` and returns the exit code and the combined output.
fn check(binary: &str, settings: &str, variables: &[(&str, &str)]) -> Result<(i32, String)> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("settings.yml");
    std::fs::write(&file, settings)?;
    let mut command = Command::new(sibling_bin_dir()?.join(binary));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("KRAKEND_") {
            command.env_remove(name);
        }
    }
    command.arg("--check-settings").arg("--settings").arg(&file);
    let output = command.envs(variables.iter().copied()).output()?;
    let printed = [output.stdout, output.stderr].concat();
    let code = output.status.code().context("ended by a signal")?;
    Ok((code, String::from_utf8_lossy(&printed).into_owned()))
}

/// Kubernetes injects such variables for a Service into every container of its namespace, and a template without values produces
/// empty ones.
#[test]
fn stray_environment_variables_do_not_prevent_a_start() -> Result<()> {
    for (binary, prefix, settings) in [
        (MANAGER, "KRAKEND_CM_", ""),
        (NODE, "KRAKEND_NODE_", "seed: manager-1"),
    ] {
        let variables = [
            ("PORT", "tcp://10.0.0.1:8080"),
            ("SERVICE_HOST", "10.0.0.1"),
            ("SERVICE_PORT_HTTP", "8080"),
            ("PORT_8080_TCP_ADDR", "10.0.0.1"),
            ("DATA_DIR", ""),
            ("SETTINGS", ""),
            ("LOG_LEVEL", ""),
            ("SHUTDOWN", "1"),
        ];
        let variables = variables.map(|(name, value)| (format!("{prefix}{name}"), value));
        let variables: Vec<_> = variables.iter().map(|it| (it.0.as_str(), it.1)).collect();
        let (code, printed) = check(binary, settings, &variables)?;
        ensure!(code == 0, "{binary}: {printed}");
        let lines = printed.lines().filter(|line| line.contains("warning"));
        let lines: Vec<&str> = lines.collect();
        ensure!(lines.len() == 1, "one unknown variable: {printed}");
        ensure!(lines[0].contains(&format!("{prefix}SHUTDOWN")), "{printed}");
    }
    Ok(())
}

#[test]
fn all_errors_are_reported_at_once_with_exit_code_78() -> Result<()> {
    let text = "nam: x\nlog_level: loud\nlog_format: xml\ndata_dir: /nowhere\n";
    for (binary, specific) in [
        (MANAGER, "peers: [a:b]\ngrace_s: soon\n"),
        (NODE, "seed: a:b\nsample_period_s: 7\n"),
    ] {
        let (code, printed) = check(binary, &format!("{text}{specific}"), &[])?;
        ensure!(code == 78, "{binary} ended with {code}: {printed}");
        let keys = specific.lines().filter_map(|line| line.split_once(':'));
        for key in keys.map(|it| it.0).chain(["`nam`", "log_level", "xml"]) {
            ensure!(printed.contains(key), "{binary}, {key}: {printed}");
        }
        ensure!(printed.lines().count() == 5, "{printed}");
    }
    Ok(())
}

#[test]
fn a_secret_that_its_group_reads_is_taken_and_one_that_everybody_reads_is_not() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let secret = dir.path().join("group-secret");
    write_secret(&secret)?;
    let settings = format!("data_dir: /nowhere\nsecret_file: {}\n", secret.display());
    for (mode, expected, message) in [
        (0o600, 0, ""),
        (0o440, 0, ""),
        (0o640, 0, ""),
        (0o644, 78, "chmod 600"),
    ] {
        set_mode(&secret, mode)?;
        let (code, printed) = check(MANAGER, &settings, &[])?;
        ensure!(
            code == expected && printed.contains(message),
            "{mode:o}: {code}, {printed}"
        );
    }
    std::fs::write(&secret, "")?;
    set_mode(&secret, 0o600)?;
    let (code, printed) = check(MANAGER, &settings, &[])?;
    ensure!(
        code == 78 && printed.contains("is empty"),
        "{code}, {printed}"
    );
    Ok(())
}

fn set_mode(file: &Path, mode: u32) -> Result<()> {
    Ok(std::fs::set_permissions(
        file,
        std::fs::Permissions::from_mode(mode),
    )?)
}
