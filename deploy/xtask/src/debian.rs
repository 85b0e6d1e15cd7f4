//! Programs that tests need and that must not be installed, because that would start a service and needs root: Debian's
//! packages unpacked into the user's cache.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::run;

/// A program, its packages (with the libraries that a plain machine lacks), and where it is in them.
pub struct DebianTool {
    pub name: &'static str,
    pub packages: &'static [&'static str],
    pub program: &'static str,
    /// Other programs of the package that are needed: one on the `PATH` without them does not do.
    pub companions: &'static [&'static str],
}

/// The balancer of the tests.
pub const HAPROXY: DebianTool = DebianTool {
    name: "haproxy",
    packages: &[
        "haproxy",
        "liblua5.3-0",
        "libopentracing-c-wrapper0",
        "libopentracing1",
    ],
    program: "usr/sbin/haproxy",
    companions: &[],
};

/// What scrapes in the tests, and checks rules.
pub const PROMETHEUS: DebianTool = DebianTool {
    name: "prometheus",
    packages: &["prometheus"],
    program: "usr/bin/prometheus",
    companions: &["promtool"],
};

/// The backend of the gateway's benchmark.
pub const NGINX: DebianTool = DebianTool {
    name: "nginx",
    packages: &["nginx", "libpcre2-8-0"],
    program: "usr/sbin/nginx",
    companions: &[],
};

/// Its client.
pub const WRK: DebianTool = DebianTool {
    name: "wrk",
    packages: &["wrk", "libluajit2-5.1-2"],
    program: "usr/bin/wrk",
    companions: &[],
};

impl DebianTool {
    /// The program: the one on the `PATH`, or the unpacked one; nothing where there is no way to get it.
    ///
    /// # Errors
    /// A package cannot be unpacked.
    pub fn ensure(&self) -> Result<Option<PathBuf>> {
        let has_companions = self
            .companions
            .iter()
            .all(|it| run::find_on_path(it).is_some());
        if let Some(found) = run::find_on_path(self.name).filter(|_| has_companions) {
            return Ok(Some(found));
        }
        Ok(self.unpack()?.map(|root| root.join(self.program)))
    }

    /// The directory with the packages' files, whatever is on the `PATH`; nothing where there is no way to get them.
    ///
    /// # Errors
    /// A package cannot be unpacked.
    pub fn unpack(&self) -> Result<Option<PathBuf>> {
        let dir = run::cache_dir()?.join(self.name);
        if dir.join(self.program).is_file() {
            return Ok(Some(dir));
        }
        if run::find_on_path("apt-get").is_none() || run::find_on_path("dpkg").is_none() {
            return Ok(None);
        }
        eprintln!(
            "setup: fetching Debian's {} into {}",
            self.name,
            dir.display()
        );
        // Renamed when it is whole: what was interrupted must not look like what is done.
        let temp_dir = dir.with_extension(std::process::id().to_string());
        std::fs::create_dir_all(&temp_dir)
            .with_context(|| format!("make {}", temp_dir.display()))?;
        let fetched = Command::new("apt-get")
            .current_dir(&temp_dir)
            .arg("download")
            .args(self.packages)
            .stdout(std::io::stderr())
            .status();
        if !fetched.is_ok_and(|status| status.success()) {
            eprintln!(
                "setup: apt-get knows no {} (as root: apt-get update)",
                self.name
            );
            std::fs::remove_dir_all(&temp_dir)?;
            return Ok(None);
        }
        let mut shell = Command::new("sh");
        shell.current_dir(&temp_dir).args([
            "-c",
            "for package in *.deb; do dpkg -x \"$package\" . && rm \"$package\" || exit 1; done",
        ]);
        run::run(&mut shell)?;
        std::fs::rename(&temp_dir, &dir).with_context(|| format!("rename to {}", dir.display()))?;
        Ok(Some(dir))
    }

    /// Like [`Self::unpack`], for commands that cannot do without the packages.
    ///
    /// # Errors
    /// They cannot be fetched or unpacked.
    pub fn require(&self) -> Result<PathBuf> {
        let packages = self.packages.join(", ");
        self.unpack()?
            .with_context(|| format!("this needs apt-get and dpkg to fetch Debian's {packages}"))
    }
}
