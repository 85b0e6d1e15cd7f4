use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::*;

fn decode(decoder: &mut HpackDecoder, block: &[u8]) -> Result<String, CompressionError> {
    let mut lines = Vec::new();
    decoder.decode(block, |name, value| {
        lines.push(format!("{}={}", name.escape_ascii(), value.escape_ascii()));
    })?;
    Ok(lines.join(" "))
}

/// RFC 7541, appendix C.4.
#[test]
fn the_requests_of_the_specification_are_decoded() {
    let mut decoder = HpackDecoder::new();
    let requests: [(&[u8], &str, usize); 3] = [
            (
                b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff",
                ":method=GET :scheme=http :path=/ :authority=www.example.com",
                57,
            ),
            (
                b"\x82\x86\x84\xbe\x58\x86\xa8\xeb\x10\x64\x9c\xbf",
                ":method=GET :scheme=http :path=/ :authority=www.example.com cache-control=no-cache",
                110,
            ),
            (
                b"\x82\x87\x85\xbf\x40\x88\x25\xa8\x49\xe9\x5b\xa9\x7d\x7f\x89\x25\xa8\x49\xe9\x5b\xb8\xe8\xb4\xbf",
                ":method=GET :scheme=https :path=/index.html :authority=www.example.com custom-key=custom-value",
                164,
            ),
        ];
    for (block, fields, table_bytes) in requests {
        assert_eq!(decode(&mut decoder, block).unwrap(), fields);
        assert_eq!(decoder.table_bytes, table_bytes);
    }
}

#[test]
fn an_entry_keeps_the_name_of_the_entry_that_it_evicts() {
    let mut decoder = HpackDecoder::new();
    // The first two bytes shrink the table to 34 bytes, which one entry fills.
    let fields = decode(&mut decoder, b"\x3f\x03\x40\x01a\x011\x7e\x012\xbe");
    assert_eq!(fields.unwrap(), "a=1 a=2 a=2");
    assert_eq!(
        decode(&mut decoder, b"\xbf"),
        Err(CompressionError::Invalid)
    );
    assert_eq!(decode(&mut decoder, b"\x7e\x0233").unwrap(), "a=33");
    assert!(decoder.table.is_empty(), "an oversized entry clears it");
}

#[test]
fn every_pair_of_bytes_is_decoded_from_its_huffman_code() {
    for pair in (0..=u16::MAX).map(u16::to_be_bytes) {
        let mut string = Vec::new();
        httlib_huffman::encode(&pair, &mut string).unwrap();
        string.insert(0, 0x80 | string.len() as u8);
        let string = EncodedString::read(&mut &*string).unwrap();
        assert_eq!(string.decode(&mut Vec::new()), Ok(&pair[..]));
    }
}

#[test]
fn literals_of_any_length_are_read_back() {
    for length in [0, 126, 127, 128, 254, 255, 16_510, 16_511, 3_000_000] {
        let (mut block, value) = (Vec::new(), "v".repeat(length));
        write_literal(&mut block, b"a", value.as_bytes());
        assert!(decode(&mut HpackDecoder::new(), &block) == Ok(format!("a={value}")));
    }
}

#[test]
fn a_drained_block_needs_little_memory_and_leaves_the_same_table() {
    let lengths = [1, 300, 16_384, 16_385, 90_000];
    for seed in 0..500 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut block = b"\x3f\xe1\x1f\x40\x01a\x01b".to_vec();
        for _ in 0..4 {
            let [name, value] = [(); 2].map(|()| vec![b'x'; *lengths.choose(rng).unwrap()]);
            let start = block.len();
            write_literal(&mut block, &name, &value);
            block[start] = *[0, 0x40].choose(rng).unwrap();
            block.extend(b"\x82\x44\x01/");
        }
        let (mut whole, mut drained) = (HpackDecoder::new(), HpackDecoder::new());
        whole.decode(&block, |_, _| {}).unwrap();
        let mut buffer = BlockBuffer::default();
        for fragment in block.chunks(*[2, 999, 16_384, 100_000].choose(rng).unwrap()) {
            buffer.push(fragment);
            drained.drain(&mut buffer, |_, _| {}).unwrap();
            assert!(buffer.bytes.len() < 33_000, "seed {seed}");
        }
        drained.decode(buffer.finish().unwrap(), |_, _| {}).unwrap();
        assert_eq!(drained.table, whole.table, "seed {seed}");
    }
}

#[test]
fn invalid_blocks_are_rejected() {
    let blocks: [&[u8]; 8] = [
        b"\x04\x81\x18",
        b"\x80",
        b"\xbe",
        b"\x82\x20",
        b"\x3f\xe2\x1f",
        b"\x04\x02/",
        b"\x04\x84\xff\xff\xff\xff",
        b"\xff\x80\x80\x80\x80\x01",
    ];
    for block in blocks {
        let result = decode(&mut HpackDecoder::new(), block);
        assert!(result.is_err(), "{block:x?}");
    }
}
