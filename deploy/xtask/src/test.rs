//! `cargo xtask test`: the quick tier, and with `--full` every other check. Neither modifies the sources.

mod quick;
mod tiers;

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result};
use krakend_web_build::{bindgen_build_command, cache_dir, run_build};

use crate::debian::{ALERTMANAGER, PROMETHEUS};
use crate::run::{self, TempDir};
use crate::{build, deploy_lint, krakend, nextest, prerequisites, setup, web};

/// Options of `cargo xtask test`.
#[derive(Clone, Debug, clap::Args)]
pub struct TestArgs {
    /// Add linters, browser, real KrakenD, outside tools, long simulations and fault runs
    #[arg(long)]
    full: bool,
}

type Environment = Vec<(&'static str, OsString)>;

/// Runs the stages, and stops at the first that fails.
///
/// # Errors
/// A stage fails. The error names it.
pub fn run(args: &TestArgs) -> Result<()> {
    if !args.full {
        return run_quick();
    }
    let dir = TempDir::new(&std::env::temp_dir(), "xtask")?;
    let skips_file = dir.path().join("skips");
    let result = run_full(&skips_file);
    print_skipped(&std::fs::read_to_string(&skips_file).unwrap_or_default());
    result
}

/// Runs Clippy on the whole workspace, treating warnings as errors.
///
/// # Errors
/// There are warnings.
pub fn lint() -> Result<()> {
    run::cargo(&[
        "clippy",
        "--locked",
        "--workspace",
        "--all-targets",
        "--",
        "-D",
        "warnings",
    ])
}

fn run_quick() -> Result<()> {
    stage("the demo's build", build::demo)?;
    let mut cargo = build::workspace_command(&["--tests"]);
    let artifacts = stage("building the tests", || run_build(&mut cargo, None))?;
    // With CI=true, a test fails if an outside tool is missing.
    stage("quick tests", || {
        quick::run(&artifacts, &vec![("CI", "false".into())])
    })?;
    eprintln!("\n{}", tiers::FULL_ADDS);
    Ok(())
}

fn run_full(skips_file: &Path) -> Result<()> {
    prerequisites::for_build()?;
    prerequisites::for_editor()?;
    stage("format", || run::cargo(&["fmt", "--all", "--check"]))?;
    let compile = |targets: &[&str]| {
        let mut cargo = build::workspace_command(targets);
        run_build(
            with_clippy(cargo.args(["--profile=full", "--keep-going"])),
            None,
        )
    };
    stage("tools, chart, scripts, dashboard and node", || {
        let tools = || setup::ensure(run::is_ci()).and_then(|()| deploy_lint::run());
        let dashboard = || web::run(&web::WebArgs::default()).and_then(|()| lint_bindgen());
        let node = || compile(&["--test=gateway", "--test=runtime"]).map(drop);
        run::concurrently(tools, || run::concurrently(dashboard, node))
    })?;
    let artifacts = stage("programs and tests, with the linter", || {
        compile(&["--bins", "--tests"])
    })?;
    let environment = full_environment(skips_file)?;
    // A failure in the first tier does not hide those in the second.
    let quick = stage("quick tests", || quick::run(&artifacts, &environment));
    stage("other tests", || run_other_tests(environment)).and(quick)
}

fn lint_bindgen() -> Result<()> {
    let mut cargo = bindgen_build_command(&run::repo_root(), &cache_dir()?)?;
    run_build(with_clippy(&mut cargo), None).map(drop)
}

fn stage<T>(name: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    eprintln!("==> {name}");
    let result = work().with_context(|| format!("stage {name:?} failed"));
    eprintln!("==> {name}: {} s", started.elapsed().as_secs());
    result
}

/// Compiles our crates with `clippy-driver`, because a separate `cargo clippy` would check all
/// dependencies again. The resulting binaries are less optimised than rustc's, so they are never shipped.
pub fn with_clippy(cargo: &mut Command) -> &mut Command {
    let own_compiler = concat!("rustc ", env!("CARGO_PKG_RUST_VERSION"), ".");
    let compiler = run::try_capture("rustc", &["--version"]).unwrap_or_default();
    // A newer compiler has new lints, which must not fail a user's run.
    let arguments = if run::is_ci() || compiler.starts_with(own_compiler) {
        "-Dwarnings__CLIPPY_HACKERY__"
    } else {
        "--cap-lints=warn__CLIPPY_HACKERY__"
    };
    // This is how `cargo clippy` passes its arguments to the driver.
    cargo
        .env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver")
        .env("CLIPPY_ARGS", arguments)
}

fn full_environment(skips_file: &Path) -> Result<Environment> {
    let mut environment = vec![
        ("XTASK_SKIPS", skips_file.into()),
        ("KRAKEND_SIM_TIMES", "5".into()),
    ];
    if let Some(krakend) = krakend::ensure()? {
        environment.push(("KRAKEND_BIN", krakend.into()));
    }
    if let Some(program) = ALERTMANAGER.ensure()? {
        environment.push(("ALERTMANAGER_BIN", program.into()));
    }
    if let Some(dir) = PROMETHEUS.ensure()?.as_deref().and_then(Path::parent) {
        environment.push(("PROMETHEUS_DIR", dir.into()));
    }
    Ok(environment)
}

fn run_other_tests(environment: Environment) -> Result<()> {
    let slots = 1 + 2 * std::thread::available_parallelism().map_or(2, usize::from);
    let mut command = run::in_repository(nextest::ensure()?);
    with_clippy(&mut command)
        .args([
            "nextest",
            "run",
            "--locked",
            "--workspace",
            "--cargo-profile=full",
        ])
        .args(["--test-threads", &slots.to_string()])
        .args(["--filterset", &tiers::full_only_filterset()])
        .envs(environment);
    run::run(&mut command)
}

fn print_skipped(skipped: &str) {
    let mut reasons: Vec<&str> = skipped.lines().collect();
    reasons.sort_unstable();
    reasons.dedup();
    if reasons.is_empty() {
        eprintln!("skipped: nothing");
    }
    for reason in reasons {
        eprintln!("skipped: {reason}");
    }
}
