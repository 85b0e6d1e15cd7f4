//! HTTP/1 for the way that each request takes: a client's connection and those to backends.
//!
//! Written for the gateway, because a general server and client parse and copy for everybody's needs;
//! `server/bench/FIGURES.md` compares the two. Heads are parsed by `httparse`; HTTP/2, which few clients of a gateway speak, stays hyper's.

mod head;
mod length;
mod out;
mod sending;
mod upload;
mod write;

pub use head::{Flaw, RequestHead, ResponseHead, end_of_head, read_request, read_response};
pub use length::Length;
pub use out::Out;
pub use sending::Sending;
pub use upload::{Feed, Upload, upload};
pub use write::{Sizing, write_answer, write_headers, write_length};

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use tokio::io::AsyncRead;
use tokio_util::io::poll_read_buf;

/// A connection that waits for its next message has this much room, and most heads need no more.
pub const HEAD_ROOM: usize = 4 * 1024;
/// For bodies.
const MOST_ROOM: usize = 64 * 1024;

/// Frees an idle connection's buffer if a large message has grown it. Its `capacity` only shows the part behind that message.
pub fn release_if_large(buffer: &mut BytesMut) {
    if buffer.is_empty() && buffer.try_reclaim(4 * HEAD_ROOM) {
        *buffer = BytesMut::new();
    }
}

/// Reads what is there; 0 is the end. `room` is made where there is none.
pub fn fill<S: AsyncRead + Unpin>(
    stream: &mut S,
    buffer: &mut BytesMut,
    room: usize,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    if buffer.is_empty() && buffer.capacity() > MOST_ROOM {
        // Idle connections are many, and keep what they have.
        *buffer = BytesMut::new();
    }
    if buffer.capacity() == buffer.len() {
        buffer.reserve(room);
    }
    poll_read_buf(Pin::new(stream), cx, buffer)
}
