//! HTTP/1 for the way that each request takes: a client's connection and those to backends.
//!
//! Written for the gateway, because a general server and client parse and copy for everybody's needs;
//! `server/bench/FIGURES.md` compares the two. Heads are parsed by `httparse`; HTTP/2, which few clients of a gateway speak, stays hyper's.

mod body_channel;
mod body_decoder;
mod body_writer;
mod head;
mod write;
mod write_buffer;

pub use body_channel::{BodyReceiver, BodySender, body_channel};
pub use body_decoder::BodyDecoder;
pub use body_writer::BodyWriter;
pub use head::{
    RequestHead, RequestParseError, ResponseHead, end_of_head, parse_request, parse_response,
};
pub use write::{BodyFraming, write_content_length, write_headers, write_response_head};
pub use write_buffer::WriteBuffer;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use tokio::io::AsyncRead;
use tokio_util::io::poll_read_buf;

/// A connection that waits for its next message has this much room, and most heads need no more.
pub const HEAD_BUFFER_BYTES: usize = 4 * 1024;
/// For bodies.
const MAX_READ_BUFFER_BYTES: usize = 64 * 1024;

/// Frees an idle connection's buffer if a large message has grown it. Its `capacity` only shows the part behind that message.
pub fn release_if_large(buffer: &mut BytesMut) {
    if buffer.is_empty() && buffer.try_reclaim(4 * HEAD_BUFFER_BYTES) {
        *buffer = BytesMut::new();
    }
}

/// Reads what is there; 0 is the end. `room` is made where there is none.
pub fn poll_fill<S: AsyncRead + Unpin>(
    stream: &mut S,
    buffer: &mut BytesMut,
    reserve_bytes: usize,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    if buffer.is_empty() && buffer.capacity() > MAX_READ_BUFFER_BYTES {
        // Idle connections are many, and keep what they have.
        *buffer = BytesMut::new();
    }
    if buffer.capacity() == buffer.len() {
        buffer.reserve(reserve_bytes);
    }
    poll_read_buf(Pin::new(stream), cx, buffer)
}
