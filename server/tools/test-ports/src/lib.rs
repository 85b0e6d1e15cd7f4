//! Reserves loopback ports for tests that bind them later, or again after a restart.
//!
//! Binding port 0 and closing the socket reserves nothing: the kernel may give that port to any other connection meanwhile.

use std::{
    collections::BTreeMap,
    fs::File,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    path::PathBuf,
};

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use rand::RngExt;

/// The ports to choose from. They are below the kernel's ephemeral range, so that the port of a stopped process is still free
/// when it restarts, even if thousands of outgoing connections were opened meanwhile.
const PORT_RANGE: std::ops::Range<u16> = 15_000..32_000;

/// The ports that this process has reserved, each with its lock file. The locks are needed because a port stays unbound until the
/// test starts its processes, and tests run concurrently, in one process or in many. The kernel releases the locks when the
/// process exits, even after a crash.
static RESERVED_PORTS: Mutex<BTreeMap<u16, File>> = Mutex::new(BTreeMap::new());

/// Reserves `count` distinct ports that are free for both TCP and UDP. The probing sockets stay bound until all are found. No
/// port is handed out again while the process that reserved it is alive.
///
/// # Errors
/// Too many of the ports tried are in use, or the directory for the lock files cannot be created.
pub fn reserve_many(count: usize) -> Result<Vec<u16>> {
    let dir = std::env::temp_dir().join("krakend-test-ports");
    std::fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
    let mut reserved = RESERVED_PORTS.lock();
    let mut bound: Vec<(u16, TcpListener, UdpSocket)> = Vec::with_capacity(count);
    for _ in 0..count * 200 {
        if bound.len() == count {
            break;
        }
        let port = rand::rng().random_range(PORT_RANGE);
        if reserved.contains_key(&port) {
            continue;
        }
        let Some(lock) = try_lock_file(dir.join(port.to_string())) else {
            continue;
        };
        let address = loopback(port);
        if let (Ok(tcp), Ok(udp)) = (TcpListener::bind(address), UdpSocket::bind(address)) {
            bound.push((port, tcp, udp));
            reserved.insert(port, lock);
        }
    }
    if bound.len() < count {
        bail!(
            "only {} of {count} free ports found in {PORT_RANGE:?} on 127.0.0.1",
            bound.len()
        );
    }
    Ok(bound.iter().map(|(port, _, _)| *port).collect())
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
    TcpListener::bind(loopback(port)).map_or(fallback, |_| port)
}

/// Returns the address `127.0.0.1:port`.
pub fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_port_is_given_out_twice_although_nobody_has_taken_it_yet() {
        let mut ports = std::collections::BTreeSet::new();
        // Reserve enough ports that a purely random choice would repeat one.
        for _ in 0..40 {
            for port in reserve_many(50).expect("free ports") {
                assert!(ports.insert(port), "{port} was given out twice");
            }
        }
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
