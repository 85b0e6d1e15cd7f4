//! Reserves loopback ports for tests that bind them later, or again after a restart.
//!
//! Binding port 0 and closing the socket reserves nothing: the kernel may give that port to any other connection meanwhile.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{BufRead, BufReader, ErrorKind},
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use rand::RngExt;

/// The ports to choose from. They are below the kernel's ephemeral range, so that the port of a stopped process is still free
/// when it restarts, even if thousands of outgoing connections were opened meanwhile.
const PORT_RANGE: std::ops::Range<u16> = 15_000..32_000;

/// The state of a listener in the kernel's tables of TCP sockets.
const TCP_LISTEN: &str = "0A";

/// The ports that this process has reserved, each with its lock file. The locks are needed because a port stays unbound until the
/// test starts its processes, and tests run concurrently, in one process or in many. The kernel releases the locks when the
/// process exits, even after a crash.
static RESERVED_PORTS: Mutex<BTreeMap<u16, File>> = Mutex::new(BTreeMap::new());

/// Reserves `count` distinct ports that are free for both TCP and UDP. No port is handed out again
/// while the process that reserved it is alive.
///
/// # Errors
/// Too many of the ports tried are in use, the directory for the lock files cannot be created, or
/// the kernel's socket tables cannot be read.
pub fn reserve_many(count: usize) -> Result<Vec<u16>> {
    let dir = std::env::temp_dir().join("krakend-test-ports");
    std::fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
    let mut reserved = RESERVED_PORTS.lock();
    let in_use = ports_in_use()?;
    let mut ports = Vec::with_capacity(count);
    for _ in 0..count * 200 {
        if ports.len() == count {
            break;
        }
        let port = rand::rng().random_range(PORT_RANGE);
        if reserved.contains_key(&port) || in_use.contains(&port) {
            continue;
        }
        if let Some(lock) = try_lock_file(dir.join(port.to_string())) {
            ports.push(port);
            reserved.insert(port, lock);
        }
    }
    if ports.len() < count {
        bail!(
            "only {} of {count} free ports found in {PORT_RANGE:?} on 127.0.0.1",
            ports.len()
        );
    }
    Ok(ports)
}

/// Returns the ports of all TCP listeners and UDP sockets, from the kernel's tables.
///
/// Probing with `bind` would occupy the port: a child that another thread starts meanwhile inherits
/// the probing socket, and holds it open until its `exec`.
fn ports_in_use() -> Result<BTreeSet<u16>> {
    let mut ports = BTreeSet::new();
    for table in ["tcp", "tcp6", "udp", "udp6"] {
        let path = format!("/proc/net/{table}");
        let file = match File::open(&path) {
            Ok(file) => file,
            // A kernel without IPv6 lacks its tables.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => return Err(error).with_context(|| format!("open {path}")),
        };
        for line in BufReader::new(file).lines().skip(1) {
            let line = line.with_context(|| format!("read {path}"))?;
            let columns: Vec<&str> = line.split_whitespace().collect();
            let [_slot, local_address, _remote_address, state, ..] = columns[..] else {
                bail!("{path} has an unknown format: {line}");
            };
            // The listeners come first, and tens of thousands of connections may follow.
            if table.starts_with("tcp") && state != TCP_LISTEN {
                break;
            }
            let port = local_address
                .split_once(':')
                .and_then(|(_host, port)| u16::from_str_radix(port, 16).ok())
                .with_context(|| format!("{path} has an unknown format: {line}"))?;
            ports.insert(port);
        }
    }
    Ok(ports)
}

/// Reserves one port.
///
/// # Panics
/// Panics if [`reserve_many`] fails.
pub fn reserve() -> u16 {
    reserve_many(1).expect("a free port")[0]
}

/// Locks a port's file. Returns `None` if another process has reserved the port, or if the file belongs to another user.
fn try_lock_file(file: PathBuf) -> Option<File> {
    let file = File::create(file).ok()?;
    file.try_lock().ok().map(|()| file)
}

/// Returns `port` if it is free, and `fallback` otherwise.
pub fn prefer(port: u16, fallback: u16) -> u16 {
    match ports_in_use() {
        Ok(in_use) if !in_use.contains(&port) => port,
        _ => fallback,
    }
}

/// Returns the address `127.0.0.1:port`.
pub fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use std::{
        net::{TcpListener, UdpSocket},
        process::Command,
        sync::atomic::{AtomicBool, Ordering},
    };

    use super::*;

    #[test]
    fn no_port_is_given_out_twice_although_nobody_has_taken_it_yet() {
        let mut ports = BTreeSet::new();
        // Reserve enough ports that a purely random choice would repeat one.
        for _ in 0..40 {
            for port in reserve_many(50).expect("free ports") {
                assert!(ports.insert(port), "{port} was given out twice");
            }
        }
    }

    #[test]
    fn the_port_of_a_listener_or_a_udp_socket_is_not_free() {
        let ports = reserve_many(4).expect("free ports");
        let fallback = ports[3];
        let _listener = TcpListener::bind(loopback(ports[0])).expect("bind");
        let _socket = UdpSocket::bind(loopback(ports[1])).expect("bind");
        assert_eq!(prefer(ports[0], fallback), fallback);
        assert_eq!(prefer(ports[1], fallback), fallback);
        assert_eq!(prefer(ports[2], fallback), ports[2]);
    }

    #[test]
    fn a_port_can_be_bound_at_once_while_other_threads_start_programs() {
        let finished = AtomicBool::new(false);
        let busy_ports = std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    while !finished.load(Ordering::Relaxed) {
                        Command::new("true").status().expect("run `true`");
                    }
                });
            }
            // The scope waits for the other threads, so they must also end after a panic.
            let prober = scope.spawn(|| {
                let ports = (0..500).map(|_| reserve());
                Vec::from_iter(ports.filter(|port| TcpListener::bind(loopback(*port)).is_err()))
            });
            let busy_ports = prober.join();
            finished.store(true, Ordering::Relaxed);
            busy_ports.expect("free ports")
        });
        assert!(busy_ports.is_empty(), "still in use: {busy_ports:?}");
    }

    #[test]
    fn a_port_that_another_process_has_been_given_is_not_given_out() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("15000");
        // The locks of two separately opened handles exclude each other, like those of two processes.
        let first = try_lock_file(file.clone()).expect("free");
        assert!(try_lock_file(file.clone()).is_none(), "somebody has it");
        drop(first);
        assert!(try_lock_file(file).is_some(), "free again");
    }
}
