//! `cargo xtask build`: builds the dashboard and then the binaries, because the manager embeds the dashboard.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};
use krakend_web_build::{Artifact, DashboardOptions, run_build};

use crate::progress::{BuildPart, BuildProgress};
use crate::{prerequisites, run, web};

/// The packages that are built together for release. A different selection would rebuild dependencies with different features.
pub const PACKAGES: [&str; 4] = [
    "krakend-cluster-manager",
    "krakend-node",
    "krakend-scenario",
    "krakend-bench",
];

/// What `cargo xtask build` was asked for.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct BuildArgs {
    /// For speed, with LTO, into target/dist; ends with the scenario of `demo --once` on what was built
    #[arg(long)]
    release: bool,
}

/// Builds the dashboard and the binaries.
///
/// # Errors
/// A build fails, or the optimised binaries fail the demo scenario.
pub fn run(args: &BuildArgs) -> Result<()> {
    if args.release {
        web::build_for_release()?;
        optimised_binaries(&PACKAGES)?;
        smoke_test()
    } else {
        demo()?;
        debug_binaries()
    }
}

/// Builds the optimised binaries of `packages`, without building the dashboard.
///
/// # Errors
/// The build fails.
pub fn optimised_binaries(packages: &[&str]) -> Result<()> {
    let mut cargo = run::cargo_command();
    cargo.args(["build", "--locked", "--profile", "dist", "--bins"]);
    for package in packages {
        cargo.args(["--package", package]);
    }
    run::run(&mut cargo)
}

/// Returns the directory of the optimised binaries.
///
/// # Errors
/// The path of the current executable cannot be determined.
pub fn optimised_dir() -> Result<PathBuf> {
    let debug = bin_dir()?;
    let target = debug.parent().context("the programs have no directory")?;
    Ok(target.join("dist"))
}

/// Runs the demo scenario against the optimised binaries that users get. The tests only run unoptimised builds, and a compiler
/// has been seen to optimise a condition away.
fn smoke_test() -> Result<()> {
    let dir = optimised_dir()?;
    let mut scenario = Command::new(dir.join("scenario"));
    scenario.args(["--once", "--gateway", "embedded", "--bin-dir"]);
    eprintln!("trying the programs: managers, nodes and traffic, then faults");
    let status = scenario.arg(&dir).status();
    let status = status.with_context(|| format!("start {}", dir.join("scenario").display()))?;
    if !status.success() {
        bail!(
            "the programs in {} do not work: do not use them",
            dir.display()
        );
    }
    Ok(())
}

/// Returns a `cargo build` of `targets` that shares its dependencies with the tests.
///
/// Cargo unifies features over the selected packages, and includes dev-dependencies only if a test or
/// an example is selected. The workspace has no examples.
pub fn workspace_command(targets: &[&str]) -> Command {
    let mut cargo = run::cargo_command();
    cargo
        .args(["build", "--workspace", "--examples"])
        .args(targets);
    cargo
}

/// Builds the debug binaries, without building the dashboard.
///
/// # Errors
/// The build fails.
pub fn debug_binaries() -> Result<()> {
    run_build(&mut workspace_command(&["--bins"]), None).map(drop)
}

/// Builds the dashboard, both programs and the scenario, unoptimised.
///
/// # Errors
/// A prerequisite is missing, or a build fails.
pub fn demo() -> Result<()> {
    prerequisites::for_build()?;
    let root = run::repo_root();
    BuildProgress::show(|progress| {
        let dashboard = || {
            let record =
                |artifact: &Artifact| progress.lock().record(BuildPart::Dashboard, artifact);
            let options = DashboardOptions {
                quick: true,
                force: false,
                observer: Some(&record),
            };
            krakend_web_build::build(&root, &root.join("web/dist"), options)?;
            progress.lock().finish(BuildPart::Dashboard);
            Ok(())
        };
        let record = |artifact: &Artifact| progress.lock().record(BuildPart::Programs, artifact);
        let mut node = workspace_command(&["--bin=krakend-node"]);
        let mut built = Vec::new();
        run::concurrently(dashboard, || {
            built = run_build(&mut node, Some(&record))?;
            Ok(())
        })?;
        // The manager embeds the dashboard. Its build reports the crates that it shares with the node again.
        let record_new = |artifact: &Artifact| {
            if !artifact.fresh
                || built
                    .iter()
                    .all(|other| other.package_id != artifact.package_id)
            {
                record(artifact);
            }
        };
        let mut manager = workspace_command(&["--bin=krakend-cluster-manager", "--bin=scenario"]);
        run_build(&mut manager, Some(&record_new)).map(drop)
    })
}

/// Returns the directory of the debug binaries, which is that of the current executable.
///
/// # Errors
/// The path of the current executable cannot be determined.
pub fn bin_dir() -> Result<PathBuf> {
    let current_exe = std::env::current_exe().context("find this program's own path")?;
    Ok(current_exe
        .parent()
        .context("this program has no directory")?
        .to_owned())
}
