//! Runs the specs of KrakenD's own integration suite, with its own runner, on each of our gateways.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::golang::{self, GoProgram};
use crate::run::{self, TempDir};
use crate::{build, krakend};

const RUNNER: GoProgram = GoProgram {
    name: "krakend-integration",
    description: "the runner of KrakenD's specs",
    package: "github.com/krakend/krakend-ce/v3/cmd/krakend-integration",
    flags: &[],
    ..krakend::V3
};

/// These expect `Cache-Control: public` behind an access check, where nodes send `private`.
const PROTECTED_SPECS: &[&str] = &["cel-5", "cel-7", "jwt_3", "jwt_5"];

struct SpecTarget {
    name: &'static str,
    /// A shell command that takes KrakenD's arguments.
    command: &'static str,
    private_specs: &'static [&'static str],
    /// `rss` needs a site on the internet.
    skipped_specs: &'static [&'static str],
}

const GATEWAYS: [SpecTarget; 3] = [
    SpecTarget {
        name: "KrakenD",
        command: r#""$SPECS_KRAKEND" "$@""#,
        private_specs: &[],
        skipped_specs: &["rss"],
    },
    SpecTarget {
        name: "a node in front of KrakenD",
        command: r#""$SPECS_NODE" "$@" --gateway krakend --krakend-bin "$SPECS_KRAKEND""#,
        private_specs: PROTECTED_SPECS,
        // With `"input_headers": ["*"]`, the backend also gets the header with the client's address.
        skipped_specs: &["rss", "param_forwarding_2"],
    },
    SpecTarget {
        name: "the embedded gateway",
        command: r#""$SPECS_NODE" "$@" --gateway embedded"#,
        private_specs: PROTECTED_SPECS,
        skipped_specs: &["rss"],
    },
];

pub fn run() -> Result<()> {
    let krakend = krakend::ensure_v3()?.context("this needs go on the PATH")?;
    let runner = golang::ensure(&RUNNER)?.context("this needs go on the PATH")?;
    let suite = golang::module_dir(RUNNER.sources, krakend::V3_MODULE)?.join("tests");
    build::debug_binaries()?;
    let mut failed = Vec::new();
    for gateway in GATEWAYS {
        eprintln!("==> {}", gateway.name);
        let dir = TempDir::new(&std::env::temp_dir(), "krakend-specs")?;
        copy_specs(&suite, dir.path(), &gateway)?;
        let mut specs = runner_command(&runner, dir.path(), gateway.command)?;
        specs
            .env("SPECS_KRAKEND", &krakend)
            .env("SPECS_NODE", build::bin_dir()?.join("krakend-node"));
        if run::run(&mut specs).is_err() {
            failed.push(gateway.name);
        }
    }
    ensure!(failed.is_empty(), "specs fail on {}", failed.join(", "));
    Ok(())
}

fn copy_specs(suite: &Path, dir: &Path, gateway: &SpecTarget) -> Result<()> {
    let mut copy = Command::new("cp");
    copy.args(["--recursive", "--no-preserve=mode"]);
    run::run(copy.arg(suite.join("fixtures")).arg(dir))?;
    let path_of = |name: &str| dir.join(format!("fixtures/specs/{name}.json"));
    for name in gateway.skipped_specs {
        eprintln!("skipped: {name}");
        std::fs::remove_file(path_of(name))?;
    }
    for name in gateway.private_specs {
        let spec = std::fs::read_to_string(path_of(name))?;
        std::fs::write(path_of(name), spec.replace("public, max", "private, max"))?;
    }
    Ok(())
}

/// The specs name fixed ports, so they get a network namespace. Its processes end with the runner.
fn runner_command(runner: &Path, dir: &Path, gateway: &str) -> Result<Command> {
    let script = dir.join("gateway");
    std::fs::write(&script, format!("#!/bin/sh\nexec {gateway}\n"))?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--net", "--pid", "--kill-child"])
        .args(["--mount-proc", "sh", "-c"])
        .args([r#"ip link set lo up && exec "$@""#, "sh"])
        .arg(runner)
        .arg("-krakend_bin_path")
        .arg(script)
        .args(["-krakend_envar_pattern", "^(SPECS_.*|PATH)"])
        .args(["-krakend_ready_url", "http://localhost:8080/__health"])
        .args(["-krakend_ready_url_wait", "30s"])
        .current_dir(dir);
    Ok(command)
}
