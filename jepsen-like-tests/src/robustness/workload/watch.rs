//! Reads the managers' event stream, resuming after every disconnection.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use http_body_util::{BodyExt, Empty};
use hyper::Request;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::client::ClientContext;
use crate::http::HttpRequest;
use crate::robustness::checker::ReceivedEvents;
use crate::robustness::history::StreamEvent;

/// Managers send live statistics every two seconds, so a stream that is idle for this long is dead.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6);
/// Limits the size of a buffered message. Real messages are a few kilobytes.
const MAX_BUFFER_BYTES: usize = 4 << 20;

/// Reads the event stream. After a disconnection, it resumes from its last event on any manager.
#[derive(Clone, Debug)]
pub struct EventStreamReader {
    stream: Arc<Mutex<ReceivedEvents>>,
}

/// The position from which a stream resumes.
struct StreamPosition {
    /// The `Last-Event-ID` to send, or `None` before the first event.
    last_event_id: Option<String>,
    after: u64,
}

impl EventStreamReader {
    /// Starts reading after index `after`.
    pub fn start(
        number: usize,
        clients: ClientContext,
        after: u64,
        rng: StdRng,
        stop: CancellationToken,
    ) -> Self {
        let reader = Self {
            stream: Arc::new(Mutex::new(ReceivedEvents {
                reader: number,
                ..ReceivedEvents::default()
            })),
        };
        let task = reader.clone().run(number, clients, after, rng);
        tokio::spawn(async move {
            tokio::select! {
                () = task => {}
                () = stop.cancelled() => {}
            }
        });
        reader
    }

    /// Returns the events received so far.
    pub fn received(&self) -> ReceivedEvents {
        self.stream.lock().clone()
    }

    /// Index of the last event.
    pub fn last_index(&self) -> u64 {
        self.stream
            .lock()
            .events
            .last()
            .map_or(0, |event| event.index)
    }

    async fn run(self, number: usize, clients: ClientContext, after: u64, mut rng: StdRng) {
        let members = clients.members();
        let mut manager = members[number % members.len()];
        let mut position = StreamPosition {
            last_event_id: None,
            after,
        };
        loop {
            // Disconnections are expected. Only a permanent rejection (4xx) is recorded as an error.
            if let Err(error) = self.follow(&clients, manager, &mut position).await {
                let text = format!("{error:#}");
                if text.contains("answered 4") {
                    self.stream.lock().broken = Some(text);
                    return;
                }
            }
            if rng.random_bool(0.5) {
                manager = next_manager(&clients, manager);
            }
            tokio::time::sleep(Duration::from_millis(rng.random_range(50..400))).await;
        }
    }

    async fn follow(
        &self,
        clients: &ClientContext,
        manager: usize,
        position: &mut StreamPosition,
    ) -> Result<()> {
        let server = clients.servers[manager].http;
        let stream = tokio::time::timeout(IDLE_TIMEOUT, TcpStream::connect(server)).await??;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let driver = tokio::spawn(connection);
        let result = self
            .read_messages(clients, &mut sender, position, server)
            .await;
        driver.abort();
        result
    }

    async fn read_messages(
        &self,
        clients: &ClientContext,
        sender: &mut hyper::client::conn::http1::SendRequest<Empty<bytes::Bytes>>,
        position: &mut StreamPosition,
        server: std::net::SocketAddr,
    ) -> Result<()> {
        let mut template = clients.with_auth(HttpRequest::get(format!(
            "/v1/events?after={}",
            position.after
        )));
        if let Some(last_event_id) = &position.last_event_id {
            template = template.header("last-event-id", last_event_id);
        }
        let mut request = Request::get(&template.path).header("host", server.to_string());
        for (name, value) in &template.headers {
            request = request.header(*name, value);
        }
        let request = request.body(Empty::new())?;
        let response = tokio::time::timeout(IDLE_TIMEOUT, sender.send_request(request)).await??;
        if response.status() != 200 {
            bail!("the event stream was answered {}", response.status());
        }
        self.stream.lock().connections += 1;
        let mut body = response.into_body();
        let mut buffer = Vec::new();
        loop {
            let frame = tokio::time::timeout(IDLE_TIMEOUT, body.frame()).await?;
            let frame = frame.context("the stream ended")??;
            buffer.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
            while let Some(end) = buffer.windows(2).position(|pair| pair == b"\n\n") {
                let message: Vec<u8> = buffer.drain(..end + 2).collect();
                self.handle_message(&String::from_utf8_lossy(&message), position);
            }
            if buffer.len() > MAX_BUFFER_BYTES {
                bail!("a message of more than {MAX_BUFFER_BYTES} bytes");
            }
        }
    }

    fn handle_message(&self, message: &str, position: &mut StreamPosition) {
        if let Some((id, event)) = parse_event(message) {
            self.stream.lock().events.push(event);
            position.last_event_id = Some(id);
        }
    }
}

/// Returns the member after this manager, wrapping around.
fn next_manager(clients: &ClientContext, manager: usize) -> usize {
    let members = clients.members();
    let after = members.iter().find(|number| **number > manager);
    after.or(members.first()).copied().unwrap_or(manager)
}

/// Parses a message into its id and event. Returns `None` for live statistics, which have no id.
fn parse_event(message: &str) -> Option<(String, StreamEvent)> {
    let field = |name: &str| {
        let mut found = message.lines().filter_map(|line| line.strip_prefix(name));
        found.next().map(str::trim)
    };
    let id = field("id:")?.to_owned();
    let data: serde_json::Value = serde_json::from_str(field("data:")?).ok()?;
    let event = StreamEvent {
        index: data["index"].as_u64()?,
        position: u32::try_from(data["position"].as_u64()?).ok()?,
        kind: data["kind"].as_str()?.to_owned(),
        fleet: data["fleet"].as_str().map(str::to_owned),
        version: data["version"].as_u64(),
        message: data["message"].as_str()?.to_owned(),
    };
    Some((id, event))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_with_an_id_is_an_event_and_a_heartbeat_is_none() {
        let message = "id: 7.1\nevent: token_created\ndata: {\"index\":7,\"position\":1,\"kind\":\"token_created\",\"version\":null,\"message\":\"m\"}\n\n";
        let (id, event) = parse_event(message).expect("an event");
        assert_eq!((id.as_str(), event.index, event.position), ("7.1", 7, 1));
        assert!(parse_event("event: heartbeat\ndata: {}\n\n").is_none());
    }
}
