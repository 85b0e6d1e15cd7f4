//! A real KrakenD: one on the `PATH`, or the reference KrakenD, built once into the user's cache.

use std::path::PathBuf;

use anyhow::Result;

use crate::{golang, run};

const VERSION_FLAG: &str = "-X github.com/luraproject/lura/v2/core.KrakendVersion=2.13.8";

/// The one that `KRAKEND_BIN` names, or one on the `PATH`.
pub fn find_installed() -> Option<PathBuf> {
    let from_env = std::env::var_os("KRAKEND_BIN")
        .map(PathBuf::from)
        .filter(|path| path.is_file());
    from_env.or_else(|| run::find_on_path("krakend"))
}

/// Where it is, building it when that can be done; nothing when there is neither KrakenD nor Go.
///
/// # Errors
/// The build fails.
pub fn ensure() -> Result<Option<PathBuf>> {
    if let Some(found) = find_installed() {
        return Ok(Some(found));
    }
    golang::ensure(&golang::GoProgram {
        name: "krakend",
        description: "the reference KrakenD",
        sources: "deploy/reference-krakend",
        flags: &["-ldflags", VERSION_FLAG],
    })
}
