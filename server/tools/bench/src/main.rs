//! The `krakend-bench` binary, which `cargo xtask bench` runs.

// The futures of the benchmarks that run openraft are deeply nested.
#![recursion_limit = "256"]

use std::process::ExitCode;

use clap::Parser;
use krakend_bench::args::{BenchArguments, BenchCommand};

#[tokio::main]
async fn main() -> ExitCode {
    let result = match BenchArguments::parse().what {
        BenchCommand::Group(arguments) => krakend_bench::group::run(&arguments).await,
        BenchCommand::Nodes(arguments) => krakend_bench::nodes::run(&arguments).await,
        BenchCommand::Statistics(arguments) => krakend_bench::statistics::run(&arguments),
        BenchCommand::Storage(arguments) => krakend_bench::storage::run(&arguments).await,
        BenchCommand::Scale(arguments) => krakend_bench::scale::run(&arguments).await,
        BenchCommand::Longevity(arguments) => krakend_bench::longevity::run(&arguments).await,
        BenchCommand::Capacity(arguments) => krakend_bench::capacity::run(&arguments).await,
        BenchCommand::Bare(arguments) => krakend_bench::bare::serve(&arguments).await,
        BenchCommand::Fill(arguments) => krakend_bench::nodes::fill(&arguments).await,
        BenchCommand::Gateway(arguments) => krakend_bench::gateway::run(&arguments).await,
        BenchCommand::BadDays(arguments) => krakend_bench::bad_days::run(&arguments).await,
        BenchCommand::Soak(arguments) => krakend_bench::soak::run(&arguments).await,
        BenchCommand::BareProxy(arguments) => krakend_bench::gateway::serve(&arguments).await,
        BenchCommand::Limits(arguments) => krakend_bench::limits::run(&arguments).await,
        BenchCommand::RedisProxy(arguments) => {
            krakend_bench::limits::redis_proxy::serve(&arguments).await
        }
        BenchCommand::Gossip(arguments) => krakend_bench::gossip::run(&arguments).await,
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
