//! Programs that Debian does not package, installed from conda-forge into the user's cache.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::run;

/// A named conda environment and the packages to install in it.
pub struct CondaEnvironment {
    pub name: &'static str,
    /// Conda match specifications, such as `kubernetes-client=1.34`.
    pub packages: &'static [&'static str],
}

impl CondaEnvironment {
    /// Returns the environment's `bin` directory, installing it on first use. Returns `None` if it is not installed and
    /// micromamba is missing.
    ///
    /// # Errors
    /// The installation fails.
    pub fn ensure(&self) -> Result<Option<PathBuf>> {
        let prefix = run::cache_dir()?.join(self.name);
        let marker = prefix.join("installed");
        let specs = self.packages.join(" ");
        if std::fs::read_to_string(&marker).ok().as_ref() != Some(&specs) {
            let Some(micromamba) = run::find_on_path("micromamba") else {
                return Ok(None);
            };
            eprintln!("setup: installing {specs} into {}", prefix.display());
            if prefix.exists() {
                std::fs::remove_dir_all(&prefix)?;
            }
            let mut create = Command::new(micromamba);
            create
                .args(["create", "--yes", "--quiet", "--channel", "conda-forge"])
                .arg("--prefix")
                .arg(&prefix)
                .args(self.packages)
                .stdout(std::io::stderr());
            run::run(&mut create)?;
            std::fs::write(marker, specs)?;
        }
        Ok(Some(prefix.join("bin")))
    }

    /// Like [`Self::ensure`], for commands that cannot do without the programs.
    ///
    /// # Errors
    /// There is no micromamba, or the installation fails.
    pub fn require(&self) -> Result<PathBuf> {
        let packages = self.packages.join(", ");
        self.ensure()?
            .with_context(|| format!("this needs micromamba on the PATH to install {packages}"))
    }
}
