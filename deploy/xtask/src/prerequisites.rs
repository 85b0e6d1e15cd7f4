//! The system packages that builds and tests need. Root gets them installed, and others get the command.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use krakend_web_build::can_compile;

use crate::run;

struct Prerequisite {
    description: &'static str,
    /// By [`Distribution`]; empty where no package helps.
    packages: [&'static str; 3],
    is_installed: fn() -> bool,
}

#[derive(Clone, Copy)]
enum Distribution {
    Debian,
    Ubuntu,
    Fedora,
}

const WASM_TARGET: Prerequisite = Prerequisite {
    description: "the WebAssembly target (`rustup target add wasm32-unknown-unknown`)",
    packages: ["", "", "rust-std-static-wasm32-unknown-unknown"],
    is_installed: can_compile,
};
const NPM: Prerequisite = Prerequisite {
    description: "npm, for the dashboard's text editor",
    packages: ["npm", "npm", "npm"],
    is_installed: || run::find_on_path("npm").is_some(),
};
const TEST_TOOLS: [Prerequisite; 5] = [
    Prerequisite {
        description: "Chromium and chromedriver",
        packages: [
            "chromium chromium-driver",
            "chromium-browser chromium-chromedriver",
            "chromium chromedriver",
        ],
        is_installed: || has_chromium() && run::find_on_path("chromedriver").is_some(),
    },
    Prerequisite {
        description: "certutil, for tests of HTTPS in a browser",
        packages: ["libnss3-tools", "libnss3-tools", "nss-tools"],
        is_installed: || run::find_on_path("certutil").is_some(),
    },
    Prerequisite {
        description: "libfaketime, for tests of wrong clocks",
        packages: ["libfaketime", "libfaketime", ""],
        is_installed: has_faketime,
    },
    Prerequisite {
        description: "iptables, for tests of lost packets",
        packages: [
            "iptables iproute2",
            "iptables iproute2",
            "iptables-nft iproute",
        ],
        is_installed: has_iptables,
    },
    Prerequisite {
        description: "debootstrap, for the test of the Debian packages",
        packages: ["debootstrap", "debootstrap", ""],
        is_installed: || Path::new("/usr/sbin/debootstrap").exists(),
    },
];

/// Provides what every build needs. The C compiler is known to work, because it has linked this program.
///
/// # Errors
/// The WebAssembly target is missing. The message says how to install it.
pub fn for_build() -> Result<()> {
    if !can_compile() && run::find_on_path("rustup").is_some() {
        // If rustup cannot reach its server, a package may still help.
        let _ = run::run(Command::new("rustup").args(["target", "add", "wasm32-unknown-unknown"]));
    }
    provide(&[WASM_TARGET], true)
}

/// Provides npm, without which the dashboard has a plain text area.
///
/// # Errors
/// The installation fails.
pub fn for_editor() -> Result<()> {
    provide(&[NPM], false)
}

/// Provides the packages that only `test --full` needs.
///
/// # Errors
/// The installation fails, or one of them is missing and `is_required` is set.
pub fn for_full_test(is_required: bool) -> Result<()> {
    provide(&TEST_TOOLS, is_required)
}

fn provide(needed: &[Prerequisite], is_required: bool) -> Result<()> {
    let os_release = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
    let mut missing = Vec::from_iter(needed.iter().filter(|tool| !(tool.is_installed)()));
    let mut command = install_command(&os_release, &missing);
    if run::try_capture("id", &["-u"]).as_deref() == Some("0")
        && let Some(command) = command.take()
    {
        eprintln!("setup: {command}");
        let mut shell = Command::new("sh");
        shell
            .env("DEBIAN_FRONTEND", "noninteractive")
            .stdout(std::io::stderr());
        run::run(shell.args(["-c", &command]))?;
        missing.retain(|tool| !(tool.is_installed)());
    }
    if missing.is_empty() {
        return Ok(());
    }
    let names = Vec::from_iter(missing.iter().map(|tool| tool.description));
    let mut message = format!("missing: {}", names.join("; "));
    if let Some(command) = command {
        message += &format!(". To install packages, run as root:\n\n    {command}\n");
    }
    ensure!(!is_required, message);
    eprintln!("setup: {message}");
    Ok(())
}

/// The command that installs `missing` on the system that `os_release` describes, if one is known.
fn install_command(os_release: &str, missing: &[&Prerequisite]) -> Option<String> {
    let field = |name| os_release.lines().find_map(|line| line.strip_prefix(name));
    let ids = [field("ID="), field("ID_LIKE=")].into_iter().flatten();
    let distribution = ids
        .flat_map(|ids| ids.split([' ', '"']))
        .find_map(|id| match id {
            "debian" => Some(Distribution::Debian),
            "ubuntu" => Some(Distribution::Ubuntu),
            "fedora" => Some(Distribution::Fedora),
            _ => None,
        })?;
    let packages = missing
        .iter()
        .flat_map(|tool| tool.packages[distribution as usize].split_whitespace());
    let packages = Vec::from_iter(packages).join(" ");
    match distribution {
        _ if packages.is_empty() => None,
        Distribution::Fedora => Some(format!("dnf install -y {packages}")),
        _ => Some(format!(
            "apt-get update && apt-get install -y --no-install-recommends {packages}"
        )),
    }
}

fn has_chromium() -> bool {
    ["chromium", "chromium-browser", "google-chrome"]
        .iter()
        .any(|name| run::find_on_path(name).is_some())
}

/// Checks for libfaketime at the same paths that the tests search.
fn has_faketime() -> bool {
    [
        "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1",
        "/usr/lib/aarch64-linux-gnu/faketime/libfaketime.so.1",
        "/usr/lib/faketime/libfaketime.so.1",
    ]
    .iter()
    .any(|path| Path::new(path).exists())
}

/// Also checks for iptables in `/usr/sbin`, which is often not on a user's `PATH`.
fn has_iptables() -> bool {
    run::find_on_path("iptables").is_some() || Path::new("/usr/sbin/iptables").exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_suits_the_distribution() {
        let command = |os_release| install_command(os_release, &[&TEST_TOOLS[0]]);
        for (os_release, ending) in [
            ("VERSION_ID=12\nID=debian", "chromium chromium-driver"),
            ("ID=pop\nID_LIKE=\"ubuntu debian\"", "chromium-chromedriver"),
            ("ID=fedora", "dnf install -y chromium chromedriver"),
        ] {
            assert!(command(os_release).unwrap().ends_with(ending));
        }
        assert_eq!(command("ID=arch"), None);
        assert_eq!(install_command("ID=ubuntu", &[&WASM_TARGET]), None);
    }
}
