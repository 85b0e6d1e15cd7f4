//! Checks `helm upgrade --reuse-values`, which renders today's templates with the defaults of the
//! installed chart. A template that has no fallback for a later value renders something else then.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use super::{CHART, HelmCli, VALUES_FILES};
use crate::image::VERSION;
use crate::run::{self, TempDir};

/// Has the `values.yaml` of each release that can be upgraded, named after its version.
const RELEASED_DEFAULTS: &str = "ci/released";
/// Turns off the defaults that an existing release is meant not to get.
const ONLY_FOR_NEW_RELEASES: &str = "fleetDefaults.defaultMemoryLimit=";
/// Options that no values file has, because they turn other parts of the templates off.
const VARIANTS: [&str; 2] = ["managers.restore=false", "managers.restore=true"];

pub(super) fn check(helm: &HelmCli) -> Result<()> {
    let chart = run::repo_root().join(CHART);
    let released = chart.join(RELEASED_DEFAULTS);
    let previous = previous_release(VERSION)?;
    ensure!(
        released.join(format!("{previous}.yaml")).is_file(),
        "copy the values.yaml of release {previous} to {CHART}/{RELEASED_DEFAULTS}/{previous}.yaml"
    );
    let copy = TempDir::new(&std::env::temp_dir(), "xtask-reused-values")?;
    let mut copying = Command::new("cp");
    run::run(copying.arg("-r").arg(chart.join(".")).arg(copy.path()))?;
    for entry in std::fs::read_dir(released)? {
        let defaults = entry?.path();
        std::fs::copy(&defaults, copy.path().join("values.yaml"))?;
        compare_renderings(helm, copy.path())
            .with_context(|| format!("--reuse-values with {}", defaults.display()))?;
    }
    Ok(())
}

fn compare_renderings(helm: &HelmCli, upgraded_chart: &Path) -> Result<()> {
    for values in VALUES_FILES {
        for variant in VARIANTS {
            let fresh = helm.render(values, &["--set", variant, "--set", ONLY_FOR_NEW_RELEASES])?;
            let mut command = helm.command();
            command.args(["template", "krakend"]).arg(upgraded_chart);
            let upgraded = run::capture(command.args(["--values", values, "--set", variant]))?;
            if let Some((upgraded, fresh)) = first_difference(&upgraded, &fresh) {
                bail!(
                    "{values} renders `{}` instead of `{}`: repeat the value's default in its template",
                    upgraded.trim(),
                    fresh.trim()
                );
            }
        }
    }
    Ok(())
}

fn first_difference<'a>(left: &'a str, right: &'a str) -> Option<(&'a str, &'a str)> {
    let lines = |text: &'a str| text.lines().chain(["(the end)"]);
    lines(left)
        .zip(lines(right))
        .find(|(left, right)| left != right)
}

/// The first release of the minor version before this one.
fn previous_release(version: &str) -> Result<String> {
    let mut parts = version.split('.');
    let major = parts.next().context("no major version")?;
    let minor: u32 = parts.next().context("no minor version")?.parse()?;
    Ok(format!("{major}.{}.0", minor.saturating_sub(1)))
}
