//! Provides a real KrakenD binary: one from the `PATH`, or the reference KrakenD, built once into the user's cache.

use std::path::PathBuf;

use anyhow::Result;

use crate::{golang, run};

const VERSION_FLAG: &str = "-X github.com/luraproject/lura/v2/core.KrakendVersion=2.13.8";

/// Returns the KrakenD binary named by `KRAKEND_BIN`, or else the one on the `PATH`.
pub fn find_installed() -> Option<PathBuf> {
    let from_env = std::env::var_os("KRAKEND_BIN")
        .map(PathBuf::from)
        .filter(|path| path.is_file());
    from_env.or_else(|| run::find_on_path("krakend"))
}

/// Returns the path of a KrakenD binary, building it if necessary. Returns `None` if neither KrakenD nor Go is installed.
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
        sources: "server/tools/reference-krakend",
        flags: &["-ldflags", VERSION_FLAG],
        // KrakenD 2.13 is built with an earlier Go, whose `encoding/json` treats bad input differently.
        environment: &[("GOEXPERIMENT", "nojsonv2")],
    })
}
