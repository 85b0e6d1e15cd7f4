use std::process::Command;

use anyhow::{Context, Result};

use crate::run;

/// Where the sources are no repository.
const FALLBACK_MAINTAINER: &str = "Whoever built it <root@localhost>";

/// What stands in all packages of one release. Time and maintainer are those of the last commit: the same sources make the same
/// packages.
pub struct ReleaseMetadata {
    pub version: String,
    /// In Debian's words: amd64, arm64.
    pub architecture: String,
    pub maintainer: String,
    /// Seconds since 1970.
    pub time: String,
    /// The same as a changelog has it.
    pub date: String,
}

impl ReleaseMetadata {
    /// # Errors
    /// This is no Debian.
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

/// Standard output of a command that ends well.
///
/// # Errors
/// It cannot be started, or ends with another status; with its words.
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
