//! Builds a Debian package with `dpkg-deb`, which exists on every system that can install one. cargo-deb would take minutes to
//! compile, and the little that it adds (maintainer scripts for units, stripping) has to work differently here.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::PackagedProgram;
use super::files::{PackageTree, read_repo_file};
use super::release::{ReleaseMetadata, capture_stdout};
use crate::run;

const MAINTAINER_SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Builds the package of `program` in `output` and returns its file name.
///
/// # Errors
/// A file or a tool is missing.
pub fn build(
    tree: &PackageTree,
    release: &ReleaseMetadata,
    packaged: PackagedProgram,
    output: &Path,
) -> Result<String> {
    let program = packaged.name;
    let size = capture_stdout(
        Command::new("du")
            .args(["--apparent-size", "--block-size=1024", "--summarize"])
            .arg(tree.path("")),
    )?;
    let size = size.split_whitespace().next().unwrap_or_default();
    let control = read_repo_file(&format!("deploy/packages/{program}.control"))?
        .replace("@VERSION@", &release.version)
        .replace("@ARCHITECTURE@", &release.architecture)
        .replace("@MAINTAINER@", &release.maintainer)
        .replace("@SIZE@", size);
    tree.write("DEBIAN/control", control)?;
    if let Some(settings) = packaged.settings {
        add_service_scripts(tree, program, settings)?;
    }
    // `dpkg --verify` compares the installed files with these checksums.
    let mut sums = Command::new("sh");
    sums.current_dir(tree.path("")).args([
        "-c",
        "find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum",
    ]);
    tree.write("DEBIAN/md5sums", capture_stdout(&mut sums)? + "\n")?;

    let name = format!("{program}_{}_{}.deb", release.version, release.architecture);
    let mut pack = Command::new("dpkg-deb");
    pack.args(["--root-owner-group", "--build"])
        .arg(tree.path(""))
        .arg(output.join(&name))
        .env("SOURCE_DATE_EPOCH", &release.time)
        .stdout(std::io::stderr());
    run::run(&mut pack)?;
    Ok(name)
}

fn add_service_scripts(tree: &PackageTree, program: &str, settings: &str) -> Result<()> {
    tree.write("DEBIAN/conffiles", format!("/etc/krakend/{settings}\n"))?;
    // Only the node shares its user with KrakenD's package.
    if program == "krakend-node" {
        tree.write(
            "DEBIAN/triggers",
            read_repo_file("deploy/packages/triggers")?,
        )?;
    }
    for script in MAINTAINER_SCRIPTS {
        let text = read_repo_file(&format!("deploy/packages/{script}"))?;
        tree.write_script(
            &format!("DEBIAN/{script}"),
            &text.replace("@PROGRAM@", program),
        )?;
    }
    Ok(())
}
