//! Reserves loopback ports for tests that bind them later, or again after a restart.
//!
//! Binding port 0 and closing the socket reserves nothing: the kernel may give that port to any other connection meanwhile.

use std::{
    collections::BTreeMap,
    fs::File,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use anyhow::{Context, Result, bail};
use rand::Rng;

/// Below the range from which the kernel takes ports for outgoing connections: a port of a stopped program must still be free
/// when the program comes back, though thousands of connections were opened meanwhile.
const PORT_RANGE: std::ops::Range<u16> = 15_000..32_000;

/// Ports that this process gave out, each with its locked file: they stay free until somebody's programs start, and tests run side
/// by side, in one process or in many. The system unlocks the files when the process ends, however it ends.
static RESERVED_PORTS: Mutex<BTreeMap<u16, File>> = Mutex::new(BTreeMap::new());

/// Finds ports that are free for TCP and UDP, all different, and gives them up only when all are found. None is given out twice
/// while the process that got it lives.
///
/// # Errors
/// After too many taken ports in a row, or where there is no place for the files.
pub fn reserve_many(count: usize) -> Result<Vec<u16>> {
    let dir = std::env::temp_dir().join("krakend-test-ports");
    std::fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
    let mut reserved = RESERVED_PORTS
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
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

/// One reserved port.
///
/// # Panics
/// Where [`free`] fails.
pub fn reserve() -> u16 {
    reserve_many(1).expect("a free port")[0]
}

/// Nothing where another process has the port, or another user the file.
fn try_lock_file(file: PathBuf) -> Option<File> {
    let file = File::create(file).ok()?;
    file.try_lock().ok().map(|()| file)
}

/// `port` when it is free, otherwise `otherwise`.
pub fn prefer(port: u16, fallback: u16) -> u16 {
    TcpListener::bind(loopback(port)).map_or(fallback, |_| port)
}

/// `127.0.0.1:port`.
pub fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_port_is_given_out_twice_although_nobody_has_taken_it_yet() {
        let mut ports = std::collections::BTreeSet::new();
        // So many that the same one would come again by chance.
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
        // Two files opened apart hold each other off as two processes do.
        let first = try_lock_file(file.clone()).expect("free");
        assert!(try_lock_file(file.clone()).is_none(), "somebody has it");
        drop(first);
        assert!(try_lock_file(file).is_some(), "free again");
    }
}
