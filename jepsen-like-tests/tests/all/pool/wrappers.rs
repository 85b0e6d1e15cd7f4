//! Scripts in the place of a program: they give it a world of its own, and become it.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// With a wall clock that the file `clock` moves.
pub fn with_clock(library: &str, home: &Path, binary: &Path) -> Result<PathBuf> {
    let clock = home.join("clock");
    let text = format!(
        "export LD_PRELOAD={library} FAKETIME_TIMESTAMP_FILE={} FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1 DONT_FAKE_MONOTONIC=1\nexec {} \"$@\"\n",
        clock.display(),
        binary.display()
    );
    write_script(home.join("run"), &text)
}

/// With these variables, whose values hold no single quote.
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

/// On a machine that calls itself so: the program sees a copy of `/etc`, in which only that is different.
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
