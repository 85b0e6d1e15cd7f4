//! Builds and runs wasm-bindgen in exactly the version that the lock file names.
//!
//! The wasm-bindgen library is wrapped in a separate ten-line binary. That builds in a fraction of the time of
//! `wasm-bindgen-cli`, which pulls in a TLS stack and a test server, and it keeps this crate quick to build.
//!
//! The wrapper first removes unused exports. Leptos depends on a byte stream library that exports functions to JavaScript. No
//! script here calls them, but they would keep all the code that they reach in the module.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

/// The version of walrus, the library that parses WebAssembly modules. It matches the one that wasm-bindgen uses.
const WALRUS_VERSION: &str = "0.27";
const WRAPPER_SOURCE: &str = r#"fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().collect();
    let [_, input, out] = args.as_slice() else { return Err("usage: bindgen INPUT OUT".into()) };
    let mut module = walrus::ModuleConfig::new()
        .generate_name_section(false)
        .generate_producers_section(false)
        .parse(&std::fs::read(input)?)?;
    let unused = |name: &str| name.contains("intounderlying");
    let unused: Vec<_> = module.exports.iter().filter(|e| unused(&e.name)).map(|e| e.id()).collect();
    unused.into_iter().for_each(|id| module.exports.delete(id));
    wasm_bindgen_cli_support::Bindgen::new()
        .input_module("app", module)
        .web(true)?
        .typescript(false)
        .out_name("app")
        .generate(out)?;
    Ok(())
}
"#;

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
/// The lock file names no wasm-bindgen version, or the build failed.
pub fn ensure_built(root: &Path, cache: &Path) -> Result<BindgenTool> {
    let lock = std::fs::read_to_string(root.join("Cargo.lock")).context("read Cargo.lock")?;
    let version = locked_version(&lock)
        .context("Cargo.lock names no wasm-bindgen: run `cargo metadata` once")?;
    let digest = Sha256::digest(format!("{WRAPPER_SOURCE}{WALRUS_VERSION}"));
    let program = hex::encode(&digest[..4]);
    let dir = cache.join(format!("bindgen-{version}-{program}"));
    let program = dir.join("target/release/bindgen");
    if program.is_file() {
        return Ok(BindgenTool { program });
    }
    eprintln!("dashboard: building wasm-bindgen {version}, once for all clones");
    std::fs::create_dir_all(dir.join("src"))
        .with_context(|| format!("create {}", dir.display()))?;
    // The tool runs for seconds, and optimising it would take minutes.
    let manifest = format!(
        "[package]\nname = \"bindgen\"\nversion = \"0.0.0\"\nedition = \"2024\"\n\n[workspace]\n\n[dependencies]\n\
         wasm-bindgen-cli-support = \"={version}\"\nwalrus = \"{WALRUS_VERSION}\"\n\n[profile.release]\nopt-level = 0\ndebug = false\n"
    );
    std::fs::write(dir.join("Cargo.toml"), manifest)
        .context("write the manifest of wasm-bindgen's program")?;
    std::fs::write(dir.join("src/main.rs"), WRAPPER_SOURCE)
        .context("write wasm-bindgen's program")?;
    let mut cargo = crate::cargo("cargo");
    cargo
        .current_dir(&dir)
        .args(["build", "--release", "--target-dir"])
        .arg(dir.join("target"));
    super::run_tool(&mut cargo, "build wasm-bindgen")?;
    Ok(BindgenTool { program })
}

fn locked_version(lock: &str) -> Option<String> {
    let mut lines = lock.lines();
    lines.find(|line| *line == "name = \"wasm-bindgen\"")?;
    let version = lines
        .next()?
        .strip_prefix("version = \"")?
        .strip_suffix('"')?;
    Some(version.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_comes_from_the_lock_file() {
        let lock = "[[package]]\nname = \"wasm-bindgen-shared\"\nversion = \"0.1.0\"\n\n[[package]]\nname = \"wasm-bindgen\"\nversion = \"0.2.130\"\n";
        assert_eq!(locked_version(lock).as_deref(), Some("0.2.130"));
        assert_eq!(locked_version(""), None);
    }
}
