//! Runs a cargo build, and reports each crate as it is finished.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

/// Cargo's `compiler-artifact` message.
#[derive(Debug, Deserialize)]
pub struct Artifact {
    pub package_id: String,
    pub manifest_path: PathBuf,
    pub target: ArtifactTarget,
    pub profile: ArtifactProfile,
    pub executable: Option<PathBuf>,
    /// Whether it was up to date.
    pub fresh: bool,
}

#[derive(Debug, Deserialize)]
pub struct ArtifactTarget {
    pub name: String,
    pub kind: Vec<String>,
}

#[derive(Debug, Deserialize)]
pub struct ArtifactProfile {
    pub test: bool,
}

/// Shows a build's progress in place of cargo, if present.
pub type BuildObserver<'o> = Option<&'o dyn Fn(&Artifact)>;

/// Runs the build. The compiler's messages go to standard error.
///
/// # Errors
/// The build fails.
pub fn run_build(cargo: &mut Command, observer: BuildObserver<'_>) -> Result<Vec<Artifact>> {
    cargo.args(["--locked", "--message-format=json-render-diagnostics"]);
    // With huge pages, the compiler's allocator causes far fewer page faults.
    cargo.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    if observer.is_some() {
        cargo.arg("--quiet");
    }
    let mut child = cargo
        .stdout(Stdio::piped())
        .spawn()
        .context("start cargo")?;
    let messages = BufReader::new(child.stdout.take().context("read cargo's output")?);
    let mut artifacts = Vec::new();
    for line in messages.lines().map_while(Result::ok) {
        let Ok(artifact) = serde_json::from_str(&line) else {
            continue;
        };
        if let Some(observer) = observer {
            observer(&artifact);
        }
        artifacts.push(artifact);
    }
    let status = child.wait()?;
    ensure!(
        status.success(),
        "cargo ended with {status}; its messages are above"
    );
    Ok(artifacts)
}
