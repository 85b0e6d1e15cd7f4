//! A client's connection, with or without TLS.

use std::io;
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

pub(super) trait ClientStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    fn socket(&self) -> &TcpStream;

    /// Chooses whether closing the socket sends a reset. That also holds if the process is killed.
    fn set_reset_on_close(&self, resets: bool) -> io::Result<()> {
        SockRef::from(self.socket()).set_linger(resets.then_some(Duration::ZERO))
    }
}

impl ClientStream for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

impl ClientStream for TlsStream<TcpStream> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }
}
