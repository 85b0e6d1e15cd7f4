//! Offers requests at a fixed rate, whatever the responses do. Each comes from a new client.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};

use crate::gateway::exchange;

pub struct Offer {
    pub path: &'static str,
    pub per_second: u32,
    pub duration: Duration,
    /// A client leaves after this time.
    pub client_timeout: Duration,
    pub has_posts: bool,
}

pub struct Outcome {
    pub sent: Instant,
    pub latency: Duration,
    pub is_served: bool,
}

pub fn request(method: &str, path: &str) -> String {
    let rest = match method {
        "POST" => "Content-Length: 2\r\n\r\n{}",
        _ => "\r\n",
    };
    format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\n{rest}")
}

impl Offer {
    pub async fn run(&self, address: SocketAddr, start: Instant) -> Vec<Outcome> {
        let count = self.per_second * self.duration.as_secs() as u32;
        let clients = (0..count).map(|index| async move {
            let sent = start + Duration::from_secs(1) * index / self.per_second;
            sleep_until(sent).await;
            // 8 of 25, in a cycle that three replicas do not divide.
            let is_post = self.has_posts && index * 8 % 25 < 8;
            let request = request(if is_post { "POST" } else { "GET" }, self.path);
            let exchanging = async { exchange(TcpStream::connect(address).await?, &request).await };
            let response = timeout(self.client_timeout, exchanging).await;
            Outcome {
                sent,
                latency: sent.elapsed(),
                is_served: matches!(response, Ok(Ok(response)) if response.status == 200),
            }
        });
        futures::future::join_all(clients).await
    }
}
