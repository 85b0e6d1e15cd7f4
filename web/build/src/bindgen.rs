//! Builds and runs the program in `web/build/bindgen`, which wraps the wasm-bindgen library.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::{BuildObserver, inputs, run_build};

const SOURCES: &str = "web/build/bindgen";

/// The compiled wrapper binary around wasm-bindgen.
#[derive(Clone, Debug)]
pub struct BindgenTool {
    program: PathBuf,
}

impl BindgenTool {
    /// Writes `app.js` and `app_bg.wasm` into `out`.
    ///
    /// # Errors
    /// The wrapper binary failed.
    pub fn generate(&self, wasm: &Path, out: &Path) -> Result<()> {
        super::run_tool(
            Command::new(&self.program).arg(wasm).arg(out),
            "write the module's JavaScript",
        )
    }
}

/// Builds the wrapper binary unless it is already cached.
///
/// # Errors
/// The build failed.
pub fn ensure_built(root: &Path, cache: &Path, observer: BuildObserver<'_>) -> Result<BindgenTool> {
    let program = target_dir(root, cache)?.join("release/bindgen");
    if !program.is_file() {
        run_build(&mut build_command(root, cache)?, observer).context("build wasm-bindgen")?;
    }
    Ok(BindgenTool { program })
}

/// Returns the `cargo build` of the wrapper binary, which is outside the workspace.
///
/// # Errors
/// Its sources cannot be read.
pub fn build_command(root: &Path, cache: &Path) -> Result<Command> {
    let mut cargo = crate::cargo();
    cargo
        .current_dir(root.join(SOURCES))
        .args(["build", "--release", "--target-dir"])
        .arg(target_dir(root, cache)?);
    Ok(cargo)
}

fn target_dir(root: &Path, cache: &Path) -> Result<PathBuf> {
    let digest = inputs::digest_folder(&root.join(SOURCES))?;
    Ok(cache.join(format!("bindgen-{digest:.12}")))
}

#[cfg(test)]
mod tests {
    fn locked_version(lock: &str) -> &str {
        let (_, rest) = lock.split_once("name = \"wasm-bindgen-shared\"\n").unwrap();
        rest.lines().next().unwrap()
    }

    #[test]
    fn the_tool_has_the_version_that_the_dashboard_links() {
        assert_eq!(
            locked_version(include_str!("../bindgen/Cargo.lock")),
            locked_version(include_str!("../../../Cargo.lock"))
        );
    }
}
