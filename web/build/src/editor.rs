//! Bundles the text editor, CodeMirror 6, from npm. The packages and the bundle stay in the cache, outside the repository.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::{inputs, run_tool};

/// If this variable is set, a build that cannot bundle the editor fails instead of leaving it out.
const REQUIRE_EDITOR_VARIABLE: &str = "KRAKEND_REQUIRE_EDITOR";

/// Returns the editor as one JavaScript module, or `None` if npm is missing or cannot install the packages.
///
/// # Errors
/// The editor's sources do not compile, or the editor is required and its packages cannot be installed.
pub fn bundle_if_possible(sources: &Path, cache: &Path) -> Result<Option<Vec<u8>>> {
    let work_dir = cache.join("editor");
    let (stamp, output) = (work_dir.join("inputs"), work_dir.join("editor.js"));
    let digest = inputs::digest_folder(sources)?;
    if !std::fs::read_to_string(&stamp).is_ok_and(|it| it == digest) {
        copy_sources(sources, &work_dir)?;
        let install = ["ci", "--ignore-scripts", "--no-audit", "--no-fund"];
        if let Err(error) = npm(&work_dir, &install, "install the text editor") {
            if std::env::var_os(REQUIRE_EDITOR_VARIABLE).is_some() {
                return Err(error.context(format!("{REQUIRE_EDITOR_VARIABLE} is set")));
            }
            eprintln!("dashboard: {error:#}; configurations are edited in a plain text area");
            return Ok(None);
        }
        npm(&work_dir, &["run", "bundle"], "bundle the text editor")?;
        std::fs::write(&stamp, digest).with_context(|| format!("write {}", stamp.display()))?;
    }
    let mut bundle =
        std::fs::read(&output).with_context(|| format!("read {}", output.display()))?;
    bundle.extend(license_comment(&work_dir)?.into_bytes());
    Ok(Some(bundle))
}

/// Type-checks the sources that [`bundle_if_possible`] has bundled.
pub fn type_check(cache: &Path) -> Result<()> {
    npm(
        &cache.join("editor"),
        &["run", "check"],
        "type-check the text editor",
    )
}

fn npm(dir: &Path, arguments: &[&str], purpose: &str) -> Result<()> {
    let mut npm = Command::new("npm");
    // With NODE_ENV=production, npm would leave out the compiler and the bundler.
    npm.current_dir(dir).env_remove("NODE_ENV");
    run_tool(npm.arg("--loglevel=error").args(arguments), purpose)
}

fn copy_sources(sources: &Path, work_dir: &Path) -> Result<()> {
    if work_dir.exists() {
        std::fs::remove_dir_all(work_dir)
            .with_context(|| format!("clear {}", work_dir.display()))?;
    }
    let mut files = Vec::new();
    inputs::collect_files(sources, &mut files)?;
    for file in files {
        let copy = work_dir.join(file.strip_prefix(sources)?);
        std::fs::create_dir_all(copy.parent().unwrap_or(work_dir))?;
        std::fs::copy(&file, &copy).with_context(|| format!("write {}", copy.display()))?;
    }
    Ok(())
}

/// The licences of the bundled packages, which require that copies include them.
fn license_comment(work_dir: &Path) -> Result<String> {
    let lock: Value = serde_json::from_slice(&std::fs::read(work_dir.join("package-lock.json"))?)?;
    let packages = lock["packages"].as_object().into_iter().flatten();
    let mut licenses = BTreeSet::new();
    for (path, _) in packages.filter(|(path, it)| !path.is_empty() && it["dev"] != true) {
        let file = work_dir.join(path).join("LICENSE");
        let text = std::fs::read_to_string(&file);
        licenses.insert(text.with_context(|| format!("read {}", file.display()))?);
    }
    let licenses = Vec::from_iter(licenses).join("\n").replace("*/", "* /");
    Ok(format!(
        "/*! CodeMirror, Lezer and their dependencies:\n\n{licenses}*/\n"
    ))
}
