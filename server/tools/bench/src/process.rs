//! Runs each member in its own process group, logs its output to a file, and kills it on drop.

use std::fs::OpenOptions;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rand::RngExt;
use tokio::process::{Child, Command};

/// Below the kernel's ephemeral port range, so that a killed member's port is still free when it restarts.
const PORTS: std::ops::Range<u16> = 15_000..32_000;

/// Longer than a gateway's grace period for in-flight requests.
const EXIT_TIMEOUT: Duration = Duration::from_secs(40);

/// The command and log file for starting one member.
#[derive(Clone, Debug)]
pub struct ProcessSpec {
    pub name: String,
    pub program: PathBuf,
    pub arguments: Vec<String>,
    pub log: PathBuf,
}

/// The processes of one group. They are killed on drop.
#[derive(Debug)]
pub struct MemberProcesses {
    list: Vec<(ProcessSpec, Option<Child>)>,
}

impl MemberProcesses {
    /// Creates the group without starting any process.
    pub fn new(specs: Vec<ProcessSpec>) -> Self {
        Self {
            list: specs.into_iter().map(|spec| (spec, None)).collect(),
        }
    }

    /// Starts every member.
    ///
    /// # Errors
    /// A member cannot be started.
    pub fn start_all(&mut self) -> Result<()> {
        (0..self.list.len()).try_for_each(|member| self.start(member))
    }

    /// Starts or restarts one member.
    ///
    /// # Errors
    /// The log cannot be opened, or the process cannot be started.
    pub fn start(&mut self, member: usize) -> Result<()> {
        let (spec, child) = &mut self.list[member];
        *child = Some(spawn(spec)?);
        Ok(())
    }

    /// Changes how a member is started from now on.
    pub fn spec_mut(&mut self, member: usize) -> &mut ProcessSpec {
        &mut self.list[member].0
    }

    /// Sends SIGKILL to a member, and waits for it to exit.
    ///
    /// # Errors
    /// The member was not running.
    pub async fn kill(&mut self, member: usize) -> Result<()> {
        let (spec, child) = &mut self.list[member];
        let mut child = child
            .take()
            .with_context(|| format!("{} does not run", spec.name))?;
        let pid = pid(&child).with_context(|| format!("{} ended by itself", spec.name))?;
        kill(pid, Signal::SIGKILL).with_context(|| format!("kill -9 {}", spec.name))?;
        child
            .wait()
            .await
            .with_context(|| format!("wait for {}", spec.name))?;
        Ok(())
    }

    /// Sends SIGTERM to a member, and waits for it to stop its children and exit.
    ///
    /// # Errors
    /// The member was not running, or does not exit in time.
    pub async fn terminate(&mut self, member: usize) -> Result<()> {
        let (spec, child) = &mut self.list[member];
        let mut child = child
            .take()
            .with_context(|| format!("{} does not run", spec.name))?;
        let pid = pid(&child).with_context(|| format!("{} ended by itself", spec.name))?;
        kill(pid, Signal::SIGTERM).with_context(|| format!("end {}", spec.name))?;
        let exited = tokio::time::timeout(EXIT_TIMEOUT, child.wait()).await;
        exited.with_context(|| format!("{} does not end", spec.name))??;
        Ok(())
    }

    /// Checks that every started member is still running.
    ///
    /// # Errors
    /// A member has exited. The error includes its name, exit status and log path.
    pub fn expect_running(&mut self) -> Result<()> {
        for (spec, child) in &mut self.list {
            let Some(child) = child else { continue };
            if let Some(status) = child.try_wait()? {
                let log = spec.log.display();
                bail!("{} ended by itself ({status}): see {log}", spec.name);
            }
        }
        Ok(())
    }

    /// Returns the resident memory of each running member in MiB.
    ///
    /// # Errors
    /// The value cannot be read from `/proc`.
    pub fn memory_mb(&self) -> Result<Vec<f64>> {
        let running = (0..self.list.len()).filter(|member| self.list[*member].1.is_some());
        running
            .map(|member| Ok(self.proc_field(member, "status", "VmRSS:")? as f64 / 1024.0))
            .collect()
    }

    /// Returns the CPU time of each running member so far, in seconds.
    ///
    /// # Errors
    /// The value cannot be read from `/proc`.
    pub fn cpu_s(&self) -> Result<Vec<f64>> {
        let running = self.list.iter().filter_map(|(_, child)| child.as_ref());
        running
            .map(|child| {
                let pid = pid(child).context("a member ended by itself")?;
                let file = format!("/proc/{pid}/stat");
                let text =
                    std::fs::read_to_string(&file).with_context(|| format!("read {file}"))?;
                parse_cpu_s(&text).with_context(|| format!("{file} has no times"))
            })
            .collect()
    }

    /// Returns the `/proc` directory of a running member.
    pub fn proc_dir(&self, member: usize) -> Option<PathBuf> {
        let pid = pid(self.list.get(member)?.1.as_ref()?)?;
        Some(format!("/proc/{pid}").into())
    }

    /// Returns the highest resident memory of a running member so far, in MiB.
    ///
    /// # Errors
    /// The value cannot be read from `/proc`.
    pub fn peak_memory_mb(&self, member: usize) -> Result<f64> {
        Ok(self.proc_field(member, "status", "VmHWM:")? as f64 / 1024.0)
    }

    /// Returns how many bytes a running member has caused to be written to disks.
    ///
    /// # Errors
    /// The value cannot be read from `/proc`.
    pub fn written_bytes(&self, member: usize) -> Result<u64> {
        self.proc_field(member, "io", "write_bytes:")
    }

    fn proc_field(&self, member: usize, file: &str, label: &str) -> Result<u64> {
        let dir = self.proc_dir(member).context("a member does not run")?;
        read_proc_field(&dir.join(file), label)
    }
}

/// Returns user plus system time in seconds. Linux reports them in hundredths of a second, in fields 14 and 15 of
/// `/proc/PID/stat`.
fn parse_cpu_s(stat: &str) -> Option<f64> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some((user + system) / 100.0)
}

fn pid(child: &Child) -> Option<Pid> {
    child
        .id()
        .and_then(|id| i32::try_from(id).ok())
        .map(Pid::from_raw)
}

/// Returns the resident memory of this process in MiB.
///
/// # Errors
/// The value cannot be read from `/proc`.
pub fn own_memory_mb() -> Result<f64> {
    Ok(read_proc_field(Path::new("/proc/self/status"), "VmRSS:")? as f64 / 1024.0)
}

/// Reads the number after `label` in a file of `/proc`.
///
/// # Errors
/// The process has ended.
pub fn read_proc_field(file: &Path, label: &str) -> Result<u64> {
    let text = std::fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
    let rest = text.lines().find_map(|line| line.strip_prefix(label));
    let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("{} has no {label}", file.display()))
}

/// Runs a command to its end.
///
/// # Errors
/// It cannot be started, or fails. The error includes its output.
pub fn run_to_end(command: &mut std::process::Command) -> Result<()> {
    let output = command
        .output()
        .with_context(|| format!("start {command:?}"))?;
    if !output.status.success() {
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("{command:?} failed ({}): {stdout}{stderr}", output.status);
    }
    Ok(())
}

fn spawn(spec: &ProcessSpec) -> Result<Child> {
    let log = || format!("open the log {}", spec.log.display());
    let file = OpenOptions::new().create(true).append(true).open(&spec.log);
    let file = file.with_context(log)?;
    let mut command = Command::new(&spec.program);
    // KrakenD would send a usage report.
    command.env("USAGE_DISABLE", "1");
    command
        .args(&spec.arguments)
        .stdin(Stdio::null())
        .stdout(file.try_clone().with_context(log)?)
        .stderr(file)
        .process_group(0)
        .kill_on_drop(true);
    for (key, _) in std::env::vars_os() {
        // The caller's environment must not configure the processes under measurement.
        let text = key.to_string_lossy();
        if text.starts_with("KRAKEND_") || text.starts_with("ETCD_") {
            command.env_remove(&key);
        }
    }
    command.spawn().with_context(|| {
        let program = spec.program.display();
        format!(
            "start {} ({program}): `cargo xtask bench` builds it",
            spec.name
        )
    })
}

/// Finds ports that are free for both TCP and UDP. They stay bound until all are found, so that they are distinct.
///
/// # Errors
/// Too few ports are free.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    let mut held: Vec<(u16, TcpListener, UdpSocket)> = Vec::with_capacity(count);
    for _ in 0..count * 200 {
        if held.len() == count {
            break;
        }
        let port = rand::rng().random_range(PORTS);
        let address = loopback(port);
        if let (Ok(tcp), Ok(udp)) = (TcpListener::bind(address), UdpSocket::bind(address)) {
            held.push((port, tcp, udp));
        }
    }
    if held.len() < count {
        let found = held.len();
        bail!("only {found} of {count} free ports found in {PORTS:?} on 127.0.0.1");
    }
    Ok(held.iter().map(|(port, _, _)| *port).collect())
}

/// Returns the address `127.0.0.1:port`.
pub fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// Returns the file system type if `dir` is on tmpfs or ramfs, which store nothing on disk.
pub fn in_memory_file_system(dir: &Path) -> Option<String> {
    let dir = dir.canonicalize().ok()?;
    let mounts = std::fs::read_to_string("/proc/self/mounts").ok()?;
    file_system_type(&dir, &mounts).filter(|kind| ["tmpfs", "ramfs"].contains(&kind.as_str()))
}

fn file_system_type(dir: &Path, mounts: &str) -> Option<String> {
    let lines = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        Some((fields.next()?, fields.next()?))
    });
    lines
        .filter(|(mount_point, _)| dir.starts_with(mount_point))
        .max_by_key(|(mount_point, _)| mount_point.len())
        .map(|(_, kind)| kind.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_read_by_its_label() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "Name:\tx\nVmHWM:\t  9999 kB\nVmRSS:\t   2048 kB\n").unwrap();
        assert_eq!(read_proc_field(file.path(), "VmRSS:").unwrap(), 2048);
        assert!(read_proc_field(file.path(), "VmSwap:").is_err());
    }

    #[test]
    fn the_deepest_mount_decides_what_disk_a_directory_is_on() {
        let mounts =
            "/dev/vda / ext4 rw 0 0\ntmpfs /tmp tmpfs rw 0 0\n/dev/vdb /tmp/disk xfs rw 0 0\n";
        let kind = |dir: &str| file_system_type(Path::new(dir), mounts);
        assert_eq!(kind("/home/x").as_deref(), Some("ext4"));
        assert_eq!(kind("/tmp/x").as_deref(), Some("tmpfs"));
        assert_eq!(kind("/tmp/disk/x").as_deref(), Some("xfs"));
    }

    #[test]
    fn ports_are_all_different() {
        let mut ports = free_ports(12).expect("ports");
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 12);
    }
}
