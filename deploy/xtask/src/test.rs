//! `cargo xtask test`: one gate that only reads, from the format to the scenario.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result};

use crate::{debian::PROMETHEUS, deploy_lint, krakend, nextest, run, setup, web};

/// Runs everything; stops at the first stage that fails.
///
/// # Errors
/// The stage that failed.
pub fn run() -> Result<()> {
    let skips_file = std::env::temp_dir().join(format!("xtask-skips-{}", std::process::id()));
    let result = run_stages(&skips_file);
    let skipped = std::fs::read_to_string(&skips_file).unwrap_or_default();
    // It is not there when nothing was skipped.
    let _ = std::fs::remove_file(&skips_file);
    print_skipped(&skipped);
    result
}

/// The linter over everything; a warning is an error.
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

/// Always of the whole workspace: another choice of packages would build dependencies again with other features.
fn build(targets: &str) -> Result<()> {
    let mut cargo = run::cargo_command();
    cargo.args(["build", "--locked", "--workspace", targets]);
    run::run(with_clippy(&mut cargo))
}

/// Has our crates compiled by the linter's own compiler, and warnings end the build. `cargo clippy` before it would look at all
/// dependencies once more, for minutes. Its programs are less optimised than rustc's, so nobody is given them.
fn with_clippy(cargo: &mut Command) -> &mut Command {
    cargo
        .env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver")
        // As `cargo clippy -- -D warnings` hands it over.
        .env("CLIPPY_ARGS", "-Dwarnings__CLIPPY_HACKERY__")
}

fn run_tests(skips_file: &Path) -> Result<()> {
    let threads = 2 * std::thread::available_parallelism().map_or(2, usize::from);
    let mut command = run::in_repository(nextest::ensure()?);
    with_clippy(&mut command)
        .args(["nextest", "run", "--locked", "--workspace"])
        .args(["--test-threads", &threads.to_string()])
        .env("XTASK_SKIPS", skips_file)
        // `cargo test` of one crate is to be over within a minute; this is the whole run.
        .env("KRAKEND_SIM_TIMES", "5");
    if let Some(krakend) = krakend::ensure()? {
        command.env("KRAKEND_BIN", krakend);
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
