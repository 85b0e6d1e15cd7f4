//! One Debian package. By `dpkg-deb`, which is there wherever Debian's packages can be installed: cargo-deb would compile for minutes,
//! and what it adds (maintainer scripts for units, stripping) is little and has to differ here.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::files::{Tree, shipped};
use super::libraries;
use super::release::{Release, said_by};
use crate::run;

const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Makes the package of `program` in `output`; returns its file's name.
///
/// # Errors
/// A file or a tool is missing.
pub fn build(
    tree: &Tree,
    release: &Release,
    program: &str,
    settings: &str,
    output: &Path,
) -> Result<String> {
    let size = said_by(
        Command::new("du")
            .args(["--apparent-size", "--block-size=1024", "--summarize"])
            .arg(tree.path("")),
    )?;
    let size = size.split_whitespace().next().unwrap_or_default();
    let libraries = libraries::needed(&tree.path("usr/bin").join(program))?;
    let control = shipped(&format!("deploy/packages/{program}.control"))?
        .replace("@VERSION@", &release.version)
        .replace("@ARCHITECTURE@", &release.architecture)
        .replace("@MAINTAINER@", &release.maintainer)
        .replace("@SIZE@", size)
        .replace("@LIBRARIES@", &libraries);
    tree.put("DEBIAN/control", control)?;
    tree.put("DEBIAN/conffiles", format!("/etc/krakend/{settings}\n"))?;
    tree.put("DEBIAN/triggers", shipped("deploy/packages/triggers")?)?;
    for script in SCRIPTS {
        let text = shipped(&format!("deploy/packages/{script}"))?;
        tree.put_script(
            &format!("DEBIAN/{script}"),
            &text.replace("@PROGRAM@", program),
        )?;
    }
    // `dpkg --verify` compares with them.
    let mut sums = Command::new("sh");
    sums.current_dir(tree.path("")).args([
        "-c",
        "find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum",
    ]);
    tree.put("DEBIAN/md5sums", said_by(&mut sums)? + "\n")?;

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
