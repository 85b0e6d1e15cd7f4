//! `cargo xtask bench`: builds for release, then replaces this process with the benchmark.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::debian::{HAPROXY, NGINX, REDIS, WRK};
use crate::{build, golang, krakend, run};

/// What `cargo xtask bench` was asked for.
#[derive(Clone, Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub struct BenchArgs {
    /// Passed on: group [--quick] [--json] [--seconds-each N] [--kills N] [--nodes N] [--to leader|each] [--dir DIR], nodes [--nodes N]
    /// [--kept-h N] [--rest-s N] [--no-gossip] [--json] [--dir DIR], gossip [--quick] [--hour-of N] [--json] [--seed N], statistics [--nodes N] [--endpoints N] [--days N]
    /// [--json], gateway [--quick] [--json] [--row NAME] [--server NAME] [--connections N] [--other-node FILE], bad-days [--json] [--row NAME] [--other-node FILE],
    /// soak [--seconds N], judge [--seed N] [--rollouts N] [--json], edits [--held-out] [--list] [--seed N] [--json],
    /// storage --released FILE [--fleets N] [--minutes N] [--json], longevity [--days N] [--json], capacity [--memory-mib N] [--disk-mib N] [--json],
    /// scale [--fleets N] [--minutes N] [--released FILE] [--json],
    /// limits [--quick] [--seed N] [--json], limiter (only its simulation), incidents [--seed N] [--fleets N] [--hours N] [--outages N] [--kind NAME] [--json], --help
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Builds the benchmark and `exec`s it, so this returns only on failure.
///
/// # Errors
/// The build fails, or the system to compare with is not cached and there is no Go toolchain to build it.
pub fn run(args: &BenchArgs) -> Result<()> {
    let benchmark = args.arguments.first().map_or("", String::as_str);
    match benchmark {
        "judge" => return exec_simulation("krakend-judge-bench", &args.arguments[1..]),
        "edits" => return exec_edits(&args.arguments[1..]),
        "incidents" => return exec_simulation("krakend-incident-bench", &args.arguments[1..]),
        "limiter" => return exec_simulation("krakend-limiter-bench", &args.arguments[1..]),
        _ => {}
    }
    if args.arguments.iter().any(|it| it == "--help" || it == "-h") {
        return exec_help(&args.arguments);
    }
    let peer = match benchmark {
        "nodes" | "statistics" | "gateway" | "bad-days" | "soak" | "limits" | "storage"
        | "longevity" | "capacity" | "scale" => None,
        "gossip" => Some(ensure_peer(
            "memberlist",
            "memberlist to compare with",
            "server/tools/bench-memberlist",
        )?),
        _ => Some(ensure_peer(
            "etcd",
            "etcd to compare with",
            "server/tools/bench-etcd",
        )?),
    };
    let release = build::optimised_binaries(match benchmark {
        "gossip" | "statistics" => &["krakend-bench"],
        "scale" => &["krakend-bench", "krakend-cluster-manager"],
        "gateway" | "bad-days" | "soak" => &["krakend-bench", "krakend-node"],
        _ => &["krakend-bench", "krakend-node", "krakend-cluster-manager"],
    })?;
    let program = release.join("krakend-bench");
    let mut bench = Command::new(&program);
    if benchmark == "capacity" {
        // Its disks are mounted in a namespace, so that they disappear with the benchmark.
        bench = Command::new("unshare");
        bench.arg("--mount").arg(&program);
    }
    bench.args(&args.arguments);
    if matches!(
        benchmark,
        "group" | "nodes" | "limits" | "storage" | "longevity" | "capacity" | "scale"
    ) {
        if let Some(etcd) = peer {
            bench.arg("--etcd").arg(etcd);
        }
        if matches!(benchmark, "limits" | "longevity") {
            bench.arg("--node").arg(release.join("krakend-node"));
        }
        if benchmark == "limits" {
            bench
                .arg("--redis")
                .arg(REDIS.require()?.join(REDIS.program));
        }
        bench
            .arg("--manager")
            .arg(release.join("krakend-cluster-manager"));
        let is_dir_flag = |argument: &String| argument == "--dir" || argument.starts_with("--dir=");
        // Avoid the system's temporary directory: it is often in memory, where fsync never reaches a disk.
        if !args.arguments.iter().any(is_dir_flag) {
            bench.arg("--dir").arg(release.with_file_name("bench"));
        }
    } else if benchmark == "soak" {
        bench.arg("--node").arg(release.join("krakend-node"));
        bench
            .arg("--dir")
            .arg(release.with_file_name("bench-gateway"));
    } else if matches!(benchmark, "gateway" | "bad-days") {
        bench
            .arg("--node")
            .arg(release.join("krakend-node"))
            .arg("--dir")
            .arg(release.with_file_name("bench-gateway"));
        let mut programs = vec![
            ("--haproxy", HAPROXY.ensure()?),
            ("--krakend", krakend::ensure_v3()?),
        ];
        if benchmark == "gateway" {
            programs.extend([("--nginx", NGINX.ensure()?), ("--wrk", WRK.ensure()?)]);
        }
        for (name, program) in programs {
            if let Some(program) = program {
                bench.arg(name).arg(program);
            }
        }
    } else if let Some(memberlist) = peer {
        bench.arg("--memberlist").arg(memberlist);
    }
    // Replace this process, so that Ctrl-C goes directly to the benchmark, which has to clean up.
    let error = bench.exec();
    bail!("start {}: {error}", program.display())
}

/// Runs a benchmark that uses virtual time, for which the `release` profile is enough.
pub(crate) fn exec_simulation(package: &str, arguments: &[String]) -> Result<()> {
    let mut cargo = run::cargo_command();
    cargo.args(["run", "--locked", "--release", "--package"]);
    let error = cargo.args([package, "--"]).args(arguments).exec();
    bail!("start cargo: {error}")
}

/// Runs the suite of edits, also on the reference KrakenD if that can be built.
fn exec_edits(arguments: &[String]) -> Result<()> {
    let mut arguments = arguments.to_vec();
    arguments
        .extend(krakend::ensure_v2()?.map(|program| format!("--krakend={}", program.display())));
    exec_simulation("krakend-edit-bench", &arguments)
}

/// Prints the benchmark's help, which needs neither optimised binaries nor a system to compare with.
fn exec_help(arguments: &[String]) -> Result<()> {
    build::debug_binaries()?;
    let program = build::bin_dir()?.join("krakend-bench");
    let error = Command::new(&program).args(arguments).exec();
    bail!("start {}: {error}", program.display())
}

/// Returns the path of a Go program to compare with (etcd or memberlist), building it on first use.
fn ensure_peer(
    name: &'static str,
    description: &'static str,
    sources: &'static str,
) -> Result<PathBuf> {
    golang::ensure(&golang::GoProgram {
        name,
        description,
        sources,
        package: ".",
        flags: &[],
        environment: &[],
    })?
    .with_context(|| {
        format!("there is no go on the PATH to build {description}: install Go, then try again")
    })
}
