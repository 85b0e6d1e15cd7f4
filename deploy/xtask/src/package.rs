//! `cargo xtask package`: Debian packages of both programs, and an archive of the same files for other systems.

mod debian;
mod files;
mod release;

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

use crate::{build, run};
use files::PackageTree;
pub use release::ReleaseMetadata;

/// The packaged binaries, each with the name of its settings file in `/etc/krakend`.
const PROGRAMS: [(&str, &str); 2] = [
    ("krakend-cluster-manager", "cluster-manager.yml"),
    ("krakend-node", "service.yml"),
];

/// What `cargo xtask package` was asked for.
#[derive(Clone, Debug, clap::Args)]
pub struct PackageArgs {
    /// Package the programs in this directory, and build none. The packages depend on no shared library
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Directory to write into [default: target/packages]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Version of the packages
    #[arg(long, default_value = concat!(env!("CARGO_PKG_VERSION"), "-1"))]
    version: String,
}

/// Builds for release, smoke-tests the binaries, and packages them.
///
/// # Errors
/// The build fails, the binaries fail the demo scenario, or a tool is missing.
pub fn run(args: &PackageArgs) -> Result<()> {
    let release = ReleaseMetadata::read(&args.version)?;
    let programs = match &args.programs {
        Some(dir) => dir.clone(),
        None => build::release()?,
    };
    let output = match &args.output {
        Some(dir) => dir.clone(),
        None => run::repo_root().join("target/packages"),
    };
    let work = run::TempDir::new(&output, "unfinished")?;
    for name in build_artifacts(&release, &programs, work.path())? {
        std::fs::rename(work.path().join(&name), output.join(&name))
            .with_context(|| format!("move {name} to {}", output.display()))?;
        println!("{}", output.join(name).display());
    }
    Ok(())
}

/// Builds the packages, the archive and the checksums in `work`, and returns their file names.
fn build_artifacts(release: &ReleaseMetadata, programs: &Path, work: &Path) -> Result<Vec<String>> {
    let archive = format!(
        "krakend-cluster-manager-{}-{}",
        release.version, release.architecture
    );
    let combined = PackageTree::new(work.join(&archive))?;
    let mut names = Vec::new();
    for (program, settings) in PROGRAMS {
        let tree = PackageTree::new(work.join(program))?;
        files::populate(&tree, release, &programs.join(program), settings)?;
        names.push(debian::build(&tree, release, program, settings, work)?);
        // The archive omits `/etc`, so that unpacking it again does not overwrite the settings. They are included as examples.
        let mut copy = Command::new("cp");
        run::run(copy.arg("-a").arg(tree.path("usr")).arg(combined.path("")))?;
    }
    // Only the archive needs the licence text: the packages refer to the copy that every Debian system has.
    let license = format!("usr/share/doc/{}/LICENSE", PROGRAMS[0].0);
    combined.write(&license, files::read_repo_file("LICENSE")?)?;
    let tarball = format!("{archive}.tar.xz");
    let mut tar = Command::new("tar");
    tar.current_dir(work)
        .args(["--create", "--xz", "--sort=name", "--owner=0", "--group=0"])
        .args(["--numeric-owner", &format!("--mtime=@{}", release.time)])
        .args(["--file", &tarball, &archive])
        .env("XZ_DEFAULTS", "-T0");
    run::run(&mut tar)?;
    names.push(tarball);
    std::fs::write(work.join("SHA256SUMS"), format_checksums(work, &names)?)?;
    names.push("SHA256SUMS".to_owned());
    Ok(names)
}

/// Returns the checksums of the files, in the format that `sha256sum --check` reads.
fn format_checksums(dir: &Path, names: &[String]) -> Result<String> {
    let mut lines = String::new();
    for name in names {
        let content = std::fs::read(dir.join(name)).with_context(|| format!("read {name}"))?;
        writeln!(lines, "{}  {name}", hex::encode(Sha256::digest(&content)))?;
    }
    Ok(lines)
}
