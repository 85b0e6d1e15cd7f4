//! The binary behind `cargo xtask bench limiter`.

use std::process::ExitCode;

use clap::Parser;
use krakend_limiter_bench::{LimiterBenchOptions, measure};

/// Compares simulated fleets with one ideal token bucket. Exits with 1 if a goal is missed.
#[derive(Parser)]
struct LimiterBenchArguments {
    #[command(flatten)]
    options: LimiterBenchOptions,
    /// End with one line of JSON
    #[arg(long)]
    json: bool,
}

fn main() -> Result<ExitCode, serde_json::Error> {
    let arguments = LimiterBenchArguments::parse();
    let report = measure(arguments.options);
    print!("{report}");
    if arguments.json {
        println!("{}", serde_json::to_string(&report)?);
    }
    Ok(ExitCode::from(u8::from(!report.meets_goals())))
}
