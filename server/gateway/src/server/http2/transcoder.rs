//! Decodes and re-encodes a client's header blocks before h2 reads them. All other frames pass unchanged.
//!
//! h2 validates fields while it decompresses them, so it must close the connection for a single invalid name or value. Behind a
//! balancer that shares connections, one client could then fail the requests of all others. The transcoder owns the HPACK table
//! instead, and gives h2 uncompressed blocks that it can always decode.

use bytes::{Buf as _, BufMut as _, BytesMut};
use http::StatusCode;

use super::head::HeadEncoder;
use super::hpack::{BlockBuffer, CompressionError, HpackDecoder};
use crate::base::memory_budget::MemoryReservation;

/// The server's `SETTINGS_MAX_FRAME_SIZE`.
pub(super) const MAX_PAYLOAD_BYTES: usize = 16 * 1024;
/// A header block may exceed the limit on heads by this much, and still get a 431. A longer one closes the connection.
const MAX_EXCESS_BYTES: usize = 1 << 20;
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const PRIORITY_BYTES: usize = 5;
const STREAM_ID_MASK: u32 = 0x7fff_ffff;

const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// The result of one step of the transcoder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TranscodeStep {
    NeedsInput,
    /// Input was forwarded or buffered.
    Advanced,
    /// A header block is complete. `processed_bytes` is the larger of its compressed and its decoded size.
    Block {
        opens_stream: bool,
        processed_bytes: usize,
    },
}

/// The client has violated the protocol or a limit in a way that ends its connection.
struct ConnectionError;

impl From<CompressionError> for ConnectionError {
    fn from(_: CompressionError) -> Self {
        Self
    }
}

#[derive(Clone, Copy, Debug)]
struct FrameHeader {
    length: usize,
    kind: u8,
    flags: u8,
    stream_id: u32,
    /// A stream error (RFC 7540, 5.3.1). It is known once the payload has arrived.
    depends_on_itself: bool,
}

impl FrameHeader {
    fn parse(input: &[u8]) -> Option<Self> {
        let mut header = input.get(..FRAME_HEADER_BYTES)?;
        Some(Self {
            length: header.get_uint(3) as usize,
            kind: header.get_u8(),
            flags: header.get_u8(),
            stream_id: header.get_u32() & STREAM_ID_MASK,
            depends_on_itself: false,
        })
    }

    fn write(self, output: &mut BytesMut) {
        output.put_uint(self.length as u64, 3);
        output.put_u8(self.kind);
        output.put_u8(self.flags);
        output.put_u32(self.stream_id);
    }

    /// Returns the part of a header block that this frame's payload carries.
    fn block_fragment<'p>(&mut self, mut payload: &'p [u8]) -> Option<&'p [u8]> {
        if self.kind == HEADERS && self.flags & PADDED != 0 {
            let padding = usize::from(*payload.split_off_first()?);
            payload = &payload[..payload.len().checked_sub(padding)?];
        }
        if self.kind == HEADERS && self.flags & PRIORITY != 0 {
            let dependency = payload.split_off(..PRIORITY_BYTES)?.get_u32();
            self.depends_on_itself = dependency & STREAM_ID_MASK == self.stream_id;
        }
        Some(payload)
    }
}

/// A header block that awaits its CONTINUATION frames.
#[derive(Debug)]
struct PartialBlock {
    first_frame: FrameHeader,
    buffer: BlockBuffer,
    /// Set once the block has exceeded a limit. The rest is then decoded only to keep the HPACK table up to date.
    rejected_head: Option<HeadEncoder>,
    /// Includes the frame headers, so that the limit also bounds the number of empty frames.
    received_bytes: usize,
    memory: MemoryReservation,
}

/// Transcodes the bytes that a client sends on one HTTP/2 connection, from its preface on.
#[derive(Debug)]
pub struct HeadTranscoder {
    hpack: HpackDecoder,
    max_head_bytes: usize,
    /// The bytes to forward before the next frame begins.
    bytes_to_forward: usize,
    partial_block: Option<PartialBlock>,
    last_stream_id: u32,
    has_failed: bool,
}

impl HeadTranscoder {
    /// Heads that reach `max_head_bytes`, as `SETTINGS_MAX_HEADER_LIST_SIZE` counts them, are rejected.
    pub fn new(max_head_bytes: usize) -> Self {
        Self {
            hpack: HpackDecoder::new(),
            max_head_bytes,
            bytes_to_forward: PREFACE_BYTES,
            partial_block: None,
            last_stream_id: 0,
            has_failed: false,
        }
    }

    /// Consumes at most one frame of `input`, and appends the bytes for h2 to `output`.
    pub fn step(&mut self, input: &mut BytesMut, output: &mut BytesMut) -> TranscodeStep {
        if self.has_failed {
            input.clear();
        }
        self.try_step(input, output)
            .unwrap_or_else(|ConnectionError| {
                self.has_failed = true;
                self.partial_block = None;
                // h2 responds to a CONTINUATION without HEADERS with `GOAWAY(PROTOCOL_ERROR)`.
                let unexpected = FrameHeader {
                    length: 0,
                    kind: CONTINUATION,
                    flags: END_HEADERS,
                    stream_id: 1,
                    depends_on_itself: false,
                };
                unexpected.write(output);
                TranscodeStep::Advanced
            })
    }

    fn try_step(
        &mut self,
        input: &mut BytesMut,
        output: &mut BytesMut,
    ) -> Result<TranscodeStep, ConnectionError> {
        if self.bytes_to_forward > 0 && !input.is_empty() {
            let length = self.bytes_to_forward.min(input.len());
            self.bytes_to_forward -= length;
            output.put_slice(&input[..length]);
            input.advance(length);
            return Ok(TranscodeStep::Advanced);
        }
        let Some(frame) = FrameHeader::parse(input) else {
            return Ok(TranscodeStep::NeedsInput);
        };
        let frame_bytes = FRAME_HEADER_BYTES + frame.length;
        match (&self.partial_block, frame.kind) {
            (None, HEADERS) => {}
            (Some(block), CONTINUATION) if block.first_frame.stream_id == frame.stream_id => {}
            (Some(_), _) | (None, CONTINUATION) => return Err(ConnectionError),
            (None, _) => {
                self.bytes_to_forward = frame_bytes;
                return Ok(TranscodeStep::Advanced);
            }
        }
        if frame.length > MAX_PAYLOAD_BYTES {
            return Err(ConnectionError);
        }
        let Some(payload) = input.get(FRAME_HEADER_BYTES..frame_bytes) else {
            return Ok(TranscodeStep::NeedsInput);
        };
        let step = self.receive_fragment(frame, payload, output);
        input.advance(frame_bytes);
        step
    }

    fn receive_fragment(
        &mut self,
        mut frame: FrameHeader,
        payload: &[u8],
        output: &mut BytesMut,
    ) -> Result<TranscodeStep, ConnectionError> {
        let fragment = frame.block_fragment(payload).ok_or(ConnectionError)?;
        let is_last = frame.flags & END_HEADERS != 0;
        let mut block = match self.partial_block.take() {
            Some(block) => block,
            None if is_last => {
                let head = HeadEncoder::new(self.max_head_bytes);
                return self.transcode_block(frame, fragment, head, output);
            }
            None => PartialBlock {
                first_frame: frame,
                buffer: BlockBuffer::default(),
                rejected_head: None,
                received_bytes: 0,
                memory: MemoryReservation::default(),
            },
        };
        block.received_bytes += FRAME_HEADER_BYTES + frame.length;
        if block.received_bytes > self.max_head_bytes + MAX_EXCESS_BYTES {
            return Err(ConnectionError);
        }
        block.buffer.push(fragment);
        if is_last {
            let head = block
                .rejected_head
                .unwrap_or_else(|| HeadEncoder::new(self.max_head_bytes));
            return self.transcode_block(block.first_frame, block.buffer.finish()?, head, output);
        }
        self.limit_memory(&mut block)?;
        self.partial_block = Some(block);
        Ok(TranscodeStep::Advanced)
    }

    /// Counts an incomplete block against the memory budget. A block beyond a limit is rejected, and no longer buffered.
    fn limit_memory(&mut self, block: &mut PartialBlock) -> Result<(), CompressionError> {
        let bytes = block.buffer.buffered_bytes();
        let status = if block.rejected_head.is_some() {
            return self.hpack.drain(&mut block.buffer, |_, _| {});
        } else if bytes > self.max_head_bytes {
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE
        } else if block.memory.grow_to(bytes).is_err() {
            StatusCode::SERVICE_UNAVAILABLE
        } else {
            return Ok(());
        };
        let head = block
            .rejected_head
            .insert(HeadEncoder::new(self.max_head_bytes));
        self.hpack
            .drain(&mut block.buffer, |name, value| head.add(name, value))?;
        head.reject(status);
        block.memory = MemoryReservation::default();
        Ok(())
    }

    fn transcode_block(
        &mut self,
        first_frame: FrameHeader,
        block: &[u8],
        mut head: HeadEncoder,
        output: &mut BytesMut,
    ) -> Result<TranscodeStep, ConnectionError> {
        let opens_stream = first_frame.stream_id > self.last_stream_id;
        self.last_stream_id = self.last_stream_id.max(first_frame.stream_id);
        if first_frame.depends_on_itself {
            head.mark_malformed();
        }
        self.hpack
            .decode(block, |name, value| head.add(name, value))?;
        let processed_bytes = head.encoded_bytes().max(block.len());
        write_block(first_frame, &head.finish(!opens_stream), output);
        Ok(TranscodeStep::Block {
            opens_stream,
            processed_bytes,
        })
    }
}

/// Writes a header block in as few frames as possible, without padding or priority.
fn write_block(first_frame: FrameHeader, mut block: &[u8], output: &mut BytesMut) {
    let (mut kind, mut flags) = (HEADERS, first_frame.flags & END_STREAM);
    loop {
        let (fragment, rest) = block.split_at(block.len().min(MAX_PAYLOAD_BYTES));
        if rest.is_empty() {
            flags |= END_HEADERS;
        }
        let frame = FrameHeader {
            length: fragment.len(),
            kind,
            flags,
            ..first_frame
        };
        frame.write(output);
        output.put_slice(fragment);
        if rest.is_empty() {
            return;
        }
        (kind, flags, block) = (CONTINUATION, 0, rest);
    }
}
