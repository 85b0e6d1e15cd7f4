//! Compresses a large batch of statistics and splits it into several messages, and restores it.
//!
//! A node's heartbeats queue behind its statistics. On a slow link, one message of megabytes would make the node look dead.

use std::io::Read;

use prost::Message;
use prost::bytes::Bytes;
use tonic::Status;

use crate::MAX_SAMPLE_BYTES;
use crate::node::{StatisticsBatch, StatisticsPart, node_message};

/// A part arrives within the leader's timeout on a link of 64 kbit/s.
const MIN_PART_BYTES: usize = 16 * 1024;
/// All parts must fit into a session's send queue, with room to spare.
const MAX_PARTS: usize = 32;
const MAX_BATCH_BYTES: usize = 2 * MAX_SAMPLE_BYTES;
const COMPRESSION_LEVEL: i32 = 1;

impl StatisticsBatch {
    /// Returns the messages for a leader that accepts parts. A small batch stays whole.
    pub fn into_messages(self) -> Vec<node_message::Message> {
        if self.encoded_len() <= MIN_PART_BYTES {
            return vec![node_message::Message::Statistics(self)];
        }
        let Ok(compressed) = zstd::bulk::compress(&self.encode_to_vec(), COMPRESSION_LEVEL) else {
            return vec![node_message::Message::Statistics(self)];
        };
        let mut rest = Bytes::from(compressed);
        let part_bytes = MIN_PART_BYTES.max(rest.len().div_ceil(MAX_PARTS));
        let mut messages = Vec::new();
        while !rest.is_empty() {
            let data = rest.split_to(part_bytes.min(rest.len()));
            let is_last = rest.is_empty();
            messages.push(node_message::Message::StatisticsPart(StatisticsPart {
                data,
                is_last,
            }));
        }
        messages
    }
}

/// Collects the parts of one session's batches.
#[derive(Debug, Default)]
pub struct StatisticsAssembler(Vec<u8>);

impl StatisticsAssembler {
    /// Returns the batch with its last part.
    ///
    /// # Errors
    /// The parts are too large together, or are no batch.
    pub fn add(&mut self, part: &StatisticsPart) -> Result<Option<StatisticsBatch>, Status> {
        if self.0.len() + part.data.len() > MAX_BATCH_BYTES {
            return Err(too_large());
        }
        self.0.extend_from_slice(&part.data);
        if !part.is_last {
            return Ok(None);
        }
        let encoded = decompress(&std::mem::take(&mut self.0))
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        if encoded.len() > MAX_BATCH_BYTES {
            return Err(too_large());
        }
        let batch = StatisticsBatch::decode(Bytes::from(encoded));
        batch
            .map(Some)
            .map_err(|error| Status::invalid_argument(error.to_string()))
    }
}

/// Stops one byte after the limit.
fn decompress(compressed: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut decoder = zstd::Decoder::with_buffer(compressed)?;
    decoder.window_log_max(MAX_BATCH_BYTES.ilog2() + 1)?;
    let mut encoded = Vec::new();
    decoder
        .take(MAX_BATCH_BYTES as u64 + 1)
        .read_to_end(&mut encoded)?;
    Ok(encoded)
}

fn too_large() -> Status {
    Status::invalid_argument(format!(
        "a batch of statistics has over {MAX_BATCH_BYTES} bytes"
    ))
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    fn batch(sample: Vec<u8>) -> StatisticsBatch {
        StatisticsBatch {
            inputs: Default::default(),
            stream: vec![7; 16].into(),
            samples: vec![sample.into()],
        }
    }

    fn incompressible(bytes: usize) -> Vec<u8> {
        let blocks = (0..bytes / 32).map(|block| Sha256::digest(block.to_le_bytes()));
        blocks.flatten().collect()
    }

    fn receive(messages: Vec<node_message::Message>) -> Result<Vec<StatisticsBatch>, Status> {
        let mut assembler = StatisticsAssembler::default();
        let mut batches = Vec::new();
        for message in messages {
            match message {
                node_message::Message::StatisticsPart(part) => {
                    batches.extend(assembler.add(&part)?)
                }
                node_message::Message::Statistics(whole) => batches.push(whole),
                other => panic!("unexpected {other:?}"),
            }
        }
        Ok(batches)
    }

    #[test]
    fn batches_of_any_size_arrive_whole_in_few_messages() {
        for (sample, count) in [
            (incompressible(128), 1),
            (incompressible(MIN_PART_BYTES), 2),
            (incompressible(MAX_SAMPLE_BYTES), MAX_PARTS),
            (vec![0; MAX_SAMPLE_BYTES], 1),
        ] {
            let batch = batch(sample);
            let messages = batch.clone().into_messages();
            assert_eq!(messages.len(), count);
            let received = receive([messages.clone(), messages].concat()).expect("valid");
            assert!(received == [batch.clone(), batch]);
        }
    }

    #[test]
    fn a_batch_is_limited_before_and_after_its_decompression() {
        let endless = node_message::Message::StatisticsPart(StatisticsPart {
            data: vec![0; MAX_BATCH_BYTES / 2 + 1].into(),
            is_last: false,
        });
        let expanding = batch(vec![0; MAX_BATCH_BYTES]).into_messages();
        for messages in [vec![endless; 2], expanding] {
            let error = receive(messages).expect_err("too large");
            assert_eq!(error.message(), too_large().message());
        }
    }
}
