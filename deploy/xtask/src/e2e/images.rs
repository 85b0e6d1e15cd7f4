//! The images of a scenario: ours, and stand-ins for those that would come from a registry.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use super::report::ScenarioReport;
use crate::build::PROGRAMS;
use crate::debian::DebianTool;
use crate::image::{ImageArchive, LayerOwner, VERSION};
use crate::package::ReleaseMetadata;
use crate::run::{self, TempDir};

/// The image directory, relative to the state directory. The handbook uses the same path relative to the repository.
pub const IMAGES_DIR: &str = "target/images";

/// Records the sizes of our archives, inside the sandbox.
///
/// # Errors
/// An archive is missing.
pub fn measure_sizes(report: &mut ScenarioReport) -> Result<()> {
    for program in PROGRAMS {
        let bytes = fs::metadata(format!("{IMAGES_DIR}/{program}-{VERSION}.tar"))?.len();
        report.measure(&format!("{program}_image_bytes"), bytes);
    }
    Ok(())
}

/// Writes an image of a Debian program, in `/usr/bin`, and its libraries into `stand-ins/`.
///
/// # Errors
/// The program cannot be fetched.
pub fn write_stand_in(
    package: &DebianTool,
    reference: &str,
    config: &Value,
    state: &Path,
) -> Result<()> {
    let unpacked = package.require()?;
    let program = unpacked.join(package.program);
    let work = TempDir::new(state, package.name)?;
    let root = work.path().join("root");
    let install = |from: &Path, to: &str| {
        run::run(
            Command::new("install")
                .arg("-D")
                .arg(from)
                .arg(root.join(to)),
        )
    };
    let name = program.file_name().context("no program")?.to_string_lossy();
    install(&program, &format!("usr/bin/{name}"))?;

    let library_dir = format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let mut ldd = Command::new("ldd");
    ldd.arg(&program)
        .env("LD_LIBRARY_PATH", unpacked.join(&library_dir));
    // `ldd` fails for a static program.
    let libraries = run::capture(&mut ldd).unwrap_or_default();
    for line in libraries.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            // The image has no `ld.so.cache`, so its loader searches only the default directories.
            [library, "=>", path, ..] if path.starts_with('/') => {
                install(Path::new(path), &format!("{library_dir}/{library}"))?;
            }
            [loader, ..] if loader.starts_with('/') => {
                install(Path::new(loader), loader.trim_start_matches('/'))?;
            }
            _ => {}
        }
    }

    let release = ReleaseMetadata::read(VERSION)?;
    let mut archive = ImageArchive::new(work.path().join("layout"), &release)?;
    archive.add_layer(&root, ".", LayerOwner::Root)?;
    let output = state.join("stand-ins");
    fs::create_dir_all(&output)?;
    archive.finish(reference, config, &output.join(format!("{name}.tar")))
}
