//! `cargo xtask bench`: builds for release, then becomes the benchmark.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::debian::{HAPROXY, NGINX, WRK};
use crate::{build, golang, krakend, run};

/// What `cargo xtask bench` was asked for.
#[derive(Clone, Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub struct BenchArgs {
    /// Passed on: group [--quick] [--json] [--seconds-each N] [--kills N] [--nodes N] [--to leader|each] [--dir DIR], nodes [--nodes N]
    /// [--kept-h N] [--rest-s N] [--no-gossip] [--json] [--dir DIR], gossip [--quick] [--hour-of N] [--json] [--seed N], statistics [--nodes N] [--endpoints N] [--days N]
    /// [--json], gateway [--quick] [--json] [--row NAME] [--server NAME] [--connections N] [--other-node FILE], soak [--seconds N], judge [--seed N] [--rollouts N] [--json], --help
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Builds, then hands over; returns on failure only.
///
/// # Errors
/// Something does not build, or the peer is not in the cache and there is no Go to build it.
pub fn run(args: &BenchArgs) -> Result<()> {
    let what = args.arguments.first().map_or("", String::as_str);
    if what == "judge" {
        return judge(&args.arguments[1..]);
    }
    if args.arguments.iter().any(|it| it == "--help" || it == "-h") {
        return help(&args.arguments);
    }
    let peer = match what {
        "nodes" | "statistics" | "gateway" | "soak" => None,
        "gossip" => Some(peer(
            "memberlist",
            "memberlist to compare with",
            "deploy/bench-memberlist",
        )?),
        _ => Some(peer("etcd", "etcd to compare with", "deploy/bench-etcd")?),
    };
    match what {
        "gossip" | "statistics" => build::optimised(&["krakend-bench"])?,
        "gateway" | "soak" => build::optimised(&["krakend-bench", "krakend-node"])?,
        _ => build::optimised(&build::PACKAGES)?,
    }
    let release = build::optimised_dir()?;
    let program = release.join("krakend-bench");
    let mut bench = Command::new(&program);
    bench.args(&args.arguments);
    if matches!(what, "group" | "nodes") {
        if let Some(etcd) = peer {
            bench.arg("--etcd").arg(etcd);
        }
        bench
            .arg("--manager")
            .arg(release.join("krakend-cluster-manager"));
        let given = |argument: &String| argument == "--dir" || argument.starts_with("--dir=");
        // Not the system's directory for temporary files: that is often in memory, where no fsync reaches a disk.
        if !args.arguments.iter().any(given) {
            bench.arg("--dir").arg(release.with_file_name("bench"));
        }
    } else if what == "soak" {
        bench.arg("--node").arg(release.join("krakend-node"));
        bench
            .arg("--dir")
            .arg(release.with_file_name("bench-gateway"));
    } else if what == "gateway" {
        bench
            .arg("--node")
            .arg(release.join("krakend-node"))
            .arg("--dir")
            .arg(release.with_file_name("bench-gateway"));
        for (name, program) in [
            ("--nginx", NGINX.ensure()?),
            ("--wrk", WRK.ensure()?),
            ("--haproxy", HAPROXY.ensure()?),
            ("--krakend", krakend::ensure()?),
        ] {
            if let Some(program) = program {
                bench.arg(name).arg(program);
            }
        }
    } else if let Some(memberlist) = peer {
        bench.arg("--memberlist").arg(memberlist);
    }
    // In this process's place: Ctrl-C then reaches the one that has something to end.
    let error = bench.exec();
    bail!("start {}: {error}", program.display())
}

/// Runs in virtual time, so the profile `release` is enough.
fn judge(arguments: &[String]) -> Result<()> {
    let mut cargo = run::cargo_command();
    cargo.args(["run", "--locked", "--release", "--package"]);
    let error = cargo
        .args(["krakend-judge-bench", "--"])
        .args(arguments)
        .exec();
    bail!("start cargo: {error}")
}

/// Needs neither optimised programs nor a peer.
fn help(arguments: &[String]) -> Result<()> {
    build::programs()?;
    let program = build::bin_dir()?.join("krakend-bench");
    let error = Command::new(&program).args(arguments).exec();
    bail!("start {}: {error}", program.display())
}

/// Built once, with Go.
fn peer(name: &'static str, what: &'static str, sources: &'static str) -> Result<PathBuf> {
    golang::ensure(&golang::Program {
        name,
        what,
        sources,
        flags: &[],
    })?
    .with_context(|| {
        format!("there is no go on the PATH to build {what}: install Go, then try again")
    })
}
