//! The options of a scenario run, and the lookup of the binaries under test.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};

/// What serves the traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum GatewayKind {
    /// A real KrakenD behind the node's front door.
    Krakend,
    /// The engine inside the node.
    Embedded,
}

impl GatewayKind {
    /// The value for the node's `gateway` setting.
    pub fn name(self) -> &'static str {
        match self {
            Self::Krakend => "krakend",
            Self::Embedded => "embedded",
        }
    }
}

/// The options of one scenario run.
#[derive(Clone, Debug)]
pub struct ScenarioOptions {
    pub gateway: GatewayKind,
    /// How many nodes are licensed and started. The full scenario needs at least three.
    pub nodes: usize,
    /// The directory for all files of the run. It is created if missing, and must be empty.
    pub dir: PathBuf,
    /// The directory that contains `krakend-cluster-manager` and `krakend-node`.
    pub bin_dir: PathBuf,
    /// The KrakenD binary. Only [`GatewayKind::Krakend`] needs it.
    pub krakend_bin: Option<PathBuf>,
}

impl ScenarioOptions {
    /// Options for nodes with the embedded gateway, and the programs in [`sibling_bin_dir`].
    pub fn embedded(nodes: usize, dir: PathBuf) -> Result<Self> {
        Ok(Self {
            gateway: GatewayKind::Embedded,
            nodes,
            dir,
            bin_dir: sibling_bin_dir()?,
            krakend_bin: None,
        })
    }

    /// Returns the path of a binary under test.
    ///
    /// # Errors
    /// The binary is missing. The error explains how to build it.
    pub fn binary_path(&self, name: &str) -> Result<PathBuf> {
        let path = self.bin_dir.join(name);
        if path.is_file() {
            return Ok(path);
        }
        bail!(
            "no {name} in {}: build it with `cargo xtask build`, or name another directory with --bin-dir",
            self.bin_dir.display()
        )
    }
}

/// Returns the directory of the running binary, such as `target/debug`. Cargo keeps a test binary in
/// `build/PACKAGE/HASH/out` below that.
///
/// # Errors
/// The path of the running binary is unavailable.
pub fn sibling_bin_dir() -> Result<PathBuf> {
    let current_exe = std::env::current_exe().context("find this program's own path")?;
    let dir = current_exe
        .parent()
        .context("this program has no directory")?;
    if dir.ends_with("out")
        && let Some(build_dir) = dir.ancestors().nth(3)
        && build_dir.ends_with("build")
        && let Some(profile_dir) = build_dir.parent()
    {
        return Ok(profile_dir.to_owned());
    }
    Ok(dir.to_owned())
}
