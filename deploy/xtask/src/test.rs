//! `cargo xtask test`: the quick tier, and with `--full` every other check on the same build. Also the
//! long runs of `e2e`, which have an optimised build. None of them modifies the sources.

mod quick;
mod tiers;

use std::ffi::OsString;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use krakend_web_build::{Artifact, bindgen_build_command, cache_dir, run_build};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::debian::{AGE, ALERTMANAGER, PROMETHEUS};
use crate::run::{self, TempDir};
use crate::{build, deploy_lint, krakend, nextest, prerequisites, setup, web};
use quick::SuiteChoice;

/// Options of `cargo xtask test`.
#[derive(Clone, Debug, clap::Args)]
pub struct TestArgs {
    /// Add linters, browser, real KrakenD, outside tools, simulations and fault runs
    #[arg(long)]
    full: bool,
    /// The quick tier has just passed: repeat only those of its suites that lacked a tool
    #[arg(long, requires = "full")]
    after_quick: bool,
}

/// Names the file to which tests append what they skip.
const SKIPS_VARIABLE: &str = "XTASK_SKIPS";

type Environment = Vec<(&'static str, OsString)>;

/// Runs the stages, and stops at the first that fails.
///
/// # Errors
/// A stage fails. The error names it.
pub fn run(args: &TestArgs) -> Result<()> {
    raise_open_file_limit();
    if !args.full {
        return run_quick();
    }
    let choice = if args.after_quick {
        SuiteChoice::Incomplete
    } else {
        SuiteChoice::All
    };
    with_skips_file(|skips_file| run_full(skips_file, choice))
}

/// Runs every test outside the quick tier on optimised programs, with the long ones and more seeds.
///
/// # Errors
/// A stage fails. The error names it.
pub fn run_long() -> Result<()> {
    raise_open_file_limit();
    prerequisites::for_build()?;
    prerequisites::for_editor()?;
    stage("tools and the optimised dashboard", || {
        run::concurrently(|| setup::ensure(true), web::build_for_release)
    })?;
    let mut cargo = build::workspace_command(&["--profile=full", "--bins", "--tests"]);
    stage("programs and tests", || run_build(&mut cargo, None))?;
    with_skips_file(|skips_file| {
        let mut environment = full_environment(skips_file)?;
        environment.push(("KRAKEND_SIM_TIMES", "5".into()));
        stage("tests", || {
            run_nextest("full", &tiers::beyond_quick_filterset(), environment)
        })
    })
}

/// Runs Clippy on the whole workspace, treating warnings as errors.
///
/// # Errors
/// There are warnings.
pub fn lint() -> Result<()> {
    clippy("-Dwarnings")
}

/// An ordinary user's soft limit is 1,024, and the tests of one executable share it.
fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        ..limit
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        eprintln!("tests may run out of open files: {error}");
    }
}

fn build_tests() -> Result<Vec<Artifact>> {
    stage("the demo's build", build::demo)?;
    let mut cargo = build::workspace_command(&["--tests"]);
    stage("building the tests", || run_build(&mut cargo, None))
}

fn run_quick() -> Result<()> {
    let artifacts = build_tests()?;
    // With CI=true, a test fails if an outside tool is missing.
    let environment = vec![("CI", "false".into())];
    stage("quick tests", || {
        quick::run(&artifacts, SuiteChoice::All, &environment)
    })?;
    eprintln!("\n{}", tiers::FULL_ADDS);
    Ok(())
}

fn run_full(skips_file: &Path, choice: SuiteChoice) -> Result<()> {
    prerequisites::for_editor()?;
    stage("format", || run::cargo(&["fmt", "--all", "--check"]))?;
    let artifacts = build_tests()?;
    stage("tools and linters", || {
        let tools = || setup::ensure(run::is_ci()).and_then(|()| deploy_lint::run());
        run::concurrently(tools, lint_sources)
    })?;
    let environment = full_environment(skips_file)?;
    // A failure in the first tier does not hide those in the second.
    let quick = stage("quick tests", || {
        quick::run(&artifacts, choice, &environment)
    });
    let others = stage("other tests", || {
        run_nextest("dev", &tiers::full_filterset(), environment)
    });
    if let (Err(error), Err(_)) = (&quick, &others) {
        eprintln!("{error:#}");
    }
    others.and(quick)
}

fn lint_sources() -> Result<()> {
    let own_compiler = concat!("rustc ", env!("CARGO_PKG_RUST_VERSION"), ".");
    let compiler = run::try_capture("rustc", &["--version"]).unwrap_or_default();
    // A newer compiler has new lints, which must not fail a user's run.
    let strictness = if run::is_ci() || compiler.starts_with(own_compiler) {
        "-Dwarnings"
    } else {
        "--cap-lints=warn"
    };
    clippy(strictness)?;
    // `cargo clippy` would check all of this crate's dependencies. So it is built with the driver, which
    // takes its arguments in this form.
    let mut bindgen = bindgen_build_command(&run::repo_root(), &cache_dir()?)?;
    bindgen
        .env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver")
        .env("CLIPPY_ARGS", format!("{strictness}__CLIPPY_HACKERY__"));
    run_build(&mut bindgen, None)?;
    krakend_web_build::type_check_editor(&run::repo_root())
}

fn clippy(strictness: &str) -> Result<()> {
    let targets = ["--locked", "--workspace", "--all-targets", "--keep-going"];
    run::run(
        run::cargo_command()
            .arg("clippy")
            .args(targets)
            .args(["--", strictness]),
    )
}

fn stage<T>(name: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    eprintln!("==> {name}");
    let result = work().with_context(|| format!("stage {name:?} failed"));
    eprintln!("==> {name}: {} s", started.elapsed().as_secs());
    result
}

fn full_environment(skips_file: &Path) -> Result<Environment> {
    let mut environment = vec![(SKIPS_VARIABLE, skips_file.into())];
    if let Some(krakend) = krakend::ensure_v2()? {
        environment.push(("KRAKEND_BIN", krakend.into()));
    }
    if let Some(krakend) = krakend::ensure_v3()? {
        environment.push(("KRAKEND3_BIN", krakend.into()));
    }
    if let Some(program) = ALERTMANAGER.ensure()? {
        environment.push(("ALERTMANAGER_BIN", program.into()));
    }
    if let Some(program) = AGE.ensure()? {
        environment.push(("AGE_BIN", program.into()));
    }
    if let Some(dir) = PROMETHEUS.ensure()?.as_deref().and_then(Path::parent) {
        environment.push(("PROMETHEUS_DIR", dir.into()));
    }
    Ok(environment)
}

fn run_nextest(profile: &str, filterset: &str, environment: Environment) -> Result<()> {
    let slots = 1 + 2 * std::thread::available_parallelism().map_or(2, usize::from);
    let mut command = run::in_repository(nextest::ensure()?);
    command
        .args(["nextest", "run", "--locked", "--workspace"])
        .args(["--cargo-profile", profile])
        .args(["--test-threads", &slots.to_string()])
        .args(["--filterset", filterset])
        .envs(environment);
    run::run(&mut command)
}

/// Runs `tests` with a file for their skips, and prints those.
fn with_skips_file(tests: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let dir = TempDir::new(&std::env::temp_dir(), "xtask")?;
    let skips_file = dir.path().join("skips");
    let result = tests(&skips_file);
    print_skipped(&std::fs::read_to_string(&skips_file).unwrap_or_default());
    result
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
