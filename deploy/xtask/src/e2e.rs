//! `cargo xtask e2e`: runs what we ship on a real Kubernetes, Docker Compose or systemd, or with a real Keycloak.
//!
//! For a platform, the command fetches the tools, builds images or packages, and starts itself again inside `deploy/e2e/sandbox.sh`. There it
//! starts the platform and goes through the scenario. Everything ends with that process, whatever the outcome.

mod artifacts;
mod compose;
mod http;
mod images;
mod keycloak;
mod krakend_specs;
mod kubernetes;
mod load;
mod report;
mod shell;
mod systemd;
mod tools;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::build;
use crate::run::{self, TempDir};
use artifacts::ArtifactSource;
use report::ScenarioReport;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DeploymentPlatform {
    Kubernetes(kubernetes::IpFamilies),
    Compose,
    Systemd,
}

#[derive(Clone, Debug, clap::Subcommand)]
pub enum E2eScenario {
    /// The Helm chart on real pods, under load
    Kubernetes(KubernetesArgs),
    /// The images and the Compose file on a Docker engine
    Compose(SandboxArgs),
    /// The Debian packages on two machines with systemd
    Systemd(SandboxArgs),
    /// A browser signs in at Keycloak; needs Java 25 and Maven, but not root
    SignIn,
    /// KrakenD's own specs on KrakenD 3, on a node in front of it, and on the embedded gateway; needs Go
    KrakendSpecs,
    /// The tests beyond the quick tier on optimised programs, with long simulations and fault runs
    LongRuns,
}

#[derive(Clone, Debug, clap::Args)]
pub struct KubernetesArgs {
    /// The cluster's IP families; the first is the primary one
    #[arg(long, value_enum, default_value = "ipv6")]
    ip_families: kubernetes::IpFamilies,
    #[command(flatten)]
    sandbox: SandboxArgs,
}

#[derive(Clone, Debug, clap::Args)]
pub struct SandboxArgs {
    /// Take the programs in this directory, and build none; images need them linked statically
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Take the files that `cargo xtask release` wrote
    #[arg(long, conflicts_with = "programs")]
    release: bool,
    /// End with one line of JSON on standard output
    #[arg(long)]
    json: bool,
    /// Stay in the sandbox after the scenario, until Ctrl-C, to look around with nsenter
    #[arg(long)]
    hold: bool,
    /// Set for the process inside the sandbox
    #[arg(long, hide = true)]
    inside: bool,
}

/// Runs one scenario.
///
/// # Errors
/// Not root, a tool is missing, or a step fails.
pub fn run(scenario: &E2eScenario) -> Result<()> {
    match scenario {
        E2eScenario::Kubernetes(args) => run_in_sandbox(
            DeploymentPlatform::Kubernetes(args.ip_families),
            &args.sandbox,
        ),
        E2eScenario::Compose(args) => run_in_sandbox(DeploymentPlatform::Compose, args),
        E2eScenario::Systemd(args) => run_in_sandbox(DeploymentPlatform::Systemd, args),
        E2eScenario::SignIn => keycloak::run(),
        E2eScenario::KrakendSpecs => krakend_specs::run(),
        E2eScenario::LongRuns => crate::test::run_long(),
    }
}

fn run_in_sandbox(platform: DeploymentPlatform, args: &SandboxArgs) -> Result<()> {
    if args.inside {
        return run_scenario(platform, args);
    }
    let is_root = run::try_capture("id", &["-u"]).as_deref() == Some("0");
    ensure!(is_root, "this needs root, to create namespaces and cgroups");
    let environment = tools::environment(platform)?;
    let artifacts = match &args.programs {
        Some(dir) => ArtifactSource::Programs(std::path::absolute(dir)?),
        None if args.release => ArtifactSource::Release,
        None => ArtifactSource::Programs(build::release()?),
    };
    let state = TempDir::new(&std::env::temp_dir(), "krakend-e2e")?;
    match platform {
        DeploymentPlatform::Kubernetes(_) => kubernetes::prepare(&artifacts, state.path())?,
        DeploymentPlatform::Compose => compose::prepare(&artifacts, state.path())?,
        DeploymentPlatform::Systemd => systemd::prepare(&artifacts, state.path())?,
    }

    let mut sandbox = Command::new(script_path("sandbox.sh"));
    sandbox
        .arg(state.path())
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .arg("--inside")
        // Keeps kubectl, Helm and Docker away from the user's clusters, engines, proxies and settings.
        .env_clear()
        .envs(environment)
        .env("CARGO_MANIFEST_DIR", run::repo_root().join("deploy/xtask"))
        .env("HOME", state.path())
        .env("KUBECONFIG", state.path().join("kubeconfig"))
        .env("DOCKER_CONFIG", state.path().join(".docker"))
        .env("DOCKER_HOST", "unix:///run/docker.sock");
    if run::run(&mut sandbox).is_ok() {
        return Ok(());
    }
    let logs = save_logs(state.path())?;
    anyhow::bail!("the scenario failed; logs are in {}", logs.display())
}

fn run_scenario(platform: DeploymentPlatform, args: &SandboxArgs) -> Result<()> {
    let mut report = ScenarioReport::default();
    let outcome = match platform {
        DeploymentPlatform::Kubernetes(families) => kubernetes::run(&mut report, families),
        DeploymentPlatform::Compose => compose::run(&mut report),
        DeploymentPlatform::Systemd => systemd::run(&mut report),
    };
    report.print(&outcome, args.json);
    if args.hold {
        let state = std::env::current_dir()?;
        eprintln!("holding the sandbox in {}; Ctrl-C ends it", state.display());
        loop {
            std::thread::park();
        }
    }
    outcome
}

fn save_logs(state: &Path) -> Result<PathBuf> {
    let saved = run::repo_root()
        .join("test-output")
        .join(state.file_name().context("no name")?);
    std::fs::create_dir_all(&saved)?;
    run::run(
        Command::new("cp")
            .arg("-r")
            .arg(state.join("log/."))
            .arg(&saved),
    )?;
    Ok(saved)
}

fn script_path(name: &str) -> PathBuf {
    run::repo_root().join("deploy/e2e").join(name)
}
