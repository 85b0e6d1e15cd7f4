//! Reads the memory and CPU usage of this process and its descendants from `/proc`.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};

/// Kernel clock ticks are exported to user space at 100 Hz on every Linux.
const MS_PER_TICK: u64 = 10;

/// The memory and CPU usage of one or more processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ResourceUsage {
    /// The current resident memory.
    pub(crate) memory_bytes: u64,
    /// The CPU time since the processes started. It never decreases.
    pub(crate) cpu_ms: u64,
}

/// The resource usage of the node's process and of its descendants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ProcessTreeUsage {
    /// The usage of this process, which includes the embedded engine.
    pub(crate) own: ResourceUsage,
    /// The usage of the gateway processes and their descendants. It includes the CPU time of those that have exited.
    pub(crate) descendants: ResourceUsage,
}

/// Reads the current usage. `gateway` is the id of the serving process, for kernels that do not list a process's children.
pub(crate) fn read_usage(gateway: Option<u32>) -> ProcessTreeUsage {
    static HIGHEST_MS: AtomicU64 = AtomicU64::new(0);
    let own_pid = std::process::id();
    // Read the parent before its children, so that a child that exits in between is never counted twice. It is missed once
    // instead, which the high-water mark compensates for.
    let stat = read_stat(own_pid);
    let mut descendants = ResourceUsage {
        memory_bytes: 0,
        cpu_ms: stat.exited_children_ms,
    };
    let mut pending = children(own_pid);
    pending.extend(gateway);
    let mut visited = BTreeSet::new();
    while let Some(pid) = pending.pop() {
        if visited.insert(pid) {
            let stat = read_stat(pid);
            descendants.cpu_ms += stat.own_ms + stat.exited_children_ms;
            descendants.memory_bytes += resident_bytes(pid);
            pending.extend(children(pid));
        }
    }
    let highest = HIGHEST_MS.fetch_max(descendants.cpu_ms, Ordering::Relaxed);
    descendants.cpu_ms = descendants.cpu_ms.max(highest);
    ProcessTreeUsage {
        own: ResourceUsage {
            memory_bytes: resident_bytes(own_pid),
            cpu_ms: stat.own_ms,
        },
        descendants,
    }
}

/// The CPU time of a process, and that of its exited children.
#[derive(Debug, Default, PartialEq, Eq)]
struct CpuTimes {
    own_ms: u64,
    exited_children_ms: u64,
}

/// Reads a process's CPU times, which are zero if it no longer exists.
fn read_stat(pid: u32) -> CpuTimes {
    let text = fs::read_to_string(format!("/proc/{pid}/stat"));
    text.ok()
        .and_then(|text| parse_stat(&text))
        .unwrap_or_default()
}

/// Parses user and system time from `/proc/<pid>/stat`: fields 14 and 15, and 16 and 17 for exited children. Fields are counted
/// from the end of the command name, which may contain spaces and brackets.
fn parse_stat(text: &str) -> Option<CpuTimes> {
    let after_name = text.rsplit_once(')')?.1;
    let mut fields = after_name.split_whitespace().skip(11);
    let mut pair_ms = || {
        let user: u64 = fields.next()?.parse().ok()?;
        let system: u64 = fields.next()?.parse().ok()?;
        Some((user + system) * MS_PER_TICK)
    };
    Some(CpuTimes {
        own_ms: pair_ms()?,
        exited_children_ms: pair_ms()?,
    })
}

fn resident_bytes(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|l| l.strip_prefix("VmRSS:"));
    let kib = line.and_then(|l| l.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

/// Enables transparent huge pages while `start` spawns a child, which would otherwise inherit this process's opt-out.
pub(crate) fn with_huge_pages<T>(start: impl FnOnce() -> T) -> T {
    use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
    let disabled = transparent_huge_pages_are_disabled().unwrap_or(false);
    if !disabled {
        return start();
    }
    let _ = disable_transparent_huge_pages(false);
    let started = start();
    let _ = disable_transparent_huge_pages(true);
    started
}

/// Returns 0 if `/proc` cannot be read.
pub(crate) fn open_file_count(pid: u32) -> usize {
    fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count)
}

/// Whether a process or one of its descendants listens on this TCP port of 127.0.0.1. Returns `None` if `/proc` cannot be read.
pub(crate) fn is_listening(pid: u32, port: u16) -> Option<bool> {
    let sockets = fs::read_to_string(format!("/proc/{pid}/net/tcp")).ok()?;
    let mut listening = sockets
        .lines()
        .filter_map(|line| listening_inode(line, port));
    let Some(inode) = listening.next() else {
        return Some(false);
    };
    let socket = format!("socket:[{inode}]");
    let mut pending = vec![pid];
    while let Some(pid) = pending.pop() {
        for file in fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten() {
            if fs::read_link(file.path()).is_ok_and(|target| target.as_os_str() == socket.as_str())
            {
                return Some(true);
            }
        }
        pending.extend(children(pid));
    }
    Some(false)
}

/// Returns the socket's inode if this line of `/proc/net/tcp` is a listener on `port`. In `0: 0100007F:1F90 00000000:0000 0A
/// ...`, state 0A means listening, and the tenth field is the inode.
fn listening_inode(line: &str, port: u16) -> Option<&str> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (address, local_port) = fields.get(1)?.split_once(':')?;
    let port_matches = u16::from_str_radix(local_port, 16) == Ok(port);
    let address_matches = ["0100007F", "00000000"].contains(&address);
    (port_matches && address_matches && *fields.get(3)? == "0A").then(|| fields.get(9).copied())?
}

/// Returns a process's children, which `/proc` lists separately for each thread.
fn children(pid: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    let lists = threads.into_iter().flatten().filter_map(|thread| {
        let list = thread.ok()?.path().join("children");
        fs::read_to_string(list).ok()
    });
    let all = lists.collect::<Vec<_>>().concat();
    all.split_whitespace()
        .filter_map(|pid| pid.parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn a_program_name_with_brackets_does_not_shift_the_fields() {
        let text = "7 (a) (b)) S 1 2 3 4 5 6 7 8 9 10 12 3 4 5 20";
        let expected = CpuTimes {
            own_ms: 150,
            exited_children_ms: 90,
        };
        assert_eq!(parse_stat(text), Some(expected));
    }

    #[test]
    fn only_the_process_that_owns_a_socket_counts_as_listening() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let mut other = Command::new("sleep").arg("60").spawn().expect("sleep");
        assert_eq!(is_listening(std::process::id(), port), Some(true));
        assert_eq!(is_listening(other.id(), port), Some(false));
        drop(listener);
        assert_eq!(is_listening(std::process::id(), port), Some(false));
        other.kill().expect("killed");
        other.wait().expect("reaped");
    }

    #[test]
    fn what_a_child_of_a_child_uses_is_counted_while_it_runs_and_after_its_end() {
        let busy = "sh -c 'i=0; while [ $i -lt 500000 ]; do i=$((i+1)); done'; :";
        let before = read_usage(None);
        assert!(before.own.memory_bytes > 0);
        let mut child = Command::new("sh").args(["-c", busy]).spawn().expect("sh");
        let start = Instant::now();
        let (mut usage, mut memory_bytes) = (before, 0);
        while usage.descendants.cpu_ms < before.descendants.cpu_ms + 50 {
            assert!(start.elapsed() < Duration::from_secs(60), "{usage:?}");
            usage = read_usage(None);
            memory_bytes = memory_bytes.max(usage.descendants.memory_bytes);
        }
        assert!(memory_bytes > 0);
        child.wait().expect("ended");
        assert!(read_usage(None).descendants.cpu_ms >= usage.descendants.cpu_ms);
    }
}
