//! `cargo xtask build`: the dashboard first, because the manager carries it inside.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::web::WebArgs;
use crate::{run, web};

/// What is built together, always: another choice would build dependencies again with other features.
pub const PACKAGES: [&str; 4] = [
    "krakend-cluster-manager",
    "krakend-node",
    "jepsen-like-tests",
    "krakend-bench",
];

/// What `cargo xtask build` was asked for.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct BuildArgs {
    /// For speed, with LTO, into target/dist; ends with the scenario of `demo --once` on what was built
    #[arg(long)]
    release: bool,
}

/// Builds the dashboard and the programs.
///
/// # Errors
/// A build fails, or the optimised programs fail the scenario.
pub fn run(args: &BuildArgs) -> Result<()> {
    web::run(&WebArgs::default())?;
    match args.release {
        false => debug_binaries(),
        true => {
            optimised_binaries(&PACKAGES)?;
            smoke_test()
        }
    }
}

/// Builds optimised programs alone.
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

/// Where optimised programs are.
///
/// # Errors
/// The system does not say where this program is.
pub fn optimised_dir() -> Result<PathBuf> {
    let debug = bin_dir()?;
    let target = debug.parent().context("the programs have no directory")?;
    Ok(target.join("dist"))
}

/// The tests run what is built without optimisation, and a compiler has been seen to optimise a condition away: so
/// what people run is tried as well.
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

/// Builds the programs alone.
///
/// # Errors
/// The build fails.
pub fn debug_binaries() -> Result<()> {
    let mut cargo = run::cargo_command();
    cargo.args(["build", "--locked", "--bins"]);
    for package in PACKAGES {
        cargo.args(["--package", package]);
    }
    run::run(&mut cargo)
}

/// Where the programs are: beside this one.
///
/// # Errors
/// The system does not say where this program is.
pub fn bin_dir() -> Result<PathBuf> {
    let current_exe = std::env::current_exe().context("find this program's own path")?;
    Ok(current_exe
        .parent()
        .context("this program has no directory")?
        .to_owned())
}
