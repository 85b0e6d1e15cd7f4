//! `cargo xtask setup`: installs the tools that the build and the tests need besides Rust.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};
use krakend_web_build::can_compile as has_wasm;

use crate::{
    axe, contract,
    debian::{ALERTMANAGER, HAPROXY, PROMETHEUS},
    krakend, nextest, run,
};

/// A tool or library that may be missing, and the Debian packages that provide it.
struct SystemDependency {
    description: &'static str,
    packages: &'static [&'static str],
    is_installed: fn() -> bool,
    /// Whether the build fails without this dependency. Without an optional one, tests are skipped or the output is larger.
    required: bool,
}

const DEPENDENCIES: [SystemDependency; 9] = [
    SystemDependency {
        description: "a compiler for WebAssembly",
        packages: &["rustc-web", "cargo-web", "rust-web-src"],
        is_installed: has_wasm,
        required: true,
    },
    SystemDependency {
        description: "wasm-opt",
        packages: &["binaryen"],
        is_installed: || run::find_on_path("wasm-opt").is_some(),
        required: false,
    },
    SystemDependency {
        description: "Chromium",
        packages: &["chromium"],
        is_installed: has_chromium,
        required: false,
    },
    SystemDependency {
        description: "chromedriver",
        packages: &["chromium-driver"],
        is_installed: || run::find_on_path("chromedriver").is_some(),
        required: false,
    },
    SystemDependency {
        description: "certutil, for tests of HTTPS in a browser",
        packages: &["libnss3-tools"],
        is_installed: || run::find_on_path("certutil").is_some(),
        required: false,
    },
    SystemDependency {
        description: "libfaketime, for tests of wrong clocks",
        packages: &["libfaketime"],
        is_installed: has_faketime,
        required: false,
    },
    SystemDependency {
        description: "iptables, for tests of lost packets",
        packages: &["iptables"],
        is_installed: has_iptables,
        required: false,
    },
    SystemDependency {
        description: "debootstrap, for the test of the Debian packages",
        packages: &["debootstrap"],
        is_installed: || Path::new("/usr/sbin/debootstrap").exists(),
        required: false,
    },
    SystemDependency {
        description: "npm, for the dashboard's text editor and axe-core",
        packages: &["npm"],
        is_installed: || run::find_on_path("npm").is_some(),
        required: false,
    },
];

/// Installs all missing dependencies.
///
/// # Errors
/// An installation fails, or needs root. In that case the message gives the command to run.
pub fn run() -> Result<()> {
    ensure(true)
}

/// Installs only the build's dependencies, and a browser if `with_browser` is set.
///
/// # Errors
/// See [`run`].
pub fn for_demo(with_browser: bool) -> Result<()> {
    let is_browser = |dependency: &SystemDependency| dependency.packages[0].starts_with("chromium");
    let needed = DEPENDENCIES
        .iter()
        .filter(|dependency| dependency.required || (with_browser && is_browser(dependency)));
    let missing: Vec<&SystemDependency> = needed
        .filter(|dependency| !(dependency.is_installed)())
        .collect();
    if missing.is_empty() {
        Ok(())
    } else {
        install(&missing, true)
    }
}

/// Like [`run`], but unless `require_all` is set, optional dependencies that cannot be installed are reported and skipped.
///
/// # Errors
/// See [`run`].
pub fn ensure(require_all: bool) -> Result<()> {
    let missing: Vec<&SystemDependency> = DEPENDENCIES
        .iter()
        .filter(|dependency| !(dependency.is_installed)())
        .collect();
    if !missing.is_empty() {
        install(&missing, require_all)?;
    }
    for tool in [PROMETHEUS, ALERTMANAGER] {
        let name = tool.name;
        match tool.ensure()? {
            Some(path) => eprintln!("setup: {}", path.display()),
            None if run::is_ci() => bail!(
                "there is neither a {name} nor apt-get to fetch it; with CI=true that is a failure"
            ),
            None => eprintln!("setup: no {name} and no apt-get; its test is left out"),
        }
    }
    nextest::ensure()?;
    contract::ensure()?;
    axe::ensure()?;
    match HAPROXY.ensure()? {
        Some(path) => eprintln!("setup: HAProxy {}", path.display()),
        None => eprintln!("setup: no haproxy on the PATH and no apt-get; its test is left out"),
    }
    match krakend::ensure()? {
        Some(path) => eprintln!("setup: KrakenD {}", path.display()),
        None if run::is_ci() => {
            bail!("there is neither a krakend nor a go on the PATH; with CI=true that is a failure")
        }
        None => eprintln!(
            "setup: no krakend and no go on the PATH; what needs a real KrakenD is left out"
        ),
    }
    Ok(())
}

fn install(missing: &[&SystemDependency], require_all: bool) -> Result<()> {
    if missing.iter().any(|dependency| dependency.required) && add_rustup_target() {
        let rest: Vec<&SystemDependency> = missing
            .iter()
            .copied()
            .filter(|dependency| !(dependency.is_installed)())
            .collect();
        return if rest.is_empty() {
            Ok(())
        } else {
            install(&rest, require_all)
        };
    }
    let names = missing
        .iter()
        .map(|dependency| dependency.description)
        .collect::<Vec<_>>()
        .join(", ");
    let packages: Vec<&str> = missing
        .iter()
        .flat_map(|dependency| dependency.packages)
        .copied()
        .collect();
    let command = format!(
        "apt-get update && apt-get install -y --no-install-recommends {}",
        packages.join(" ")
    );
    let can_install = is_root() && run::find_on_path("apt-get").is_some();
    if can_install {
        eprintln!("setup: installing {names}");
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &command])
            .env("DEBIAN_FRONTEND", "noninteractive")
            .stdout(std::io::stderr());
        return run::run(&mut shell);
    }
    if require_all || missing.iter().any(|dependency| dependency.required) {
        bail!(
            "{names} missing. As root, run this one command, then this again:\n\n    {command}\n"
        );
    }
    eprintln!("setup: {names} missing, so something is left out. As root: {command}");
    Ok(())
}

/// Tries to install the WebAssembly target with rustup, the simplest way if rustup can reach its server.
fn add_rustup_target() -> bool {
    if has_wasm() || run::find_on_path("rustup").is_none() {
        return false;
    }
    eprintln!("setup: rustup target add wasm32-unknown-unknown");
    let status = Command::new("rustup")
        .args(["target", "add", "wasm32-unknown-unknown"])
        .stdout(std::io::stderr())
        .status();
    status.is_ok_and(|status| status.success()) && has_wasm()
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

fn is_root() -> bool {
    run::try_capture("id", &["-u"]).as_deref() == Some("0")
}
