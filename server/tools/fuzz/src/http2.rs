//! Fuzzes the transcoder of HTTP/2 header blocks. Its output must not depend on how the input is split across reads, and must not
//! change when it is transcoded again.

use bytes::BytesMut;
use krakend_gateway::parsers::{HeadTranscoder, TranscodeStep};

use crate::FuzzTarget;

pub const FRAMES: FuzzTarget = FuzzTarget {
    name: "http2",
    check: check_frames,
    seeds: &[
        b"\0\0\0\x04\0\0\0\0\0\0\0\x11\x01\x05\0\0\0\x01\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff",
        b"\0\0\x0b\x01\x28\0\0\0\x01\x01\0\0\0\0\x10\x83\x86\x44\x03\0\0\0\x03\x09\x04\0\0\0\x01/\xe9\"\0\0\x01\0\x01\0\0\0\x01a",
        b"\0\0\x0a\x01\x04\0\0\0\x01\x3f\x20\x83\x86\x84\x40\x01a\x01\x01\0\0\x04\x01\x05\0\0\0\x01\x7e\x01b\xbe",
    ],
};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Small, so that short inputs exceed it.
const MAX_HEAD_BYTES: usize = 512;

fn transcode(bytes: &[u8], bytes_per_read: usize) -> BytesMut {
    let mut transcoder = HeadTranscoder::new(MAX_HEAD_BYTES);
    let (mut input, mut output) = (BytesMut::new(), BytesMut::new());
    for read in bytes.chunks(bytes_per_read) {
        input.extend_from_slice(read);
        while transcoder.step(&mut input, &mut output) != TranscodeStep::NeedsInput {}
    }
    output
}

fn check_frames(frames: &[u8]) {
    let input = [PREFACE, frames].concat();
    let output = transcode(&input, usize::MAX);
    assert_eq!(transcode(&input, 1), output, "read byte by byte");
    assert_eq!(transcode(&output, usize::MAX), output, "transcoded again");
}
