//! An HTTP/2 client that writes frames by hand, because hyper's cannot send invalid fields, or choose the order of frames.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::raw::TEST_TIMEOUT;
use crate::support::TestGateway;

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const RST_STREAM: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const GOAWAY: u8 = 7;
pub const CONTINUATION: u8 = 9;
pub const END_STREAM: u8 = 1;
pub const END_HEADERS: u8 = 4;
pub const PRIORITY: u8 = 0x20;
pub const NO_ERROR: [u8; 4] = [0; 4];
pub const PROTOCOL_ERROR: [u8; 4] = [0, 0, 0, 1];
/// `POST http://x/a` in HPACK.
pub const REQUEST_HEAD: &[u8] = b"\x83\x86\x04\x02/a\x01\x01x";

pub fn frame(kind: u8, flags: u8, stream_id: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [
        &length[1..],
        &[kind, flags],
        &stream_id.to_be_bytes(),
        payload,
    ]
    .concat()
}

pub async fn write_frame(
    client: &mut TcpStream,
    kind: u8,
    flags: u8,
    stream_id: u32,
    payload: &[u8],
) {
    let bytes = frame(kind, flags, stream_id, payload);
    client.write_all(&bytes).await.unwrap();
}

/// Returns the type, stream and payload of the next frame.
pub async fn read_frame(client: &mut TcpStream) -> (u8, u32, Vec<u8>) {
    let mut header = [0; 9];
    let read = tokio::time::timeout(TEST_TIMEOUT, client.read_exact(&mut header));
    read.await.unwrap().expect("the connection stays open");
    let mut payload = vec![0; usize::from(u16::from_be_bytes([header[1], header[2]]))];
    client.read_exact(&mut payload).await.unwrap();
    let stream_id = u32::from_be_bytes(header[5..].try_into().unwrap());
    (header[3], stream_id, payload)
}

/// Opens an HTTP/2 connection, with an unfinished upload on stream 1.
pub async fn begin_upload(gateway: &TestGateway) -> TcpStream {
    let mut client = gateway.write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
    client.set_nodelay(true).unwrap();
    // SETTINGS_HEADER_TABLE_SIZE is 0, so that each response can be decoded on its own.
    write_frame(&mut client, SETTINGS, 0, 0, b"\0\x01\0\0\0\0").await;
    write_frame(&mut client, HEADERS, END_HEADERS, 1, REQUEST_HEAD).await;
    write_frame(&mut client, DATA, 0, 1, b"ab").await;
    client
}

#[derive(Debug, PartialEq)]
pub struct StreamOutcome {
    /// `None` if the stream was reset with `PROTOCOL_ERROR`.
    pub status: Option<u16>,
    /// Whether a graceful `GOAWAY` came first.
    pub is_closing: bool,
}

pub const RESET: StreamOutcome = StreamOutcome {
    status: None,
    is_closing: false,
};

pub fn responded(status: u16) -> StreamOutcome {
    StreamOutcome {
        status: Some(status),
        ..RESET
    }
}

/// Reads up to this stream's response or reset. Fails on a `GOAWAY` with an error.
pub async fn await_stream(client: &mut TcpStream, stream_id: u32) -> StreamOutcome {
    let mut is_closing = false;
    loop {
        let status = match read_frame(client).await {
            (HEADERS, id, block) if id == stream_id => Some(decode_status(&block)),
            (RST_STREAM, id, code) if id == stream_id => {
                assert_eq!(code, PROTOCOL_ERROR);
                None
            }
            (GOAWAY, _, payload) => {
                let debug_data = String::from_utf8_lossy(&payload[8..]);
                assert_eq!(payload[4..8], NO_ERROR, "{debug_data}");
                is_closing = true;
                continue;
            }
            _ => continue,
        };
        return StreamOutcome { status, is_closing };
    }
}

fn decode_status(block: &[u8]) -> u16 {
    match block {
        [0x20, rest @ ..] => decode_status(rest),
        [index @ 0x88..=0x8e, ..] => [200, 204, 206, 304, 400, 404, 500][usize::from(index - 0x88)],
        [_, length, rest @ ..] => {
            let (code, mut digits) = (&rest[..usize::from(length & 0x7f)], Vec::new());
            httlib_huffman::decode(code, &mut digits, httlib_huffman::DecoderSpeed::OneBit)
                .unwrap();
            str::from_utf8(&digits).unwrap().parse().unwrap()
        }
        _ => panic!("no status in {block:x?}"),
    }
}
