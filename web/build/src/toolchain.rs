//! Finds a compiler on this machine that can build for WebAssembly.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};
use sha2::{Digest, Sha256};

/// The compilation target of the dashboard.
pub const TARGET: &str = "wasm32-unknown-unknown";

/// A toolchain that can compile for [`TARGET`].
#[derive(Clone, Debug)]
pub enum WasmToolchain {
    /// The active toolchain has the target's standard library.
    Active { version: String },
    /// Debian's compiler with its standard library sources, from which cargo builds the library for the target.
    Debian { version: String, linker: PathBuf },
}

const DEBIAN_CARGO: &str = "/usr/bin/cargo";
const DEBIAN_RUSTC: &str = "/usr/bin/rustc";
const DEBIAN_STD: &str = "/usr/lib/rustlib/src/rust/library/std/Cargo.toml";

/// Picks the active toolchain if it supports the target, and Debian's otherwise.
///
/// # Errors
/// Neither toolchain is usable. The message says what to install.
pub fn find() -> Result<WasmToolchain> {
    let libraries = command_output("rustc", &["--print", "target-libdir", "--target", TARGET]);
    if libraries.is_some_and(|dir| Path::new(&dir).is_dir()) {
        return Ok(WasmToolchain::Active {
            version: command_output("rustc", &["-Vv"]).unwrap_or_default(),
        });
    }
    let version =
        command_output(DEBIAN_RUSTC, &["-Vv"]).filter(|_| Path::new(DEBIAN_STD).is_file());
    match (version, find_linker()) {
        (Some(version), Some(linker)) => Ok(WasmToolchain::Debian { version, linker }),
        (Some(_), None) => {
            bail!("no linker for WebAssembly: install one with `apt-get install -y lld`")
        }
        (None, _) => bail!(
            "this machine cannot compile for {TARGET}. Install it with `rustup target add {TARGET}`, or where rustup \
             cannot reach its server with `apt-get install -y rustc-web cargo-web rust-web-src lld`"
        ),
    }
}

impl WasmToolchain {
    /// Returns the key that names this toolchain's target directory in the cache. Dependencies are not part of it, because cargo
    /// detects their changes itself.
    #[must_use]
    pub fn cache_key(&self) -> String {
        let (kind, version) = match self {
            Self::Active { version } => ("plain", version),
            Self::Debian { version, .. } => ("debian", version),
        };
        let digest = Sha256::digest(format!("{kind}\n{version}\n"));
        hex::encode(&digest[..6])
    }

    /// Returns a cargo command that is configured for this toolchain. The caller adds the subcommand.
    #[must_use]
    pub fn cargo(&self) -> Command {
        match self {
            Self::Active { .. } => crate::cargo("cargo"),
            Self::Debian { linker, .. } => {
                let mut cargo = crate::cargo(DEBIAN_CARGO);
                // `-Zbuild-std` is unstable, and Debian's compiler is a stable one.
                cargo.env("RUSTC_BOOTSTRAP", "1").env("RUSTC", DEBIAN_RUSTC);
                cargo.arg("-Zbuild-std=std,panic_abort").arg("--config");
                cargo.arg(format!("target.{TARGET}.linker=\"{}\"", linker.display()));
                cargo
            }
        }
    }
}

/// Finds `rust-lld` in any installed toolchain, or falls back to LLVM's `wasm-ld`.
fn find_linker() -> Option<PathBuf> {
    let active = command_output("rustc", &["--print", "sysroot"]).map(PathBuf::from);
    let rustup = std::env::home_dir().map(|home| home.join(".rustup/toolchains"));
    let installed = rustup
        .and_then(|dir| std::fs::read_dir(dir).ok())
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok().map(|e| e.path()));
    let rust_lld = active.into_iter().chain(installed).find_map(|sysroot| {
        let hosts = std::fs::read_dir(sysroot.join("lib/rustlib")).ok()?;
        hosts
            .filter_map(|host| host.ok().map(|h| h.path().join("bin/rust-lld")))
            .find(|lld| lld.is_file())
    });
    rust_lld.or_else(|| {
        let mut names = vec!["wasm-ld".to_owned()];
        names.extend((14..30).rev().map(|v| format!("wasm-ld-{v}")));
        names
            .into_iter()
            .map(|n| Path::new("/usr/bin").join(n))
            .find(|p| p.is_file())
    })
}

/// Runs a tool and returns its trimmed standard output, or `None` if it failed.
fn command_output(program: &str, args: &[&str]) -> Option<String> {
    let out = Command::new(program)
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
        let plain = |version: &str| {
            WasmToolchain::Active {
                version: version.to_owned(),
            }
            .cache_key()
        };
        let debian = WasmToolchain::Debian {
            version: "1.96".to_owned(),
            linker: PathBuf::new(),
        }
        .cache_key();
        assert_eq!(plain("1.96"), plain("1.96"));
        assert_ne!(plain("1.96"), plain("1.97"));
        assert_ne!(plain("1.96"), debian);
    }
}
