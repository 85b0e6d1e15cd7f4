//! Tests the handbook's installation from Debian packages on two machines with systemd, alongside KrakenD's own package.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::artifacts::ArtifactSource;
use super::load::LoadGenerator;
use super::report::ScenarioReport;
use super::shell::{ensure_documented, retry, sh};
use super::{http, script_path};
use crate::run::{self, TempDir};

const GUIDES: &str = "deploy/handbook/guides";
const GATEWAY: &str = "10.56.0.2:8080";
/// Proxies to the node's own liveness probe, so that it needs no backend.
const CONFIG: &str = r#"{"version": 3, "endpoints": [{"endpoint": "/alive", "output_encoding": "no-op",
  "backend": [{"host": ["http://127.0.0.1:7080"], "url_pattern": "/livez", "encoding": "no-op"}]}]}"#;
/// Reverts the manager's unit and files to one shared user. Reinstalling the package replaces the unit.
const RUN_AS_KRAKEND: &str = "systemctl stop krakend-cluster-manager
useradd --system --user-group krakend
sed -i 's/=krakend-manager$/=krakend/' /usr/lib/systemd/system/krakend-cluster-manager.service
chown -R krakend: /var/lib/krakend-cluster-manager
install -m 600 -o krakend /var/lib/krakend-cluster-manager/group-secret /etc/krakend/group-secret
echo 'secret_file: /etc/krakend/group-secret' >> /etc/krakend/cluster-manager.yml
systemctl daemon-reload
systemctl start krakend-cluster-manager";

/// A machine of `deploy/e2e/systemd.sh`, by its number.
#[derive(Clone, Copy)]
struct SystemdMachine(u8);

const MANAGER: SystemdMachine = SystemdMachine(1);
const NODE: SystemdMachine = SystemdMachine(2);

impl SystemdMachine {
    /// The machine's root directory, relative to the state directory.
    fn root(self) -> PathBuf {
        PathBuf::from(format!("m{}", self.0))
    }

    fn command(self, action: &str) -> Command {
        let mut command = Command::new(script_path("systemd.sh"));
        command.args([action, &self.0.to_string()]);
        command
    }

    /// Runs a command line in `/srv`, where the packages are.
    fn sh(self, line: &str) -> Result<String> {
        run::capture(
            self.command("exec")
                .args(["sh", "-ec", &format!("cd /srv; {line}")]),
        )
    }

    /// Runs a command line of the guides.
    fn run_guide_command(self, line: &str) -> Result<String> {
        let architecture = sh("dpkg --print-architecture")?;
        self.sh(&ensure_documented(GUIDES, line)?.replace("amd64", &architecture))
    }
}

/// Builds the packages and unpacks a root for each machine.
///
/// # Errors
/// Packaging or debootstrap fails.
pub fn prepare(artifacts: &ArtifactSource, state: &Path) -> Result<()> {
    let packages = state.join("packages");
    artifacts.write_packages(&packages)?;
    run::run(Command::new(script_path("krakend-deb.sh")).arg(packages.join("krakend.deb")))?;
    std::fs::write(packages.join("krakend.json"), CONFIG)?;
    let debian = debian_root()?;
    for machine in [MANAGER, NODE] {
        let root = state.join(machine.root());
        run::run(Command::new("cp").arg("-a").arg(&debian).arg(&root))?;
        run::run(
            Command::new("cp")
                .arg("-r")
                .arg(packages.join("."))
                .arg(root.join("srv")),
        )?;
        let name = machine.root().display().to_string();
        std::fs::write(root.join("etc/hostname"), &name)?;
        let hosts = "127.0.0.1 localhost\n10.56.0.1 m1 manager-1.example.org\n10.56.0.2 m2\n";
        std::fs::write(root.join("etc/hosts"), hosts)?;
        // Fedora has this module, which crashes a static program that loads it.
        std::fs::write(root.join("etc/nsswitch.conf"), "hosts: myhostname files\n")?;
    }
    Ok(())
}

/// This machine's Debian release with systemd, bootstrapped once into the user's cache from the mirror that apt uses.
fn debian_root() -> Result<PathBuf> {
    let suite = sh(". /etc/os-release; echo $VERSION_CODENAME")?;
    let cache = run::cache_dir()?;
    let root = cache.join(format!("e2e-debian-{suite}"));
    if root.is_dir() {
        return Ok(root);
    }
    let sources = sh(
        "apt-get indextargets --format '$(CODENAME) $(COMPONENT) $(REPO_URI)' 'Created-By: Packages'",
    )?;
    let prefix = format!("{suite} main ");
    let mirror = sources.lines().find_map(|line| line.strip_prefix(&prefix));
    let mirror = mirror.context("apt has no mirror of this Debian release; run apt-get update")?;
    eprintln!("setup: bootstrapping Debian {suite} with systemd, once; some minutes");
    let work = TempDir::new(&cache, "unfinished")?;
    let temp_root = work.path().join("root");
    let mut debootstrap = Command::new("/usr/sbin/debootstrap");
    debootstrap
        .args([
            "--variant=minbase",
            "--include=systemd,systemd-sysv,dbus,sudo,iproute2,libnss-myhostname",
            &suite,
        ])
        .arg(&temp_root)
        .arg(mirror);
    run::capture(&mut debootstrap).context("`cargo xtask setup` installs debootstrap")?;
    std::fs::remove_dir_all(temp_root.join("var/cache/apt"))?;
    std::fs::rename(temp_root, &root)?;
    Ok(root)
}

/// Runs the scenario, inside the sandbox.
///
/// # Errors
/// A step fails.
pub fn run(report: &mut ScenarioReport) -> Result<()> {
    report.step("two machines boot", || {
        for machine in [MANAGER, NODE] {
            let root = std::path::absolute(machine.root())?;
            run::run(machine.command("boot").arg(root))?;
        }
        Ok(())
    })?;
    let outcome = scenario(report);
    for machine in [MANAGER, NODE] {
        let journal = machine.sh("journalctl --no-pager").unwrap_or_default();
        std::fs::write(format!("/var/log/journal-{}.log", machine.0), journal)?;
    }
    outcome
}

fn scenario(report: &mut ScenarioReport) -> Result<()> {
    let gateway: SocketAddr = GATEWAY.parse()?;
    report.step(
        "a manager makes a join token right after its installation",
        || {
            MANAGER.run_guide_command(
                "sudo apt install ./krakend-cluster-manager_0.5.0-1_amd64.deb",
            )?;
            MANAGER
                .run_guide_command("sudo krakend-cluster-manager token create-join > join-token")?;
            let [from, to] = [MANAGER, NODE].map(|machine| machine.root().join("srv/join-token"));
            Ok(std::fs::rename(from, to)?)
        },
    )?;
    report.step(
        "a node installs beside KrakenD's package, joins and serves",
        || {
            NODE.sh("apt install ./krakend.deb")?;
            NODE.run_guide_command("sudo apt install ./krakend-node_0.5.0-1_amd64.deb")?;
            NODE.run_guide_command(
                "sudo install -D -m 600 -o krakend join-token /etc/krakend/join-token",
            )?;
            NODE.run_guide_command(
                "sudo grep -qs '^seed:' /etc/krakend/service.yml || echo 'seed: manager-1.example.org:7000' | sudo tee -a /etc/krakend/service.yml",
            )?;
            // The stub KrakenD package cannot serve traffic, so use the embedded gateway.
            NODE.sh("echo 'gateway: embedded' >> /etc/krakend/service.yml")?;
            NODE.run_guide_command("sudo systemctl enable --now krakend-node")?;
            MANAGER
                .run_guide_command("sudo krakend-cluster-manager config publish krakend.json")?;
            retry(60, || http::get(gateway, "/alive")).map(drop)
        },
    )?;

    report.step(
        "the manager is set up as by release 0.4, as the user krakend",
        || {
            MANAGER.sh(RUN_AS_KRAKEND)?;
            retry(60, || MANAGER.sh("krakend-cluster-manager nodes")).map(drop)
        },
    )?;

    let load = LoadGenerator::start(gateway, "/alive");
    load.step(report, "the node reloads, and the manager's package is upgraded", || {
        NODE.sh("systemctl reload krakend-node")?;
        MANAGER.sh("apt install --reinstall --yes ./krakend-cluster-manager_*.deb; krakend-cluster-manager nodes")?;
        MANAGER.sh("test -z \"$(find /var/lib/krakend-cluster-manager /etc/krakend -user krakend)\"")?;
        retry(60, || MANAGER.sh("krakend-cluster-manager status")).map(drop)
    })?;
    load.finish(report)?;

    report.step(
        "the node starts again after KrakenD's package has deleted its user",
        || {
            let before = NODE.sh("id -u krakend")?;
            NODE.sh(
                "systemctl stop krakend-node; apt remove --yes krakend; apt purge --yes krakend",
            )?;
            ensure!(
                NODE.sh("id -u krakend")? == before,
                "the user has another id"
            );
            NODE.sh("systemctl start krakend-node")?;
            retry(60, || http::get(gateway, "/alive")).map(drop)
        },
    )?;
    report.step("systemd restarts a killed node", || {
        NODE.sh("systemctl kill --signal=KILL krakend-node")?;
        retry(30, || {
            NODE.sh("test $(systemctl show --value -p NRestarts krakend-node) = 1")
        })?;
        retry(60, || http::get(gateway, "/alive")).map(drop)
    })?;
    report.step("a purge stops the services and deletes their data", || {
        for (machine, program) in [(NODE, "krakend-node"), (MANAGER, "krakend-cluster-manager")] {
            machine.sh(&format!("apt purge --yes {program}; test ! -e /var/lib/{program}; ! systemctl is-active {program}"))?;
        }
        Ok(())
    })
}
