//! The tool behind `cargo xtask`.

mod axe;
mod bench;
mod build;
mod conda;
mod contract;
mod debian;
mod demo;
mod deploy_lint;
mod e2e;
mod fuzz;
mod golang;
mod image;
mod jepsen;
mod krakend;
mod nextest;
mod openapi;
mod package;
mod run;
mod setup;
mod sim;
mod test;
mod web;

use anyhow::Result;
use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(
    name = "cargo xtask",
    about = "Builds, runs and tests the cluster manager"
)]
struct Cli {
    #[command(subcommand)]
    command: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Install what is missing, and build the reference KrakenD where there is Go
    Setup,
    /// Build the dashboard and the programs
    Build(build::BuildArgs),
    /// Build for release, and make Debian packages and an archive of the programs in target/packages
    Package(package::PackageArgs),
    /// Build static programs for release, and write a container image of each into target/images; needs no Docker
    Image(image::ImageArgs),
    /// Build the dashboard into web/dist
    Web(web::WebArgs),
    /// Build everything, start managers, nodes and traffic, and say what to try; with --once go through the scenario
    Demo(demo::DemoArgs),
    /// Build everything and treat a group of real managers badly: partitions, kills, pauses; exit 0 or 1
    Jepsen(jepsen::JepsenArgs),
    /// Live through seeds in a simulated world: managers in one process, with partitions, crashes and power losses
    Sim(sim::SimArgs),
    /// Build for release and measure against peers: `bench group` for three managers against three etcd members
    Bench(bench::BenchArgs),
    /// Run the parsers of outside input under libFuzzer; needs a C++ compiler
    Fuzz(fuzz::FuzzArgs),
    /// Write the API's description, openapi.json, as the code has it
    Openapi,
    /// Run every test, the formatter's and the linter's included
    Test,
    /// Run what we ship on a real Kubernetes, Docker Compose or systemd, in namespaces of its own; needs root
    E2e(e2e::E2eArgs),
    /// Check the Helm chart and the shell scripts
    LintDeploy,
    /// Format all code
    Fmt,
    /// Run the linter; a warning is an error
    Lint,
}

fn main() -> Result<()> {
    match Cli::parse().command {
        Task::Setup => setup::run(),
        Task::Build(args) => build::run(&args),
        Task::Package(args) => package::run(&args),
        Task::Image(args) => image::run(&args),
        Task::Web(args) => web::run(&args),
        Task::Demo(args) => demo::run(&args),
        Task::Jepsen(args) => jepsen::run(&args),
        Task::Sim(args) => sim::run(&args),
        Task::Bench(args) => bench::run(&args),
        Task::Fuzz(args) => fuzz::run(&args),
        Task::Openapi => openapi::run(),
        Task::Test => test::run(),
        Task::E2e(args) => e2e::run(&args),
        Task::LintDeploy => deploy_lint::run(),
        Task::Fmt => run::cargo(&["fmt", "--all"]),
        Task::Lint => test::lint(),
    }
}
