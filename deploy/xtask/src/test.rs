//! `cargo xtask test`: runs every check, from formatting to the scenario tests, without modifying the sources.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result};

use crate::{
    debian::{ALERTMANAGER, PROMETHEUS},
    deploy_lint, krakend, nextest, run, setup, web,
};

/// Runs all stages, and stops at the first that fails.
///
/// # Errors
/// A stage fails. The error names it.
pub fn run() -> Result<()> {
    let skips_file = std::env::temp_dir().join(format!("xtask-skips-{}", std::process::id()));
    let result = run_stages(&skips_file);
    let skipped = std::fs::read_to_string(&skips_file).unwrap_or_default();
    // The file does not exist if no test was skipped.
    let _ = std::fs::remove_file(&skips_file);
    print_skipped(&skipped);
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

fn run_stages(skips_file: &Path) -> Result<()> {
    let stages: [(&str, &dyn Fn() -> Result<()>); 6] = [
        ("what is needed", &|| setup::ensure(run::is_ci())),
        ("format", &|| run::cargo(&["fmt", "--all", "--check"])),
        ("chart and scripts", &deploy_lint::run),
        ("dashboard and gateway", &|| {
            web::build_alongside(|| build("--test=gateway"))
        }),
        ("programs and tests, with the linter", &|| {
            build("--all-targets")
        }),
        ("tests", &|| run_tests(skips_file)),
    ];
    for (index, (name, stage)) in stages.iter().enumerate() {
        let start = Instant::now();
        eprintln!("[{}/{}] {name}", index + 1, stages.len());
        stage().with_context(|| format!("stage {:?} failed", *name))?;
        eprintln!(
            "[{}/{}] {name}: {:.0} s",
            index + 1,
            stages.len(),
            start.elapsed().as_secs_f32()
        );
    }
    Ok(())
}

/// Builds `targets`, always for the whole workspace. A different package selection would rebuild dependencies with different
/// features.
fn build(targets: &str) -> Result<()> {
    let mut cargo = run::cargo_command();
    cargo.args(["build", "--locked", "--workspace", targets]);
    run::run(with_clippy(&mut cargo))
}

/// Compiles our crates with `clippy-driver` and fails the build on warnings. A separate `cargo clippy` run would check all
/// dependencies again, which takes minutes. The resulting binaries are less optimised than rustc's, so they are never shipped.
fn with_clippy(cargo: &mut Command) -> &mut Command {
    cargo
        .env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver")
        // This is how `cargo clippy -- -D warnings` passes its arguments to the driver.
        .env("CLIPPY_ARGS", "-Dwarnings__CLIPPY_HACKERY__")
}

fn run_tests(skips_file: &Path) -> Result<()> {
    let threads = 2 * std::thread::available_parallelism().map_or(2, usize::from);
    let mut command = run::in_repository(nextest::ensure()?);
    with_clippy(&mut command)
        .args(["nextest", "run", "--locked", "--workspace"])
        .args(["--test-threads", &threads.to_string()])
        .env("XTASK_SKIPS", skips_file)
        // The full test run simulates five times as many seeds as the default, which is sized so that `cargo test` of one crate
        // ends within a minute.
        .env("KRAKEND_SIM_TIMES", "5");
    if let Some(krakend) = krakend::ensure()? {
        command.env("KRAKEND_BIN", krakend);
    }
    if let Some(program) = ALERTMANAGER.ensure()? {
        command.env("ALERTMANAGER_BIN", program);
    }
    let program = PROMETHEUS.ensure()?;
    if let Some(dir) = program.as_deref().and_then(Path::parent) {
        command.env("PROMETHEUS_DIR", dir);
    }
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
