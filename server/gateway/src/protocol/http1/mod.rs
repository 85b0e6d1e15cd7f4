//! The HTTP/1 implementation on the hot path of every request, for both client and backend connections.
//!
//! It is written for the gateway, because a general-purpose server and client parse and copy more than the gateway needs. It is
//! worth its code only while it saves a tenth of a request's CPU time against hyper; `bench gateway --other-node` compares two
//! builds. Heads are parsed by `httparse`. HTTP/2, which few clients of a gateway use, is left to hyper.

mod body_channel;
mod body_decoder;
mod body_writer;
mod head;
mod header_names;
mod write;
mod write_buffer;

pub use body_channel::{BodyReceiver, BodySender, body_channel};
pub use body_decoder::BodyDecoder;
pub use body_writer::BodyWriter;
pub use head::{
    MAX_TARGET_BYTES, RequestHead, RequestParseError, ResponseHead, end_of_head, escape_target,
    parse_content_length, parse_request, parse_response,
};
pub use write::{BodyFraming, write_content_length, write_header, write_response_head};
pub use write_buffer::WriteBuffer;

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use tokio::io::{AsyncRead, ReadBuf};
use tokio_util::io::poll_read_buf;

/// The size of the first read of a message. Most heads fit into it.
pub const HEAD_BUFFER_BYTES: usize = 4 * 1024;
/// The maximum size of the read buffer while a body is being read.
const MAX_READ_BUFFER_BYTES: usize = 64 * 1024;

/// Frees an idle connection's buffer if a large message has grown it. `capacity` cannot detect that, because it only counts the
/// space after that message.
pub fn release_if_large(buffer: &mut BytesMut) {
    if buffer.is_empty() && buffer.try_reclaim(4 * HEAD_BUFFER_BYTES) {
        *buffer = BytesMut::new();
    }
}

/// Reads the available bytes into `buffer`, and returns their number; 0 means end of stream. A full buffer first grows by
/// `reserve_bytes`.
pub fn poll_fill<S: AsyncRead + Unpin>(
    stream: &mut S,
    buffer: &mut BytesMut,
    reserve_bytes: usize,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    if buffer.is_empty() && buffer.capacity() > MAX_READ_BUFFER_BYTES {
        // Free an oversized buffer: there can be many idle connections, and each would retain its allocation.
        *buffer = BytesMut::new();
    }
    if buffer.is_empty()
        && buffer.capacity() < HEAD_BUFFER_BYTES
        && reserve_bytes <= HEAD_BUFFER_BYTES
    {
        return poll_fill_exact(stream, buffer, cx);
    }
    if buffer.capacity() == buffer.len() {
        buffer.reserve(reserve_bytes);
    }
    poll_read_buf(Pin::new(stream), cx, buffer)
}

/// Reads onto the stack, so that a waiting connection's buffer is no larger than its messages. Thousands may be waiting.
#[inline(never)]
fn poll_fill_exact<S: AsyncRead + Unpin>(
    stream: &mut S,
    buffer: &mut BytesMut,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    let mut space = [MaybeUninit::uninit(); HEAD_BUFFER_BYTES];
    let mut received = ReadBuf::uninit(&mut space);
    ready!(Pin::new(stream).poll_read(cx, &mut received))?;
    buffer.extend_from_slice(received.filled());
    Poll::Ready(Ok(buffer.len()))
}
