//! Makes the progress of a slow reader visible to write timeouts.
//!
//! The kernel reports a socket as writable only once a third of its send buffer, which grows to megabytes, is free. A peer that reads
//! steadily but slowly would look stalled for minutes. `TCP_NOTSENT_LOWAT` bounds the unsent data instead, and not the data in flight.

use std::io;

use socket2::SockRef;
use tokio::net::TcpStream;

const MAX_UNSENT_BYTES: u32 = 64 * 1024;

pub(crate) fn limit_unsent(stream: &TcpStream) -> io::Result<()> {
    SockRef::from(stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES)
}
