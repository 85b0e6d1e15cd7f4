//! Wrapper scripts that set up a clock, environment or machine id and then `exec` a binary.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Wraps a binary so that the file `clock` shifts its wall clock.
pub fn with_clock(library: &str, home: &Path, binary: &Path) -> Result<PathBuf> {
    let clock = home.join("clock");
    let text = format!(
        "export LD_PRELOAD={library} FAKETIME_TIMESTAMP_FILE={} FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1 DONT_FAKE_MONOTONIC=1\nexec {} \"$@\"\n",
        clock.display(),
        binary.display()
    );
    write_script(home.join("run"), &text)
}

/// Wraps a binary so that it runs with these environment variables. The values must not contain single quotes.
pub fn with_environment(
    environment: &[(&str, &str)],
    home: &Path,
    binary: &Path,
) -> Result<PathBuf> {
    let exports = environment
        .iter()
        .map(|(name, value)| format!("export {name}='{value}'\n"));
    let text = format!(
        "{}exec {} \"$@\"\n",
        exports.collect::<String>(),
        binary.display()
    );
    write_script(home.join("with-environment"), &text)
}

/// Wraps a binary so that it sees a copy of `/etc` that differs only in having `name` as its `machine-id`.
pub fn with_machine_id(name: &str, home: &Path, binary: &Path) -> Result<PathBuf> {
    let etc = home.join("etc");
    if !etc.exists() {
        let mut copy = Command::new("cp");
        let copied = copy.args(["--archive", "/etc"]).arg(&etc).status();
        ensure!(copied.context("cp")?.success(), "/etc is not copied");
    }
    let id = etc.join("machine-id");
    let temporary = etc.join("machine-id.new");
    std::fs::write(&temporary, format!("{name}\n"))?;
    std::fs::rename(temporary, id)?;
    let inside = format!(
        "mount --bind {} /etc\nexec {} \"$@\"\n",
        etc.display(),
        binary.display()
    );
    let inside = write_script(home.join("inside"), &inside)?;
    let outside = format!("exec unshare --mount {} \"$@\"\n", inside.display());
    write_script(home.join("outside"), &outside)
}

fn write_script(path: PathBuf, text: &str) -> Result<PathBuf> {
    std::fs::write(&path, format!("#!/bin/sh\nset -e\n{text}"))?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755))?;
    Ok(path)
}
