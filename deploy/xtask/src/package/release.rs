//! Collects the version, architecture, maintainer and timestamp of a release.

use std::process::Command;

use anyhow::{Context, Result};

use crate::run;

/// The maintainer to name when the sources are not in a Git repository.
const FALLBACK_MAINTAINER: &str = "Whoever built it <root@localhost>";

/// The metadata shared by all packages of a release. Time and maintainer come from the last commit, so that packages are
/// reproducible.
pub struct ReleaseMetadata {
    pub version: String,
    /// Debian's name of the architecture, such as amd64 or arm64.
    pub architecture: String,
    pub maintainer: String,
    /// The release time in seconds since the Unix epoch.
    pub time: String,
    /// The release time in the format of a Debian changelog.
    pub date: String,
}

impl ReleaseMetadata {
    /// Reads the metadata from dpkg and Git.
    ///
    /// # Errors
    /// dpkg is missing, as on a system that is not based on Debian.
    pub fn read(version: &str) -> Result<Self> {
        let architecture = run::try_capture("dpkg", &["--print-architecture"]).context(
            "packages are made with dpkg and dpkg-deb, which every Debian and Ubuntu has",
        )?;
        let commit = run::in_repository("git")
            .args(["log", "-1", "--format=%ct%n%an <%ae>"])
            .output();
        let commit = commit.ok().filter(|output| output.status.success());
        let commit = commit.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        let (time, maintainer) = match commit.as_deref().and_then(|it| it.trim().split_once('\n')) {
            Some((time, author)) => (time.to_owned(), author.to_owned()),
            None => (
                capture_stdout(Command::new("date").arg("+%s"))?,
                FALLBACK_MAINTAINER.to_owned(),
            ),
        };
        let date = format!("--date=@{time}");
        Ok(Self {
            version: version.to_owned(),
            architecture,
            maintainer,
            date: capture_stdout(Command::new("date").args(["--utc", "--rfc-email", &date]))?,
            time,
        })
    }
}

/// Runs a command and returns its standard output, trimmed.
///
/// # Errors
/// The command cannot be started, or exits with a non-zero status. The error includes its standard error.
pub fn capture_stdout(command: &mut Command) -> Result<String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("start {name}"))?;
    let stdout = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        anyhow::bail!("{name} ended with {}: {}", output.status, error.trim());
    }
    Ok(stdout)
}
