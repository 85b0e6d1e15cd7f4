//! Unpacks Debian packages that tests need into the user's cache. Installing them would need root and would start services.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::run;

/// A tool from Debian: its packages (including libraries that a minimal system lacks) and the path of its binary within them.
pub struct DebianTool {
    pub name: &'static str,
    pub packages: &'static [&'static str],
    pub program: &'static str,
    /// Other required binaries of the package. The tool is taken from the `PATH` only if these are there too.
    pub companions: &'static [&'static str],
}

/// The load balancer used in tests.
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

/// Prometheus scrapes metrics in tests, and its `promtool` checks rule files.
pub const PROMETHEUS: DebianTool = DebianTool {
    name: "prometheus",
    packages: &["prometheus"],
    program: "usr/bin/prometheus",
    companions: &["promtool"],
};

/// Receives notifications in tests.
pub const ALERTMANAGER: DebianTool = DebianTool {
    name: "prometheus-alertmanager",
    packages: &["prometheus-alertmanager"],
    program: "usr/bin/prometheus-alertmanager",
    companions: &[],
};

/// Makes keys and opens encrypted backups in tests.
pub const AGE: DebianTool = DebianTool {
    name: "age",
    packages: &["age"],
    program: "usr/bin/age",
    companions: &["age-keygen"],
};

/// The backend of the gateway's benchmark.
pub const NGINX: DebianTool = DebianTool {
    name: "nginx",
    packages: &["nginx", "libpcre2-8-0"],
    program: "usr/sbin/nginx",
    companions: &[],
};

/// The load generator of the gateway's benchmark.
pub const WRK: DebianTool = DebianTool {
    name: "wrk",
    packages: &["wrk", "libluajit2-5.1-2"],
    program: "usr/bin/wrk",
    companions: &[],
};

/// The peer in the benchmark of rate limits.
pub const REDIS: DebianTool = DebianTool {
    name: "redis-server",
    packages: &[
        "redis-server",
        "redis-tools",
        "libjemalloc2",
        "liblzf1",
        "libatomic1",
    ],
    program: "usr/bin/redis-server",
    companions: &[],
};

impl DebianTool {
    /// Returns the binary from the `PATH`, or else from the unpacked packages. Returns `None` if it cannot be fetched.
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

    /// Returns the directory of the unpacked packages, ignoring the `PATH`. Returns `None` if they cannot be fetched.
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
        // Unpack under a temporary name and rename at the end, so that an interrupted run does not look complete.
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
            "for package in *.deb; do dpkg -x \"$package\" . && dpkg -f \"$package\" >\"${package%%_*}.control\" && rm \"$package\" || exit 1; done",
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
