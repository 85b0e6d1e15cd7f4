//! The binary behind `cargo xtask bench judge`.

use std::process::ExitCode;

use clap::Parser;
use krakend_judge_bench::{JudgeBenchOptions, measure};

/// Runs harmless and bad rollouts through the judge in virtual time. Exits with 1 if a goal is missed.
#[derive(Parser)]
struct JudgeBenchArguments {
    #[command(flatten)]
    options: JudgeBenchOptions,
    /// End with one line of JSON
    #[arg(long)]
    json: bool,
}

fn main() -> Result<ExitCode, serde_json::Error> {
    let arguments = JudgeBenchArguments::parse();
    let report = measure(arguments.options);
    print!("{report}");
    if arguments.json {
        println!("{}", serde_json::to_string(&report)?);
    }
    Ok(ExitCode::from(u8::from(!report.meets_goals())))
}
