//! Provides the KrakenD binaries that tests and benchmarks compare with, built once into the user's cache.

use std::path::PathBuf;

use anyhow::Result;

use crate::golang::{self, GoProgram};
use crate::run;

pub const V3_MODULE: &str = "github.com/krakend/krakend-ce/v3";

pub const V3: GoProgram = GoProgram {
    name: "krakend3",
    description: "KrakenD 3",
    sources: "server/tools/krakend-3",
    package: "github.com/krakend/krakend-ce/v3/cmd/krakend-ce",
    flags: &[
        "-ldflags",
        "-X github.com/luraproject/lura/v3/core.KrakendVersion=3.0.8",
    ],
    environment: &[],
};

const V2: GoProgram = GoProgram {
    name: "krakend",
    description: "the reference KrakenD 2.13",
    sources: "server/tools/reference-krakend",
    package: ".",
    flags: &[
        "-ldflags",
        "-X github.com/luraproject/lura/v2/core.KrakendVersion=2.13.8",
    ],
    // KrakenD 2.13 is built with an earlier Go, whose `encoding/json` treats bad input differently.
    environment: &[("GOEXPERIMENT", "nojsonv2")],
};

/// Returns the KrakenD binary named by `KRAKEND_BIN`, or else the one on the `PATH`.
pub fn find_installed() -> Option<PathBuf> {
    from_variable("KRAKEND_BIN").or_else(|| run::find_on_path("krakend"))
}

/// Returns the KrakenD for `"version": 3`: an installed one, or the reference build. Returns `None` if neither
/// KrakenD nor Go is installed.
///
/// # Errors
/// The build fails.
pub fn ensure_v2() -> Result<Option<PathBuf>> {
    match find_installed() {
        Some(found) => Ok(Some(found)),
        None => golang::ensure(&V2),
    }
}

/// Returns the KrakenD for `"version": 4`: the one in `KRAKEND3_BIN`, or a build of KrakenD's own module. Returns
/// `None` if that needs Go, and Go is missing.
///
/// # Errors
/// The build fails.
pub fn ensure_v3() -> Result<Option<PathBuf>> {
    match from_variable("KRAKEND3_BIN") {
        Some(found) => Ok(Some(found)),
        None => golang::ensure(&V3),
    }
}

fn from_variable(name: &str) -> Option<PathBuf> {
    let path = PathBuf::from(std::env::var_os(name)?);
    path.is_file().then_some(path)
}
