//! Finds a free port for a process that cannot pick one itself.

use std::net::TcpListener;

/// Returns a port that is currently free. It is below the ephemeral range, so that the system does not assign it to another test
/// in the meantime.
pub fn free() -> u16 {
    let mut ports = std::iter::repeat_with(|| rand::random_range(12_000..32_000));
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    ports.find(is_free).expect("a port")
}
