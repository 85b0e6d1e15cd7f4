//! `cargo xtask demo`: sets everything up, then replaces this process with the demo scenario.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{build, krakend};

const NO_KRAKEND_MESSAGE: &str =
    "found neither krakend nor Go to build it: install one of them, or use --gateway embedded";

/// What `cargo xtask demo` was asked for.
#[derive(Clone, Debug, clap::Args)]
pub struct DemoArgs {
    /// What serves the traffic [default: a real KrakenD if one is installed, else embedded]
    #[arg(long, value_enum)]
    gateway: Option<GatewayKind>,
    /// Nodes to start; the licence is for exactly as many
    #[arg(long, default_value_t = 3)]
    nodes: u16,
    /// New or empty directory for data, logs and screenshots [default: a temporary one]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Go through the scenario by itself: one line a step, one line of JSON at the end, exit 0 or 1
    #[arg(long)]
    once: bool,
    /// Start a company's installation: two fleets, five teams, 152 endpoints, 40 API keys, and changes to review
    #[arg(long, conflicts_with_all = ["once", "gateway"])]
    company: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum GatewayKind {
    Krakend,
    Embedded,
}

/// Builds the scenario and `exec`s it, so this returns only on failure.
///
/// # Errors
/// A tool is missing or a build fails.
pub fn run(args: &DemoArgs) -> Result<()> {
    let bin_dir = build::bin_dir()?;
    let krakend = match args.gateway {
        Some(GatewayKind::Krakend) => match krakend::find_installed() {
            Some(installed) => Some(installed),
            None => Some(krakend::ensure_v3()?.context(NO_KRAKEND_MESSAGE)?),
        },
        Some(GatewayKind::Embedded) => None,
        None if args.company => None,
        None => krakend::find_installed(),
    };
    let gateway = krakend.as_ref().map_or("embedded", |_| "krakend");
    eprintln!("Building the dashboard and the programs. Only the first run takes long.");
    build::demo()?;
    let mut scenario = Command::new(bin_dir.join("scenario"));
    scenario
        .args([
            "--gateway",
            gateway,
            "--nodes",
            &args.nodes.to_string(),
            "--bin-dir",
        ])
        .arg(&bin_dir);
    if let Some(krakend) = &krakend {
        scenario.arg("--krakend-bin").arg(krakend);
    }
    if let Some(dir) = &args.dir {
        scenario.arg("--dir").arg(dir);
    }
    if args.once {
        scenario.arg("--once");
    }
    if args.company {
        scenario.arg("--company");
    }
    // Replace this process, so that Ctrl-C goes directly to the scenario, which has to clean up.
    let error = scenario.exec();
    bail!("start {}: {error}", bin_dir.join("scenario").display())
}
