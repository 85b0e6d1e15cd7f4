//! The situations in which a client is slow, and others must not suffer for it.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, sleep_until};

use super::load::{Offer, Outcome, request};
use super::replica::ERROR_TIME;
use super::servers::{BAD_PATH, GOOD_PATH};
use super::{BAD_TIME, steady};

const READERS: usize = 80;

/// Opens the breaker, and lets its first probe be an upload that stalls. Returns the outcomes of later POSTs.
pub async fn beside_stalled_upload(address: SocketAddr, start: Instant) -> Result<Vec<Outcome>> {
    sleep_until(start).await;
    post_steadily(address, 3, Duration::ZERO).await;
    // Both the backend's errors and the breaker's timeout are over by then.
    sleep_until(start + 2 * ERROR_TIME).await;
    let mut stalled = TcpStream::connect(address).await?;
    let head = format!("POST {BAD_PATH} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\nx");
    stalled.write_all(head.as_bytes()).await?;
    Ok(post_steadily(address, 100, BAD_TIME / 100).await)
}

async fn post_steadily(address: SocketAddr, count: usize, pause: Duration) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for _ in 0..count {
        sleep(pause).await;
        // The first request of an offer is a POST.
        let single = steady(1, Duration::from_secs(1));
        outcomes.extend(single.run(address, Instant::now()).await);
    }
    outcomes
}

/// Returns the outcomes of another endpoint's large responses, while clients read none of theirs.
pub async fn beside_slow_readers(address: SocketAddr, start: Instant) -> Result<Vec<Outcome>> {
    sleep_until(start).await;
    let mut readers = Vec::new();
    for _ in 0..READERS {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(16 * 1024)?;
        let mut reader = socket.connect(address).await?;
        reader
            .write_all(request("GET", BAD_PATH).as_bytes())
            .await?;
        readers.push(reader);
        sleep(Duration::from_millis(50)).await;
    }
    let others = Offer {
        path: GOOD_PATH,
        has_posts: false,
        ..steady(2, BAD_TIME / 2)
    };
    Ok(others.run(address, Instant::now()).await)
}
