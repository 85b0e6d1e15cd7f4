//! Binds listening sockets.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::LazyLock;

use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpSocket};

const BACKLOG: u32 = 1024;

/// The reason why the server cannot listen on an address.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process is using the port.
    #[error(
        "cannot listen on {address}: the port is in use; stop the program that has it (find it with `ss -ltnp`), or choose another port"
    )]
    InUse {
        /// The requested address.
        address: SocketAddr,
    },
    /// This process lacks the permission to bind the port.
    #[error(
        "cannot listen on {address}: permission denied; choose a port from 1024 up, or give the program CAP_NET_BIND_SERVICE"
    )]
    Denied {
        /// The requested address.
        address: SocketAddr,
    },
    /// Binding failed for another reason.
    #[error("cannot listen on {address}: {source}; check that the address belongs to this machine")]
    Other {
        /// The requested address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
}

impl BindError {
    pub(super) fn new(address: SocketAddr, source: io::Error) -> Self {
        match source.kind() {
            ErrorKind::AddrInUse => BindError::InUse { address },
            ErrorKind::PermissionDenied => BindError::Denied { address },
            _ => BindError::Other { address, source },
        }
    }
}

/// Returns the address that Go would bind for `address`: `0.0.0.0` also covers IPv6, if the machine supports it.
pub fn dual_stack(address: SocketAddr) -> SocketAddr {
    static IS_SUPPORTED: LazyLock<bool> = LazyLock::new(|| {
        let mapped_loopback = SocketAddr::from((Ipv4Addr::LOCALHOST.to_ipv6_mapped(), 0));
        let socket = Socket::new(Domain::IPV6, Type::STREAM, None);
        socket.is_ok_and(|it| {
            it.set_only_v6(false).is_ok() && it.bind(&mapped_loopback.into()).is_ok()
        })
    });
    if address.ip() == Ipv4Addr::UNSPECIFIED && *IS_SUPPORTED {
        return SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()));
    }
    address
}

/// Listens on an address. Connections wait until a [`Server`](super::Server) takes the listener.
pub fn listen(address: SocketAddr) -> Result<TcpListener, BindError> {
    bind_listener(address, false).map_err(|source| BindError::new(address, source))
}

/// Like [`listen`], but also works if `other` listens on the same port with an overlapping address, such as `0.0.0.0`. The kernel
/// allows that if both sockets set `SO_REUSEPORT`. The option is set only during the bind, so that no other process can join the
/// port.
pub(super) fn listen_overlapping(
    address: SocketAddr,
    other: &TcpListener,
) -> Result<TcpListener, BindError> {
    let bind = || -> io::Result<TcpListener> {
        SockRef::from(other).set_reuse_port(true)?;
        let listener = bind_listener(address, true);
        SockRef::from(other).set_reuse_port(false)?;
        let listener = listener?;
        SockRef::from(&listener).set_reuse_port(false)?;
        Ok(listener)
    };
    bind().map_err(|source| BindError::new(address, source))
}

fn bind_listener(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    if address.is_ipv6() {
        SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(reuse_port)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
