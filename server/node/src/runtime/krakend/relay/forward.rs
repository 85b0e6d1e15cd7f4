//! Relays a TCP connection between a client and the serving gateway.

use std::io;
use std::time::{Duration, Instant};

use tokio::io::{AsyncWriteExt, copy};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::RelayTarget;
use crate::runtime::krakend::instance::InFlightGuard;

/// How long a client waits for a gateway that is restarting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Copies bytes in both directions until one side closes. When another gateway takes over, the connection to the old one is
/// half-closed, so that it finishes its current response and closes. A keep-alive client then reconnects, and no response is
/// truncated.
pub(super) async fn forward(
    mut client: TcpStream,
    mut target: watch::Receiver<RelayTarget>,
) -> io::Result<()> {
    let (mut gateway, _in_flight) = connect(&mut target).await?;
    let (mut client_reader, mut client_writer) = client.split();
    let (mut gateway_reader, mut gateway_writer) = gateway.split();
    let to_gateway = async {
        tokio::select! {
            copied = copy(&mut client_reader, &mut gateway_writer) => drop(copied?),
            _ = target.changed() => {}
        }
        gateway_writer.shutdown().await
    };
    let to_client = async {
        copy(&mut gateway_reader, &mut client_writer).await?;
        client_writer.shutdown().await
    };
    tokio::pin!(to_gateway, to_client);
    tokio::select! {
        result = &mut to_client => return result,
        result = &mut to_gateway => result?,
    }
    to_client.await
}

/// Connects to the serving gateway, with retries. The connection counts as in flight until the returned guard is dropped.
async fn connect(
    target: &mut watch::Receiver<RelayTarget>,
) -> io::Result<(TcpStream, InFlightGuard)> {
    let started = Instant::now();
    loop {
        let (instance, port) = target.borrow_and_update().clone();
        let in_flight = instance.begin_request();
        match TcpStream::connect(("127.0.0.1", port)).await {
            Err(_) if started.elapsed() < CONNECT_TIMEOUT => {
                drop(in_flight);
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            connected => {
                let connected = connected?;
                connected.set_nodelay(true)?;
                return Ok((connected, in_flight));
            }
        }
    }
}
