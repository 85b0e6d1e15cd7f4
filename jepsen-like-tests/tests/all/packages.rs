//! Tests the Debian packages on a fresh Debian, next to KrakenD's package: installation, serving, upgrade, removal and purge.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::robustness::host::{LabSetupError, NetworkLab, ip_program};
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;

use crate::common;

const TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MANAGER: &str = "krakend-cluster-manager";
const NODE: &str = "krakend-node";
const SETTINGS: &str = "etc/krakend/service.yml";
const JOIN_TOKEN: &str = "etc/krakend/join-token";
const GROUP_SECRET: &str = "/etc/krakend/group-secret";
const JOIN_SECRET: &str = "/etc/krakend/join-secret";

/// Gives the manager's files to the user that both programs shared.
const FILES_OF_RELEASE_0_4: &str = r"cd /etc/krakend
chown -R krakend: /var/lib/krakend-cluster-manager
install -m 600 -o krakend /var/lib/krakend-cluster-manager/group-secret group-secret
echo a-join-secret-0123456789abcdef0123456789 | install -m 600 -o krakend /dev/stdin join-secret
printf 'secret_file: %s/group-secret\njoin_secret_file: [default=%s/join-secret]\n' $PWD $PWD >>cluster-manager.yml
";

/// A fake `systemctl` that enables units and records the calls that start or stop them.
const FAKE_SYSTEMCTL: &str = r#"#!/bin/sh
for unit; do :; done
link=/etc/systemd/system/multi-user.target.wants/$unit
case "$*" in
*is-enabled*) test -L "$link" && echo enabled ;;
*is-active*) exit 3 ;;
*preset*) ln -s "/lib/systemd/system/$unit" "$link" ;;
*start* | *stop*) echo "$*" >>/run/systemd/asked ;;
esac
"#;

/// Runs a command that must succeed, and returns its standard output.
fn run_ok(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("start {command:?}"))?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{command:?} ended with {}: {stdout}{stderr}",
        output.status
    );
    Ok(stdout)
}

/// Returns the path of a cached tarball of a fresh Debian. debootstrap builds it once, from the mirror that apt uses on this
/// machine.
fn fresh_debian() -> Result<PathBuf> {
    let cache = common::cache_dir();
    let release = std::fs::read_to_string("/etc/os-release")?;
    let suite = release
        .lines()
        .find_map(|line| line.strip_prefix("VERSION_CODENAME="));
    let suite = suite.context("this Debian does not say its name")?;
    let tarball = cache.join(format!("root-{suite}.tar.gz"));
    if tarball.is_file() {
        return Ok(tarball);
    }
    let format = "$(CODENAME) $(COMPONENT) $(REPO_URI)";
    let sources = run_ok(Command::new("apt-get").args([
        "indextargets",
        "--format",
        format,
        "Created-By: Packages",
    ]))?;
    let mirror = sources
        .lines()
        .find_map(|line| line.strip_prefix(&format!("{suite} main ")))
        .context("apt has no mirror with the packages of this Debian")?;
    std::fs::create_dir_all(&cache)?;
    let dir = tempfile::tempdir_in(&cache)?;
    let root = dir.path().join("root");
    eprintln!("making a fresh Debian, once; a minute or two");
    run_ok(
        Command::new("debootstrap")
            .args(["--variant=minbase", suite])
            .args([root.as_os_str(), OsStr::new(mirror)])
            .env("PATH", PATH),
    )?;
    // Remove apt's downloads, which make up half of the tree.
    for path in ["var/cache/apt", "var/lib/apt/lists", "usr/share/locale"] {
        std::fs::remove_dir_all(root.join(path))?;
    }
    let unfinished = dir.path().join("packed");
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--numeric-owner", "--file"]);
    run_ok(tar.arg(&unfinished).arg("-C").arg(&root).arg("."))?;
    std::fs::rename(unfinished, &tarball)?;
    Ok(tarball)
}

const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// A simulated machine: a chroot in its own network namespace.
struct ChrootMachine {
    root: PathBuf,
    namespace: String,
    address: std::net::Ipv4Addr,
}

impl ChrootMachine {
    /// Runs a command on the machine as root.
    fn run(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(ip_program().context("there is no `ip`")?);
        command.args(["netns", "exec", &self.namespace, "chroot"]);
        command.arg(&self.root).args(arguments);
        command.env_clear().envs([("PATH", PATH), ("LC_ALL", "C")]);
        run_ok(&mut command)
    }

    fn install(&self, packages: &Path) -> Result<()> {
        let to = self.root.join("packages");
        std::fs::create_dir(&to)?;
        let mut arguments = vec!["dpkg".to_owned(), "--force-unsafe-io".to_owned()];
        arguments.push("--install".to_owned());
        for entry in std::fs::read_dir(packages)? {
            let path = entry?.path();
            if path.extension() == Some(OsStr::new("deb")) {
                let name = path.file_name().unwrap_or_default();
                std::fs::copy(&path, to.join(name))?;
                arguments.push(format!("/packages/{}", name.to_string_lossy()));
            }
        }
        ensure!(arguments.len() == 6, "three packages: {arguments:?}");
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        self.run(&arguments)?;
        Ok(std::fs::remove_dir_all(to)?)
    }

    /// Installs or upgrades a stand-in for KrakenD's package.
    fn install_krakend(&self) -> Result<()> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/e2e/krakend-deb.sh");
        run_ok(Command::new(script).arg(self.root.join("krakend.deb")))?;
        self.run(&["dpkg", "--force-unsafe-io", "--install", "/krakend.deb"])?;
        Ok(std::fs::remove_file(self.root.join("krakend.deb"))?)
    }

    /// The ids of the user and the group that the node's unit names.
    fn account(&self) -> Result<String> {
        self.run(&["sh", "-ec", "id -u krakend; getent group krakend"])
    }

    fn can_read(&self, user: &str, path: &str) -> bool {
        let test = ["runuser", "-u", user, "--", "test", "-r", path];
        self.run(&test).is_ok()
    }

    /// Returns the `systemctl` start and stop calls recorded since this was last called.
    fn take_systemctl_calls(&self) -> Result<BTreeSet<String>> {
        let file = self.root.join("run/systemd/asked");
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        if file.exists() {
            std::fs::remove_file(file)?;
        }
        let calls = text.lines().map(|line| {
            let arguments = line
                .split(' ')
                .filter(|argument| !argument.starts_with("--"));
            arguments.collect::<Vec<_>>().join(" ")
        });
        Ok(calls.collect())
    }

    /// Starts a binary with the user and command line from its systemd unit.
    fn start(&self, name: &str) -> Result<ChildProcess> {
        let unit = self
            .root
            .join(format!("usr/lib/systemd/system/{name}.service"));
        let unit = std::fs::read_to_string(unit)?;
        let line = |key: &str| {
            let mut lines = unit.lines();
            let found = lines.find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
            found.with_context(|| format!("no {key} in {unit}"))
        };
        let user = format!("--userspec={}:{}", line("User")?, line("Group")?);
        let root = self.root.display().to_string();
        // `ip netns exec` creates a mount namespace, so this mount disappears with the process.
        let script = "mount -t proc proc \"$0/proc\" && exec chroot \"$@\"";
        let mut arguments = vec!["netns", "exec", &self.namespace, "sh", "-c", script, &root];
        arguments.extend([user.as_str(), &root]);
        arguments.extend(line("ExecStart")?.split(' '));
        let ip = ip_program().context("there is no `ip`")?;
        let log = self.root.with_extension("log");
        ChildProcess::start(name, &ip, &arguments, &log)
    }

    fn socket_address(&self, port: u16) -> SocketAddr {
        SocketAddr::from((self.address, port))
    }

    async fn wait_for_success(&self, port: u16, path: &str) -> Result<String> {
        let description = format!("{path} on port {port} is answered");
        let found = until(&description, TIMEOUT, || async {
            let response = HttpRequest::get(path)
                .send(self.socket_address(port), REQUEST_TIMEOUT)
                .await?;
            Ok(if response.status.is_success() {
                PollResult::Ready(response.excerpt())
            } else {
                PollResult::Pending(format!("{} {}", response.status, response.excerpt()))
            })
        });
        let log = || std::fs::read_to_string(self.root.with_extension("log"));
        found.await.with_context(|| log().unwrap_or_default())
    }

    /// Lists all files, except for dpkg's database, logs, runtime files and backups of the user database.
    fn files(&self) -> Result<BTreeSet<String>> {
        let paths = run_ok(
            Command::new("find")
                .arg(&self.root)
                .args(["-printf", "%P\n"]),
        )?;
        let ignored = ["var/lib/dpkg/", "var/log/", "run/"];
        let relevant = paths.lines().filter(|path| {
            let is_backup = path.starts_with("etc/") && path.ends_with('-');
            !is_backup && !ignored.iter().any(|it| path.starts_with(it))
        });
        Ok(relevant.map(str::to_owned).collect())
    }

    fn has_file(&self, path: &str) -> bool {
        self.root.join(path).exists()
    }
}

/// Builds the packages with this version number from the binaries under test.
fn build_packages(dir: &Path, version: &str) -> Result<PathBuf> {
    let output = dir.join(version);
    let bin_dir = sibling_bin_dir()?;
    let mut make = Command::new(bin_dir.join("xtask"));
    make.args(["package", "--version", version, "--programs"]);
    make.arg(&bin_dir).arg("--output").arg(&output);
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    make.env("CARGO_MANIFEST_DIR", repository.join("deploy/xtask"));
    // Strong compression would take longer than the rest of the test.
    make.env("DPKG_DEB_COMPRESSOR_TYPE", "none")
        .env("XZ_OPT", "-0");
    run_ok(&mut make).context("`cargo xtask package`")?;
    run_ok(
        Command::new("sha256sum")
            .args(["--check", "SHA256SUMS"])
            .current_dir(&output),
    )?;
    Ok(output)
}

/// Creates a machine with a fresh Debian and the fake `systemctl`.
fn create_machine(dir: &Path, lab: &NetworkLab) -> Result<ChrootMachine> {
    let root = dir.join("root");
    std::fs::create_dir(&root)?;
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--numeric-owner", "--file"]);
    run_ok(tar.arg(fresh_debian()?).arg("-C").arg(&root))?;
    let machine = ChrootMachine {
        root,
        namespace: lab.namespace(0),
        address: lab.address(0),
    };
    std::fs::create_dir_all(machine.root.join("run/systemd/system"))?;
    std::fs::write(machine.root.join("usr/bin/systemctl"), FAKE_SYSTEMCTL)?;
    machine.run(&["chmod", "755", "/usr/bin/systemctl"])?;
    Ok(machine)
}

fn systemctl_calls(calls: &[&str]) -> BTreeSet<String> {
    calls.iter().map(|it| format!("{it}.service")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn installed_packages_serve_keep_everything_in_an_upgrade_and_leave_nothing_after_a_purge()
-> Result<()> {
    let lab = match NetworkLab::new(1) {
        Ok(lab) => lab,
        Err(LabSetupError::NotPermitted(reason)) => {
            common::report_skipped(&format!(
                "Debian packages need a host of their own: {reason}"
            ));
            return Ok(());
        }
        Err(LabSetupError::Failed(error)) => return Err(error),
    };
    if !Path::new("/usr/sbin/debootstrap").exists() {
        common::skip("Debian packages: there is no debootstrap; run `cargo xtask setup`");
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let machine = create_machine(dir.path(), &lab)?;
    let before = machine.files()?;

    machine.install_krakend()?;
    machine.install(&build_packages(dir.path(), "0.0.1-1")?)?;
    // Installation starts only the manager, because a node cannot run without settings.
    ensure!(machine.take_systemctl_calls()? == systemctl_calls(&["start krakend-cluster-manager"]));
    let mut manager = machine.start(MANAGER)?;
    machine.wait_for_success(9897, "/readyz").await?;
    let secret = "/var/lib/krakend-cluster-manager/group-secret";
    ensure!(machine.can_read("krakend-manager", secret) && !machine.can_read("krakend", secret));
    let token = machine.run(&[MANAGER, "token", "create-join"])?;
    std::fs::write(machine.root.join(JOIN_TOKEN), token)?;
    machine.run(&["chown", "krakend:", &format!("/{JOIN_TOKEN}")])?;
    machine.run(&["chmod", "600", &format!("/{JOIN_TOKEN}")])?;
    let mut settings = std::fs::read_to_string(machine.root.join(SETTINGS))?;
    settings += "seed: 127.0.0.1:7000\ngossip_listen: 0.0.0.0:7010\n";
    // The stand-in for KrakenD cannot serve.
    settings += "gateway: embedded\n";
    std::fs::write(machine.root.join(SETTINGS), &settings)?;
    machine.run(&["systemctl", "preset", "krakend-node.service"])?;
    let mut node = machine.start(NODE)?;
    let backend =
        json!({"host": ["http://127.0.0.1:9897"], "url_pattern": "/livez", "encoding": "no-op"});
    let endpoint = json!({"endpoint": "/alive", "output_encoding": "no-op", "backend": [backend]});
    let document = json!({"version": 3, "name": "packaged", "endpoints": [endpoint]});
    std::fs::write(machine.root.join("tmp/krakend.json"), document.to_string())?;
    machine.run(&[MANAGER, "config", "publish", "/tmp/krakend.json"])?;
    std::fs::remove_file(machine.root.join("tmp/krakend.json"))?;
    machine.wait_for_success(8080, "/alive").await?;
    let nodes = machine.run(&[MANAGER, "nodes", "--output", "json"])?;
    let id = |nodes: &str| -> Result<String> {
        let nodes: serde_json::Value = serde_json::from_str(nodes)?;
        let nodes = nodes["nodes"].as_array().context("nodes")?;
        ensure!(nodes.len() == 1, "{nodes:?}");
        Ok(nodes[0]["id"].to_string())
    };

    // Stop both processes, because `deluser` does not remove a user that has running processes.
    for process in [&mut node, &mut manager] {
        process.terminate()?;
        process.wait(TIMEOUT).await?;
    }
    let account = machine.account()?;
    machine.install_krakend()?;
    ensure!(machine.account()? == account, "after KrakenD's upgrade");
    for action in ["--remove", "--purge"] {
        machine.run(&["dpkg", action, "krakend"])?;
        ensure!(machine.account()? == account, "after {action} of KrakenD");
    }

    machine.run(&["sh", "-ec", FILES_OF_RELEASE_0_4])?;
    machine.install(&build_packages(dir.path(), "0.0.2-1")?)?;
    for (path, is_shared) in [(secret, false), (GROUP_SECRET, false), (JOIN_SECRET, true)] {
        ensure!(machine.can_read("krakend-manager", path), "{path}");
        ensure!(machine.can_read("krakend", path) == is_shared, "{path}");
    }
    let restarted = ["restart krakend-cluster-manager", "restart krakend-node"];
    ensure!(machine.take_systemctl_calls()? == systemctl_calls(&restarted));
    let (mut manager, mut node) = (machine.start(MANAGER)?, machine.start(NODE)?);
    machine.wait_for_success(9897, "/readyz").await?;
    machine.wait_for_success(8080, "/alive").await?;
    let same = machine.run(&[MANAGER, "nodes", "--output", "json"])?;
    ensure!(id(&same)? == id(&nodes)?, "{nodes} and then {same}");
    ensure!(std::fs::read_to_string(machine.root.join(SETTINGS))? == settings);

    machine.run(&["dpkg", "--remove", MANAGER, NODE])?;
    let stopped = ["stop krakend-cluster-manager", "stop krakend-node"];
    ensure!(machine.take_systemctl_calls()? == systemctl_calls(&stopped));
    for process in [&mut node, &mut manager] {
        process.terminate()?;
        process.wait(TIMEOUT).await?;
    }
    for (path, stays) in [
        ("usr/bin/krakend-node", false),
        (SETTINGS, true),
        ("var/lib/krakend-cluster-manager/admin-token", true),
    ] {
        ensure!(machine.has_file(path) == stays, "{path} after the removal");
    }

    // The test created these files, so the purge is not expected to remove them.
    machine.run(&["rm", &format!("/{JOIN_TOKEN}"), GROUP_SECRET, JOIN_SECRET])?;
    machine.run(&["dpkg", "--purge", MANAGER, NODE, "krakendctl"])?;
    let after = machine.files()?;
    let changed: Vec<&String> = after.symmetric_difference(&before).collect();
    if !changed.is_empty() {
        bail!("not as before the installation: {changed:?}");
    }
    Ok(())
}
