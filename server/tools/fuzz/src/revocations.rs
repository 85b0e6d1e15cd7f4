//! Fuzzes the decoding of Go's gob format, in which token revocations arrive: both RPC messages and whole Bloom filters.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use futures::executor::block_on;
use krakend_gateway::gob::{GobDecoder, GobEncoder, read_value};

use crate::FuzzTarget;

pub const GOB: FuzzTarget = FuzzTarget {
    name: "gob",
    check,
    seeds: &[
        b"\x03\x7f\x00\x00\x19\xff\x80\x01\x12BloomfilterRPC.Add\x01\x07\x00",
        // A rotating Bloom filter whose three parts have 8 bits each.
        b"\x3d\x02\x01\x12\x11\x02\x01\x01\x55\x01\x08\x01\x06\x01\x07optimal\x01\x12\x11\x02\x01\x01\x55\x01\x08\x01\x06\x01\x07optimal\x01\x12\x11\x02\x01\x01\x55\x01\x08\x01\x06\x01\x07optimal",
    ],
};

fn check(input: &[u8]) {
    let mut stream = input;
    while let Ok(value) = block_on(read_value(&mut stream)) {
        let mut fields = GobDecoder(&value);
        while let (Some(number), Some(bytes)) = (fields.uint(), fields.bytes()) {
            let message = GobEncoder::default().uint(number).bytes(bytes).message(64);
            let value = block_on(read_value(&mut &message[..])).expect("our own message");
            let mut decoded = GobDecoder(&value);
            assert_eq!(
                (decoded.uint(), decoded.bytes()),
                (Some(number), Some(bytes))
            );
        }
    }
    let mut compressed = GzEncoder::new(Vec::new(), Compression::none());
    compressed.write_all(input).expect("written to memory");
    match crate::token::engine().revoke_filter(&compressed.finish().expect("written to memory")) {
        Ok(fill_ratio) => assert!((0.0..=1.0).contains(&fill_ratio)),
        Err(error) => assert!(input != GOB.seeds[1], "{error}"),
    }
}
