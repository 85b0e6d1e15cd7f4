//! `cargo xtask lint-deploy`: checks the Helm chart, the shell scripts, the workflow and the notices without a cluster. Part of `cargo xtask test --full`.

mod rendering;
mod reused_values;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::build::PROGRAMS;
use crate::conda::CondaEnvironment;
use crate::image::VERSION;
use crate::run::{self, TempDir};

pub const CHART: &str = "deploy/helm/krakend-cluster";
pub const LINTERS: CondaEnvironment = CondaEnvironment {
    name: "helm",
    packages: &["kubernetes-helm=4.2", "shellcheck=0.11", "actionlint=1.7"],
};
/// This validator ships with the Kubernetes schemas, so it works offline.
const VALIDATOR: &str = "kubernetes-validate==1.37.0";
/// The oldest Kubernetes release that the chart supports, and the release that `e2e kubernetes` runs.
const KUBERNETES_VERSIONS: [&str; 2] = ["1.27", "1.34"];
const CUSTOM_KINDS: [&str; 2] = ["ServiceMonitor", "Route"];
const WORKFLOWS: [&str; 2] = [
    ".github/workflows/ci.yml",
    ".github/workflows/advisories.yml",
];
const VALUES_FILES: [&str; 3] = [
    "ci/minimal-values.yaml",
    "ci/full-values.yaml",
    "ci/gateways-only-values.yaml",
];

/// Runs every check.
///
/// # Errors
/// A check fails; with `CI=true` also if a tool cannot be installed.
pub fn run() -> Result<()> {
    check_versions()?;
    crate::notices::check()?;
    let installed = LINTERS.ensure()?;
    let find = |name: &str| match &installed {
        Some(dir) => Some(dir.join(name)),
        None => run::find_on_path(name),
    };
    match find("shellcheck") {
        Some(shellcheck) => check_scripts(&shellcheck)?,
        None => skip("shell scripts: there is neither shellcheck nor micromamba")?,
    }
    match find("actionlint").zip(find("shellcheck")) {
        Some((actionlint, shellcheck)) => {
            let mut lint = run::in_repository(actionlint);
            run::run(lint.arg("-shellcheck").arg(shellcheck).args(WORKFLOWS))?;
        }
        None => skip("the workflow: there is neither actionlint nor micromamba")?,
    }
    let Some(helm) = find("helm").map(HelmCli) else {
        return skip("the Helm chart: there is neither helm nor micromamba");
    };
    for values in VALUES_FILES {
        run::capture(
            helm.command()
                .args(["lint", "--strict", ".", "--values", values]),
        )?;
    }
    rendering::check(&helm)?;
    reused_values::check(&helm)?;
    match ensure_validator()? {
        Some(validator) => check_schemas(&helm, &validator),
        None => skip("the chart's objects against Kubernetes' schemas: there is no python3"),
    }
}

struct HelmCli(PathBuf);

impl HelmCli {
    fn command(&self) -> Command {
        let mut command = Command::new(&self.0);
        command.current_dir(run::repo_root().join(CHART));
        command
    }

    fn render(&self, values: &str, arguments: &[&str]) -> Result<String> {
        let mut command = self.command();
        command.args(["template", "krakend", ".", "--values", values]);
        run::capture(command.args(arguments))
    }
}

fn skip(reason: &str) -> Result<()> {
    ensure!(
        !run::is_ci(),
        "cannot check {reason}; with CI=true that is a failure"
    );
    eprintln!("skipped: {reason}");
    Ok(())
}

/// Chart and Compose file must name the images that `cargo xtask image` writes.
fn check_versions() -> Result<()> {
    let compose = PROGRAMS.map(|program| format!("image: {program}:{VERSION}\n"));
    let chart = [
        format!("\nversion: {VERSION}\n"),
        format!("\nappVersion: {VERSION}\n"),
    ];
    let files = [
        ("deploy/compose/compose.yaml".to_owned(), compose),
        (format!("{CHART}/Chart.yaml"), chart),
    ];
    for (file, lines) in files {
        let text = std::fs::read_to_string(run::repo_root().join(&file))?;
        for line in lines {
            ensure!(text.contains(&line), "{file} lacks `{}`", line.trim());
        }
    }
    Ok(())
}

fn check_scripts(shellcheck: &Path) -> Result<()> {
    let mut find = run::in_repository("find");
    find.args([
        "deploy",
        "-type",
        "f",
        "(",
        "-name",
        "*.sh",
        "-o",
        "-path",
        "deploy/packages/p*",
        ")",
    ]);
    let scripts = run::capture(&mut find)?;
    run::run(
        run::in_repository(shellcheck)
            .arg(".ci/run")
            .args(scripts.lines()),
    )
}

/// Validates the rendered chart against the Kubernetes schemas. Custom resources are exempt, because the validator has no
/// schema for them.
fn check_schemas(helm: &HelmCli, validator: &Path) -> Result<()> {
    let dir = TempDir::new(&std::env::temp_dir(), "xtask-chart")?;
    let file = dir.path().join("rendered.yaml");
    let [minimal, full, gateways_only] = VALUES_FILES;
    let rendered = [
        helm.render(minimal, &[]),
        helm.render(full, &[]),
        helm.render(gateways_only, &[]),
        helm.render(full, &["--set", "managers.restore=true"]),
    ];
    std::fs::write(
        &file,
        rendered.into_iter().collect::<Result<Vec<_>>>()?.join("\n"),
    )?;
    for version in KUBERNETES_VERSIONS {
        let mut validate = Command::new(validator);
        let report = run::capture(validate.args(["--strict", "-k", version]).arg(&file))?;
        // The validator only warns about an unknown kind or apiVersion, so treat warnings as errors.
        let mut warnings = report.lines().filter(|line| line.contains("WARN"));
        let is_custom = |line: &str| {
            CUSTOM_KINDS
                .iter()
                .any(|kind| line.contains(&format!("kind {kind} ")))
        };
        if let Some(warning) = warnings.find(|line| !is_custom(line)) {
            bail!("{warning}");
        }
    }
    Ok(())
}

/// Returns the validator's path, installing it on first use. Returns `None` if Python is missing.
fn ensure_validator() -> Result<Option<PathBuf>> {
    let dir = run::cache_dir()?.join(VALIDATOR.replace("==", "-"));
    let program = dir.join("bin/kubernetes-validate");
    if !program.is_file() {
        let Some(python) = run::find_on_path("python3") else {
            return Ok(None);
        };
        eprintln!("setup: installing {VALIDATOR} into {}", dir.display());
        run::run(Command::new(python).args(["-m", "venv"]).arg(&dir))
            .context("Debian has it in python3-venv")?;
        let mut pip = Command::new(dir.join("bin/python"));
        run::run(pip.args(["-m", "pip", "install", "--quiet", "--no-compile", VALIDATOR]))?;
    }
    Ok(Some(program))
}
