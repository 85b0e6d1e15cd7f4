//! Bytes between a client and the gateway that serves.

use std::io;
use std::time::{Duration, Instant};

use tokio::io::{AsyncWriteExt, copy};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::RelayTarget;
use crate::runtime::krakend::instance::InFlightGuard;

/// How long a client waits for a gateway that is starting again.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Until one of them closes. Once another gateway serves, the old one hears no more questions: it ends the answer that it is
/// at, if any, and closes. So a client that keeps its connection gets a new one, and no answer is cut off.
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

/// The gateway counts as busy for as long as the second part lives.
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
