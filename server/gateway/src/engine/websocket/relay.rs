//! Relays WebSocket frames in both directions.
//!
//! Payloads are streamed as they are, masked or not, so a socket needs two small buffers whatever the size of its messages. Frame
//! headers are read to limit a message's size, and to put the gateway's own pings and close frames between two frames.

use std::future::poll_fn;
use std::io::{self, Cursor};
use std::pin::pin;
use std::sync::OnceLock;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout, timeout_at};
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Control, OpCode};
use tokio_tungstenite::tungstenite::protocol::frame::{CloseFrame, Frame, FrameHeader};
use tokio_util::sync::CancellationToken;

use crate::access::RevocationWatch;
use crate::features::PrefixedLog;
use crate::features::websocket::WebSocketOptions;
use crate::protocol::http1;
use crate::protocol::upgrade::{UpgradedConnection, UpgradedStream};

/// The pongs with this payload respond to the gateway's pings, and are not relayed.
const PING_PAYLOAD: &[u8] = b"krakend-node";
const MAX_CONTROL_BYTES: u64 = 125;
const MAX_READ_BYTES: usize = 64 * 1024;
/// How long to wait for the second direction to end after the first, and then again for both peers to disconnect. A slow peer may
/// still be reading the last messages, and loses them to a reset if it sends anything to a closed socket. This corresponds to
/// nginx's `lingering_time`.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter timeouts for the two waits of [`LINGER_TIMEOUT`], used at shutdown and when the client's connection is lost.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Why the gateway closes a socket itself.
#[derive(Clone, Copy, Debug)]
enum CloseReason {
    Shutdown,
    Revoked,
    ClientLost,
    BackendLost,
    InvalidFrame,
    MessageTooLarge,
}

/// Shared by both directions, so that either can request that both send a close frame.
#[derive(Default)]
struct CloseSignal {
    reason: OnceLock<CloseReason>,
    token: CancellationToken,
}

/// When a peer last showed that it is alive, by sending something or by reading data that was queued for it. Reading counts
/// because a peer that is catching up sends its pong late: the ping is queued behind that data.
struct LastActivity(Mutex<Instant>);

/// Relays the frames of a WebSocket in one direction.
struct FrameRelay<'r> {
    reader: ReadHalf<UpgradedStream>,
    buffer: BytesMut,
    writer: WriteHalf<UpgradedStream>,
    is_from_client: bool,
    sender_activity: &'r LastActivity,
    receiver_activity: &'r LastActivity,
    /// The bytes of the current message that have been relayed so far.
    message_bytes: u64,
    /// Whether a frame has been written only in part, in which case no other frame may be written.
    is_inside_frame: bool,
    options: &'r WebSocketOptions,
    close: &'r CloseSignal,
    log: &'r PrefixedLog,
}

/// Returns when both connections are closed.
pub async fn run(
    client: UpgradedConnection,
    backend: UpgradedConnection,
    options: &WebSocketOptions,
    shutdown: CancellationToken,
    mut revocation: Option<Box<RevocationWatch>>,
    log: &PrefixedLog,
) {
    let revoked = poll_fn(|cx| {
        revocation
            .as_mut()
            .map_or(Poll::Pending, |it| it.poll_revoked(cx))
    });
    let _socket = backend.socket;
    let close = CloseSignal::default();
    let (client_reader, client_writer) = tokio::io::split(client.stream);
    let (backend_reader, backend_writer) = tokio::io::split(backend.stream);
    let activity = [(); 2].map(|()| LastActivity(Mutex::new(Instant::now())));
    let pump = |reader, buffer, writer, is_from_client: bool| FrameRelay {
        reader,
        buffer,
        writer,
        is_from_client,
        sender_activity: &activity[usize::from(is_from_client)],
        receiver_activity: &activity[usize::from(!is_from_client)],
        message_bytes: 0,
        is_inside_frame: false,
        options,
        close: &close,
        log,
    };
    let mut upstream = pump(client_reader, client.buffer, backend_writer, true);
    let mut downstream = pump(backend_reader, backend.buffer, client_writer, false);
    {
        let one_ended = CancellationToken::new();
        let mut both = pin!(async {
            tokio::join!(
                async {
                    upstream.run().await;
                    one_ended.cancel();
                },
                async {
                    downstream.run().await;
                    one_ended.cancel();
                },
            );
        });
        let deadline = async {
            tokio::select! {
                () = one_ended.cancelled() => {}
                () = shutdown.cancelled() => close.request(CloseReason::Shutdown),
                () = revoked => close.request(CloseReason::Revoked),
            }
            close.linger(&shutdown, CLOSE_TIMEOUT).await;
        };
        tokio::select! {
            () = &mut both => {}
            () = deadline => {}
        }
    }
    tokio::select! {
        _ = async { tokio::join!(upstream.drain(), downstream.drain()) } => {}
        () = close.linger(&shutdown, DRAIN_TIMEOUT) => {}
    }
}

impl CloseReason {
    fn frame(self) -> Frame {
        let (code, reason) = match self {
            Self::Shutdown => (CloseCode::Away, "the gateway is shutting down"),
            Self::Revoked => (CloseCode::Policy, "the key or token is no longer valid"),
            Self::ClientLost => (CloseCode::Away, "the client's connection was lost"),
            Self::BackendLost => (CloseCode::Error, "the backend's connection was lost"),
            Self::InvalidFrame => (CloseCode::Protocol, "a frame is invalid"),
            Self::MessageTooLarge => (CloseCode::Size, "a message exceeds max_message_size"),
        };
        Frame::close(Some(CloseFrame {
            code,
            reason: reason.into(),
        }))
    }
}

impl CloseSignal {
    /// Requests that both directions close. Only the first reason is retained.
    fn request(&self, reason: CloseReason) {
        let _ = self.reason.set(reason);
        self.token.cancel();
    }

    /// Waits for [`LINGER_TIMEOUT`], but only for `short_timeout` once the gateway shuts down, or if the client is lost or revoked.
    async fn linger(&self, shutdown: &CancellationToken, short_timeout: Duration) {
        let cut_short = async {
            if !matches!(
                self.reason.get(),
                Some(CloseReason::ClientLost | CloseReason::Revoked)
            ) {
                shutdown.cancelled().await;
            }
            tokio::time::sleep(short_timeout).await;
        };
        let _ = timeout(LINGER_TIMEOUT, cut_short).await;
    }
}

impl LastActivity {
    fn get(&self) -> Instant {
        *self.0.lock()
    }

    fn touch(&self) {
        *self.0.lock() = Instant::now();
    }
}

impl FrameRelay<'_> {
    /// Relays frames until a close frame has been relayed or sent, or until none can be sent.
    async fn run(&mut self) {
        let Err(reason) = self.relay_until_close().await else {
            return;
        };
        self.close.request(reason);
        if !self.is_inside_frame {
            let reason = *self.close.reason.get().unwrap_or(&reason);
            let _ = self.send(reason.frame()).await;
        }
    }

    async fn relay_until_close(&mut self) -> Result<(), CloseReason> {
        let (period, close) = (self.options.ping_period, self.close);
        let mut pings = interval_at(
            Instant::now() + period,
            period.max(Duration::from_millis(1)),
        );
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // Writes are exempt from Tokio's cooperative budget, and one read can hold thousands of tiny frames. Charge each
            // frame, so that a flood of them does not stall the other connections of the core.
            tokio::task::consume_budget().await;
            tokio::select! {
                biased;
                () = close.token.cancelled() => return Err(CloseReason::Shutdown),
                _ = pings.tick() => self.send(Frame::ping(PING_PAYLOAD)).await?,
                head = self.read_head() => {
                    let head = head?;
                    self.relay(&head).await?;
                    if head.header.opcode == OpCode::Control(Control::Close) {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Reads until the buffer begins with a data frame's header, or a whole control frame. This method is cancel-safe.
    async fn read_head(&mut self) -> Result<FrameHead, CloseReason> {
        loop {
            let mut cursor = Cursor::new(&self.buffer[..]);
            let parsed = FrameHeader::parse(&mut cursor).map_err(|_| CloseReason::InvalidFrame)?;
            if let Some((header, payload_bytes)) = parsed {
                let head = FrameHead {
                    header,
                    header_bytes: cursor.position() as usize,
                    payload_bytes,
                };
                let is_control = matches!(head.header.opcode, OpCode::Control(_));
                if head.header.mask.is_some() != self.is_from_client
                    || (is_control && payload_bytes > MAX_CONTROL_BYTES)
                {
                    return Err(CloseReason::InvalidFrame);
                }
                if !is_control || self.buffer.len() as u64 >= head.frame_bytes() {
                    return Ok(head);
                }
            }
            http1::release_if_large(&mut self.buffer);
            self.read(http1::HEAD_BUFFER_BYTES).await?;
        }
    }

    async fn relay(&mut self, head: &FrameHead) -> Result<(), CloseReason> {
        if head.is_own_pong(&self.buffer) {
            self.buffer.advance(head.frame_bytes() as usize);
            return Ok(());
        }
        if self.is_from_client && matches!(head.header.opcode, OpCode::Data(_)) {
            let message_bytes = self.message_bytes.saturating_add(head.payload_bytes);
            if message_bytes > self.options.max_message_bytes {
                self.log.warning(format_args!(
                    "closing a socket: the client's message has at least {message_bytes} bytes, and max_message_size is {}",
                    self.options.max_message_bytes
                ));
                return Err(CloseReason::MessageTooLarge);
            }
            self.message_bytes = if head.header.is_final {
                0
            } else {
                message_bytes
            };
        }
        self.is_inside_frame = true;
        let mut remaining = head.frame_bytes();
        while remaining > 0 {
            let needed = usize::try_from(remaining).unwrap_or(usize::MAX);
            if self.buffer.is_empty() {
                self.read(needed.clamp(http1::HEAD_BUFFER_BYTES, MAX_READ_BYTES))
                    .await?;
                // No ping can be sent in the middle of a frame, so the receiver's silence must not count as inactivity.
                self.receiver_activity.touch();
            }
            let chunk = self.buffer.split_to(needed.min(self.buffer.len()));
            self.write(&chunk).await?;
            remaining -= chunk.len() as u64;
        }
        self.is_inside_frame = false;
        Ok(())
    }

    async fn read(&mut self, read_size: usize) -> Result<(), CloseReason> {
        let (limit, lost) = if self.is_from_client {
            (self.options.client_timeout, CloseReason::ClientLost)
        } else {
            (self.options.backend_timeout, CloseReason::BackendLost)
        };
        loop {
            let since = self.sender_activity.get();
            let reading =
                poll_fn(|cx| http1::poll_fill(&mut self.reader, &mut self.buffer, read_size, cx));
            match timeout_at(since + limit, reading).await {
                Ok(Ok(1..)) => break,
                Err(_) if self.sender_activity.get() > since => {}
                _ => return Err(lost),
            }
        }
        self.sender_activity.touch();
        Ok(())
    }

    /// Writes a frame that the gateway itself originates: a ping or a close frame.
    async fn send(&mut self, mut frame: Frame) -> Result<(), CloseReason> {
        frame.header_mut().mask = self.is_from_client.then(rand::random);
        let mut bytes = Vec::new();
        frame
            .format(&mut bytes)
            .map_err(|_| CloseReason::InvalidFrame)?;
        self.is_inside_frame = true;
        self.write(&bytes).await?;
        self.is_inside_frame = false;
        Ok(())
    }

    async fn write(&mut self, mut bytes: &[u8]) -> Result<(), CloseReason> {
        let lost = if self.is_from_client {
            CloseReason::BackendLost
        } else {
            CloseReason::ClientLost
        };
        let (limit, activity) = (self.options.write_timeout, self.receiver_activity);
        while !bytes.is_empty() {
            let written = write_with_timeout(self.writer.write(bytes), limit, activity).await;
            bytes = &bytes[written.filter(|it| *it > 0).ok_or(lost)?..];
        }
        let flushed = write_with_timeout(self.writer.flush(), limit, activity).await;
        flushed.ok_or(lost)
    }

    async fn drain(&mut self) {
        let _ = self.writer.shutdown().await;
        let _ = tokio::io::copy(&mut self.reader, &mut tokio::io::sink()).await;
    }
}

/// Runs one write. If it had to wait, its success shows that the receiver reads.
async fn write_with_timeout<T>(
    write: impl Future<Output = io::Result<T>>,
    limit: Duration,
    receiver: &LastActivity,
) -> Option<T> {
    // Opt out of Tokio's cooperative budget, so that the write is pending only if the socket is full.
    let mut write = pin!(tokio::task::unconstrained(write));
    if let Some(result) = write.as_mut().now_or_never() {
        return result.ok();
    }
    let result = timeout(limit, write).await.ok()?.ok()?;
    receiver.touch();
    Some(result)
}

/// The header of the frame at the beginning of a buffer.
struct FrameHead {
    header: FrameHeader,
    header_bytes: usize,
    payload_bytes: u64,
}

impl FrameHead {
    fn frame_bytes(&self) -> u64 {
        self.payload_bytes.saturating_add(self.header_bytes as u64)
    }

    fn is_own_pong(&self, buffer: &[u8]) -> bool {
        let mask = self.header.mask.unwrap_or_default();
        let payload = buffer[self.header_bytes..].iter().take(PING_PAYLOAD.len());
        let unmasked = payload
            .zip(mask.iter().cycle())
            .map(|(byte, key)| byte ^ key);
        self.header.opcode == OpCode::Control(Control::Pong)
            && self.payload_bytes == PING_PAYLOAD.len() as u64
            && unmasked.eq(PING_PAYLOAD.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_during_a_flood_of_tiny_frames() {
        const FRAMES: usize = 20_000;
        let masked: &[u8] = &[0x81, 0x81, 0, 0, 0, 0, b'a'];
        let unmasked: &[u8] = &[0x81, 0x01, b'a'];
        for (is_from_client, frame) in [(true, masked), (false, unmasked)] {
            let flood = frame.repeat(FRAMES);
            let connect = |received: &[u8]| {
                let (ours, peer) = duplex(flood.len());
                let (stream, buffer) = (Box::new(ours), BytesMut::from(received));
                (
                    UpgradedConnection {
                        stream,
                        buffer,
                        socket: None,
                    },
                    peer,
                )
            };
            let ((sender, _sender_peer), (receiver, mut peer)) = (connect(&flood), connect(&[]));
            let (client, backend) = if is_from_client {
                (sender, receiver)
            } else {
                (receiver, sender)
            };
            let hour = Duration::from_secs(3_600);
            let options = WebSocketOptions {
                input_headers: Vec::new(),
                subprotocols: Vec::new(),
                max_message_bytes: 512,
                ping_period: hour,
                client_timeout: hour,
                backend_timeout: hour,
                write_timeout: hour,
            };
            let log = PrefixedLog::new(&crate::features::GatewayLog::disabled().into(), "");
            let relay = async move {
                run(
                    client,
                    backend,
                    &options,
                    CancellationToken::new(),
                    None,
                    &log,
                )
                .await
            };
            let relay = tokio::spawn(relay);
            let mut relayed = vec![0; flood.len()];
            let first_read = peer.read(&mut relayed).await.unwrap();
            let frames = first_read / frame.len();
            assert!(frames < FRAMES / 10, "{frames} frames without a yield");
            peer.read_exact(&mut relayed[first_read..]).await.unwrap();
            assert_eq!(relayed, flood);
            relay.abort();
        }
    }
}
