//! `cargo xtask fuzz`: runs the targets of `server/tools/fuzz` under libFuzzer.

use std::num::NonZeroUsize;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;

use crate::{build, run};

const TARGETS: [&str; 11] = [
    "request",
    "response",
    "chunked",
    "http2",
    "json",
    "markup",
    "token",
    "configuration",
    "template",
    "gob",
    "limiter",
];

#[derive(Clone, Debug, clap::Args)]
pub struct FuzzArgs {
    /// The targets to run [default: all]
    #[arg(value_parser = TARGETS)]
    targets: Vec<String>,
    /// Seconds for each target
    #[arg(long, default_value_t = 600)]
    seconds: u32,
    /// Targets at a time [default: one for each core]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
}

/// Runs the fuzz targets. Each corpus stays in `target/fuzz` for the next run, next to the target's log and failing inputs.
///
/// # Errors
/// The build fails, or a target finds a bug.
pub fn run(args: &FuzzArgs) -> Result<()> {
    let mut cargo = run::cargo_command();
    cargo.args([
        "build",
        "--locked",
        "--release",
        "--package",
        "krakend-fuzz",
        "--features",
        "libfuzzer",
    ]);
    run::run(cargo.env(
        "RUSTC_WORKSPACE_WRAPPER",
        run::repo_root().join("server/tools/fuzz/instrument.sh"),
    ))?;
    let bin_dir = build::bin_dir()?;
    let (program, dir) = (
        bin_dir.with_file_name("release").join("krakend-fuzz"),
        bin_dir.with_file_name("fuzz"),
    );
    let is_selected =
        |name: &&str| args.targets.is_empty() || args.targets.iter().any(|it| it == name);
    let queue = Mutex::new(TARGETS.into_iter().filter(is_selected));
    let next = || queue.lock().next();
    let errors = Mutex::new(Vec::new());
    let jobs = args.jobs.or(std::thread::available_parallelism().ok());
    std::thread::scope(|scope| {
        for _ in 0..jobs.map_or(1, NonZeroUsize::get) {
            scope.spawn(|| {
                while let Some(name) = next() {
                    if let Err(error) = fuzz(&program, name, &dir.join(name), args.seconds) {
                        errors.lock().push(format!("{name}: {error:#}"));
                    }
                }
            });
        }
    });
    let errors = errors.into_inner();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

fn fuzz(program: &Path, name: &str, dir: &Path, seconds: u32) -> Result<()> {
    let (corpus, log) = (dir.join("corpus"), dir.join("log"));
    std::fs::create_dir_all(&corpus).with_context(|| format!("make {}", corpus.display()))?;
    let status = Command::new(program)
        .env("FUZZ_TARGET", name)
        .env("FUZZ_CORPUS", &corpus)
        .current_dir(dir)
        .args([
            &format!("-max_total_time={seconds}"),
            "-timeout=20",
            "-max_len=8192",
            "corpus",
        ])
        .stderr(std::fs::File::create(&log)?)
        .status()?;
    ensure!(
        status.success(),
        "it found a fault; {} names the input",
        log.display()
    );
    let text = String::from_utf8_lossy(&std::fs::read(&log)?).into_owned();
    println!("{name}: {}", text.lines().last().unwrap_or_default());
    Ok(())
}
