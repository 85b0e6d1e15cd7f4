//! A minimal HTTP/1.1 client. It never retries, so a scenario sees every failure that a library would hide.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

const TIMEOUT: Duration = Duration::from_secs(10);

pub struct HttpResponse {
    pub status: u16,
    pub body: String,
    /// The server sent `Connection: close`.
    pub closes: bool,
}

impl HttpResponse {
    /// Returns the body of a 200 response.
    ///
    /// # Errors
    /// The response has any other status.
    pub fn into_ok(self) -> Result<String> {
        ensure!(self.status == 200, "status {}: {}", self.status, self.body);
        Ok(self.body)
    }
}

pub struct HttpConnection(BufReader<TcpStream>);

impl HttpConnection {
    /// # Errors
    /// The connection is refused or times out.
    pub fn open(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address, TIMEOUT)
            .with_context(|| format!("connect to {address}"))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Self(BufReader::new(stream)))
    }

    /// # Errors
    /// The connection breaks, or the response is malformed.
    pub fn get(&mut self, path: &str) -> Result<HttpResponse> {
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        self.0.get_mut().write_all(request.as_bytes())?;
        read_response(&mut self.0)
    }
}

/// Sends a GET over a new connection and returns the response body.
///
/// # Errors
/// The request fails, or the status is not 200.
pub fn get(address: SocketAddr, path: &str) -> Result<String> {
    HttpConnection::open(address)?.get(path)?.into_ok()
}

fn read_response(reader: &mut impl BufRead) -> Result<HttpResponse> {
    let status_line = read_line(reader)?;
    let status = status_line
        .split(' ')
        .nth(1)
        .context("no status")?
        .parse()?;
    let (mut length, mut chunked, mut closes) = (0, false, false);
    loop {
        let line = read_line(reader)?.to_ascii_lowercase();
        match line.split_once(": ") {
            Some(("content-length", value)) => length = value.parse()?,
            Some(("transfer-encoding", "chunked")) => chunked = true,
            Some(("connection", "close")) => closes = true,
            None if line.is_empty() => break,
            _ => {}
        }
    }
    let mut body = read_bytes(reader, length)?;
    while chunked {
        let size = usize::from_str_radix(&read_line(reader)?, 16)?;
        body.extend(read_bytes(reader, size)?);
        read_line(reader)?;
        chunked = size > 0;
    }
    let body = String::from_utf8_lossy(&body).into_owned();
    Ok(HttpResponse {
        status,
        body,
        closes,
    })
}

fn read_line(reader: &mut impl BufRead) -> Result<String> {
    let mut line = String::new();
    ensure!(
        reader.read_line(&mut line)? > 0,
        "the server closed the connection"
    );
    Ok(line.trim_end().to_owned())
}

fn read_bytes(reader: &mut impl Read, length: usize) -> Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    reader.read_exact(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_on_one_connection_are_read_to_their_ends() -> Result<()> {
        let mut stream =
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n2\r\nbc\r\n0\r\n\r\n\
            HTTP/1.1 503 Unavailable\r\nContent-Length: 2\r\nConnection: close\r\n\r\nno"
                .as_bytes();
        assert_eq!(read_response(&mut stream)?.into_ok()?, "abc");
        let second = read_response(&mut stream)?;
        assert!(second.closes && second.into_ok().is_err());
        assert!(read_response(&mut stream).is_err());
        Ok(())
    }
}
