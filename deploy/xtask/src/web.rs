//! `cargo xtask web`: builds the dashboard into `web/dist`.

use std::path::Path;

use anyhow::{Result, bail};
use krakend_web_build::DashboardOptions;

use crate::run;

/// The maximum download size of the dashboard's first view, in bytes after compression.
///
/// leptos' `--cfg erase_components` is not set: type-erased elements have all their attributes removed and set again on every
/// render, which here is every second.
const LIMIT_GZIP_BYTES: u64 = 1_700_000;

/// What `cargo xtask web` was asked for.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct WebArgs {
    /// End with one line of JSON: sizes and files
    #[arg(long)]
    pub json: bool,
    /// Build even when nothing changed
    #[arg(long)]
    pub force: bool,
    /// Neither optimise nor compress it, as for the demo
    #[arg(long)]
    pub quick: bool,
}

/// Builds the dashboard unless it is up to date.
///
/// # Errors
/// A missing tool (the message names the command that installs it), a failed build, a result above the size limit.
pub fn run(args: &WebArgs) -> Result<()> {
    let root = run::repo_root();
    let dist = root.join("web/dist");
    let options = DashboardOptions {
        quick: args.quick,
        force: args.force,
        observer: None,
    };
    krakend_web_build::build(&root, &dist, options)?;
    report_sizes(&dist, args.json)
}

/// Builds the dashboard for a package or an image, which must have the text editor.
///
/// # Errors
/// See [`run`]. The editor cannot be bundled.
pub fn build_for_release() -> Result<()> {
    run(&WebArgs::default())?;
    let manifest = krakend_web_build::read_manifest(&run::repo_root().join("web/dist"))?;
    if !manifest.has_editor {
        bail!(
            "a release needs the dashboard's text editor: install npm, and let it reach its registry"
        );
    }
    Ok(())
}

/// Prints the dashboard's file sizes, and fails if their total exceeds the limit.
fn report_sizes(dist: &Path, json: bool) -> Result<()> {
    let manifest = krakend_web_build::read_manifest(dist)?;
    if json {
        println!("{}", serde_json::to_string(&manifest)?);
    } else {
        for file in &manifest.files {
            eprintln!("{:>9} {:>9}  {}", file.bytes, file.gzip_bytes, file.path);
        }
        eprintln!(
            "dashboard: {} bytes for the first view",
            manifest.gzip_bytes
        );
    }
    if !manifest.is_quick && manifest.gzip_bytes > LIMIT_GZIP_BYTES {
        bail!(
            "the dashboard needs {} bytes, more than the limit of {LIMIT_GZIP_BYTES}",
            manifest.gzip_bytes
        );
    }
    Ok(())
}
