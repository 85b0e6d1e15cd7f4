//! The members as processes: started in process groups of their own, output in files, never left behind.

use std::fs::OpenOptions;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rand::Rng;
use tokio::process::{Child, Command};

/// Below the range from which the kernel takes ports for outgoing connections: a killed member must find its port free.
const PORTS: std::ops::Range<u16> = 15_000..32_000;

/// Longer than a gateway gives its open requests.
const EXIT_TIMEOUT: Duration = Duration::from_secs(40);

/// How one member is started.
#[derive(Clone, Debug)]
pub struct ProcessSpec {
    pub name: String,
    pub program: PathBuf,
    pub arguments: Vec<String>,
    pub log: PathBuf,
}

/// All members of one group. Dropping it kills those that run.
#[derive(Debug)]
pub struct MemberProcesses {
    list: Vec<(ProcessSpec, Option<Child>)>,
}

impl MemberProcesses {
    /// None runs yet.
    pub fn new(specs: Vec<ProcessSpec>) -> Self {
        Self {
            list: specs.into_iter().map(|spec| (spec, None)).collect(),
        }
    }

    /// Starts every member.
    ///
    /// # Errors
    /// One cannot be started.
    pub fn start_all(&mut self) -> Result<()> {
        (0..self.list.len()).try_for_each(|member| self.start(member))
    }

    /// Starts one member, for the first time or again.
    ///
    /// # Errors
    /// Its log cannot be opened or its program not be started.
    pub fn start(&mut self, member: usize) -> Result<()> {
        let (spec, child) = &mut self.list[member];
        *child = Some(spawn(spec)?);
        Ok(())
    }

    /// `kill -9`, and waits until the process is gone.
    ///
    /// # Errors
    /// It was not running.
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

    /// SIGTERM, and waits until the process is gone, with whatever it started.
    ///
    /// # Errors
    /// It was not running, or does not end.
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

    /// Fails when a member that was started is no longer there.
    ///
    /// # Errors
    /// Says which, how it ended, and where its log is.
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

    /// Resident memory of each running member in MiB.
    ///
    /// # Errors
    /// The kernel does not say.
    pub fn memory_mb(&self) -> Result<Vec<f64>> {
        let running = self.list.iter().filter_map(|(_, child)| child.as_ref());
        running
            .map(|child| {
                let pid = pid(child).context("a member ended by itself")?;
                let file = format!("/proc/{pid}/status");
                let text =
                    std::fs::read_to_string(&file).with_context(|| format!("read {file}"))?;
                parse_resident_mb(&text).with_context(|| format!("{file} has no VmRSS"))
            })
            .collect()
    }
}

impl MemberProcesses {
    /// Processor time of each running member so far, in seconds.
    ///
    /// # Errors
    /// The kernel does not say.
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
}

impl MemberProcesses {
    /// The directory in `/proc` of a member that runs.
    pub fn proc_dir(&self, member: usize) -> Option<PathBuf> {
        let pid = pid(self.list.get(member)?.1.as_ref()?)?;
        Some(format!("/proc/{pid}").into())
    }
}

/// Fields 14 and 15 of `/proc/PID/stat`, in the hundredths of a second that Linux counts in.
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

/// Resident memory of this process in MiB.
///
/// # Errors
/// The kernel does not say.
pub fn own_memory_mb() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/self/status")?;
    parse_resident_mb(&text).context("/proc/self/status has no VmRSS")
}

fn parse_resident_mb(status: &str) -> Option<f64> {
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: f64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib / 1024.0)
}

fn spawn(spec: &ProcessSpec) -> Result<Child> {
    let log = || format!("open the log {}", spec.log.display());
    let file = OpenOptions::new().create(true).append(true).open(&spec.log);
    let file = file.with_context(log)?;
    let mut command = Command::new(&spec.program);
    command
        .args(&spec.arguments)
        .stdin(Stdio::null())
        .stdout(file.try_clone().with_context(log)?)
        .stderr(file)
        .process_group(0)
        .kill_on_drop(true);
    for (key, _) in std::env::vars_os() {
        // The caller's own settings must not move the programs under measurement.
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

/// Finds ports that are free for TCP and UDP, all different, and gives them up only when all are found.
///
/// # Errors
/// Too few are free.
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

/// `127.0.0.1:port`.
pub fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// The file system that `dir` is on, when it is one that keeps nothing on a disk.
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
    fn resident_memory_is_read_in_mebibytes() {
        let text = "Name:\tx\nVmHWM:\t  9999 kB\nVmRSS:\t   2048 kB\nThreads:\t3\n";
        assert_eq!(parse_resident_mb(text), Some(2.0));
        assert_eq!(parse_resident_mb("Name:\tx\n"), None);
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
