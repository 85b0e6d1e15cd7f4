//! The binary behind `cargo xtask bench edits`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use krakend_edit_bench::{HELD_OUT, Suite, TUNING, measure};
use krakend_node::runtime::EngineSelection;

/// Runs bad and harmless edits through the checks and the canary. Exits with 1 if a goal is missed.
#[derive(Parser)]
struct EditBenchArguments {
    /// Run the suite that is kept out of tuning
    #[arg(long)]
    held_out: bool,
    /// Also run the suite on this KrakenD
    #[arg(long, value_name = "FILE")]
    krakend: Option<PathBuf>,
    /// The seed of the first edit's traffic
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// List what became of each edit
    #[arg(long)]
    list: bool,
    /// End with one line of JSON
    #[arg(long)]
    json: bool,
}

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let arguments = EditBenchArguments::parse();
    let suite = Suite::parse(if arguments.held_out { HELD_OUT } else { TUNING })?;
    let krakend = arguments.krakend.map(EngineSelection::Krakend);
    let mut reports = Vec::new();
    for engine in [EngineSelection::Embedded].into_iter().chain(krakend) {
        let report = measure(&suite, engine, arguments.seed).await?;
        if arguments.list {
            report.edits.iter().for_each(|edit| println!("{edit}"));
        }
        print!("{report}");
        reports.push(report);
    }
    if arguments.json {
        println!("{}", serde_json::to_string(&reports)?);
    }
    let meets_goals = reports.iter().all(|report| report.meets_goals());
    Ok(ExitCode::from(u8::from(!meets_goals)))
}
