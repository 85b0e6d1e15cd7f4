//! Checks that the active compiler can build for WebAssembly.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use sha2::{Digest, Sha256};

/// The compilation target of the dashboard.
pub const TARGET: &str = "wasm32-unknown-unknown";

/// A toolchain that can compile for [`TARGET`].
#[derive(Clone, Debug)]
pub struct WasmToolchain {
    version: String,
}

/// Returns the active toolchain.
///
/// # Errors
/// It lacks the target's standard library. The message says how to install it.
pub fn find() -> Result<WasmToolchain> {
    let libraries = rustc_output(&["--print", "target-libdir", "--target", TARGET]);
    ensure!(
        libraries.is_some_and(|dir| Path::new(&dir).is_dir()),
        "this machine cannot compile for {TARGET}. Install it with `rustup target add {TARGET}`"
    );
    Ok(WasmToolchain {
        version: rustc_output(&["-Vv"]).unwrap_or_default(),
    })
}

impl WasmToolchain {
    /// Returns the key that names this toolchain's target directory in the cache. Dependencies are not part of it, because cargo
    /// detects their changes itself.
    #[must_use]
    pub fn cache_key(&self) -> String {
        hex::encode(&Sha256::digest(&self.version)[..6])
    }
}

/// Runs the compiler and returns its trimmed standard output, or `None` if it failed.
fn rustc_output(args: &[&str]) -> Option<String> {
    let out = Command::new("rustc")
        .args(args)
        .env_remove("LD_LIBRARY_PATH")
        .output()
        .ok()?;
    out.status
        .success()
        .then(|| String::from_utf8_lossy(&out.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_compiler_gets_another_directory() {
        let key = |version: &str| {
            let version = version.to_owned();
            WasmToolchain { version }.cache_key()
        };
        assert_eq!(key("1.100.0"), key("1.100.0"));
        assert_ne!(key("1.100.0"), key("1.100.1"));
    }
}
