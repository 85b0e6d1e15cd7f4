//! `cargo xtask sim`: simulates a group of managers, or sequences of changes, with one run for each seed.

use anyhow::Result;

use crate::{bench::exec_simulation, run};

/// What `cargo xtask sim` was asked for.
#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct SimArgs {
    #[command(subcommand)]
    other: Option<OtherSimulation>,
    /// How many seeds; without this 500, or one where a seed is named
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed. One seed alone is told event by event
    #[arg(long)]
    seed: Option<u64>,
    /// Show instead which seed finds each planted bug, and how
    #[arg(long, conflicts_with_all = ["seeds", "seed"])]
    planted: bool,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum OtherSimulation {
    /// Check sequences of publications, rollbacks and approvals against a model
    #[command(disable_help_flag = true)]
    Changes {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

/// Builds the simulation tests and runs them for each seed.
///
/// # Errors
/// The build fails, or a seed fails.
pub fn run(args: &SimArgs) -> Result<()> {
    if let Some(OtherSimulation::Changes { arguments }) = &args.other {
        return exec_simulation("krakend-change-sim", arguments);
    }
    let mut cargo = run::cargo_command();
    let test_filter = if args.planted {
        "simulation::tests::planted"
    } else {
        "simulation::tests::no_seed"
    };
    // Build as `e2e long-runs` does, so that nothing is built twice.
    cargo.args([
        "test",
        "--profile=full",
        "--locked",
        "--workspace",
        "--lib",
        "--quiet",
        "--",
        "--nocapture",
    ]);
    cargo.arg(test_filter);
    if let Some(seeds) = args.seeds {
        cargo.env("KRAKEND_SIM_SEEDS", seeds.to_string());
    }
    if let Some(seed) = args.seed {
        cargo.env("KRAKEND_SIM_SEED", seed.to_string());
    }
    run::run(&mut cargo)
}
