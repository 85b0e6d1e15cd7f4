//! Writes a complete state to the store in chunks of bounded size.

use super::{
    StateRecord,
    batch_builder::StateBatchBuilder,
    engine::{SledEngine, WRITE_AMPLIFICATION},
    packs::MAX_PACKED_VALUE_BYTES,
    parts::RecordSplitter,
    record_index::RecordIndex,
};
use crate::failpoint;

/// The batch size when the whole store is replaced. It bounds how much data is in memory at a time.
pub(super) const CHUNK_BYTES: usize = 4 * 1024 * 1024;

/// Records that are written in one batch.
#[derive(Default)]
struct RecordChunk {
    records: Vec<StateRecord>,
    bytes: usize,
}

/// Empties the store and writes all records except the last chunk. Returns that chunk's batch, so that the caller can add the log
/// position to it.
pub(super) fn write_chunks(
    engine: &mut SledEngine,
    index: &mut RecordIndex,
    splitter: &mut RecordSplitter,
    records: impl IntoIterator<Item = StateRecord>,
    fetch_value: impl Fn(&[u8]) -> Option<Vec<u8>>,
) -> sled::Result<sled::Batch> {
    engine.clear()?;
    engine.resume()?;
    failpoint::reach("install-part");
    let mut chunk = RecordChunk::default();
    // Standalone records are written in key order. In any other order, sled would read their neighbours repeatedly and end up
    // with all of them in memory.
    let mut standalone_keys = Vec::new();
    for (key, value) in records {
        if value.len() > MAX_PACKED_VALUE_BYTES {
            standalone_keys.push(key);
        } else {
            chunk.add((key, value), engine, index)?;
        }
    }
    standalone_keys.sort_unstable();
    for key in standalone_keys {
        let value = fetch_value(&key);
        for (key, value) in splitter.split((key, value)) {
            if let Some(value) = value {
                chunk.add((key, value), engine, index)?;
            }
        }
    }
    engine.check_space(chunk.bytes * WRITE_AMPLIFICATION)?;
    Ok(chunk.into_batch(index))
}

impl RecordChunk {
    fn add(
        &mut self,
        record: StateRecord,
        engine: &mut SledEngine,
        index: &mut RecordIndex,
    ) -> sled::Result<()> {
        self.bytes += record.0.len() + record.1.len();
        self.records.push(record);
        if self.bytes >= CHUNK_BYTES {
            let full = std::mem::take(self);
            let bytes = full.bytes;
            engine.check_space(bytes * WRITE_AMPLIFICATION)?;
            engine.write(full.into_batch(index))?;
            engine.count_io(bytes)?;
            failpoint::reach("install-part");
        }
        Ok(())
    }

    fn into_batch(self, index: &mut RecordIndex) -> sled::Batch {
        let mut builder = StateBatchBuilder::begin(index);
        for (key, value) in self.records {
            builder.add_change(&key, Some(&value));
        }
        builder.finish()
    }
}
