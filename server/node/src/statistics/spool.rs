//! Spools samples in `statistics/<stream>/<seq>.sample` until a manager has committed them.
//!
//! Each file holds a little-endian CRC-32, followed by the sample in its wire encoding. Samples that cannot be written stay in
//! memory, so that a full disk hides no outage.

mod file;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use krakend_domain::StatisticsSample;
use krakend_proto::encode_served_sample;
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use super::input_reporter::InputReporter;
use crate::disk::{self, DiskError, DiskMutex};

/// Beyond this many samples the oldest are dropped. At 10 s each, this covers more than a day without a manager.
const MAX_SAMPLES: usize = 10_000;
/// Beyond this total size the oldest samples are dropped too, because a sample with many endpoints is large.
const MAX_SPOOL_BYTES: u64 = 256 << 20;
/// Further samples that cannot be written are lost while this much is in memory.
const MAX_UNWRITTEN_BYTES: usize = 8 << 20;
const MAX_BATCH_SAMPLES: usize = 64;
/// Batches are small because the leader retains a buffer as large as each session's largest message. With a thousand nodes
/// catching up after an outage, batches of 256 KiB took half of its memory, even long afterwards.
const MAX_BATCH_BYTES: usize = 32 * 1024;

pub type SpoolError = DiskError;

/// Consecutive samples of one stream that are sent in one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SampleBatch {
    pub stream: Uuid,
    pub through_seq: u64,
    pub samples: Vec<Vec<u8>>,
}

/// Each stream's id, with the sequence numbers and file sizes of its samples.
type SpooledStreams = VecDeque<(Uuid, file::SampleFileSizes)>;

/// A bounded on-disk queue of the samples that no manager has committed yet.
pub struct SampleSpool {
    directory: PathBuf,
    max_samples: usize,
    max_bytes: u64,
    /// The number of samples that were discarded without being sent.
    dropped: AtomicU64,
    /// The index of the samples, oldest stream first.
    streams: DiskMutex<SpooledStreams>,
    /// The samples of that index that could not be written, by stream and sequence number.
    unwritten: Mutex<BTreeMap<(Uuid, u64), Vec<u8>>>,
    /// The number of spooled samples. Like `bytes`, it can be read without blocking on the disk.
    pending: watch::Sender<usize>,
    bytes: AtomicU64,
    /// Whether the leader has denied the node a seat, and so accepts no samples from it.
    is_seatless: AtomicBool,
    /// These counts accompany the samples, and are not written to disk.
    pub(crate) inputs: Mutex<InputReporter>,
}

impl SampleSpool {
    /// Creates an empty spool. It does not access the disk.
    pub fn new(directory: &Path) -> Self {
        Self::with_limits(directory, MAX_SAMPLES, MAX_SPOOL_BYTES)
    }

    fn with_limits(directory: &Path, max_samples: usize, max_bytes: u64) -> Self {
        Self {
            directory: directory.into(),
            max_samples,
            max_bytes,
            dropped: AtomicU64::new(0),
            streams: DiskMutex::default(),
            unwritten: Mutex::default(),
            pending: watch::Sender::new(0),
            bytes: AtomicU64::new(0),
            is_seatless: AtomicBool::new(false),
            inputs: Mutex::default(),
        }
    }

    /// Loads the samples left by earlier runs. Call this before storing the first sample.
    pub fn load(&self) -> Result<(), SpoolError> {
        disk::create_private_dir(&self.directory)?;
        let mut streams = self.streams.lock();
        *streams = disk::run_blocking(|| file::scan(&self.directory))?;
        self.count(&streams);
        Ok(())
    }

    /// Returns the total size of the spooled files.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether the spool is filling up, as during a long outage.
    pub fn is_half_full(&self) -> bool {
        self.bytes() >= self.max_bytes / 2
    }

    pub fn is_seatless(&self) -> bool {
        self.is_seatless.load(Ordering::Relaxed)
    }

    pub fn set_seatless(&self, is_seatless: bool) {
        self.is_seatless.store(is_seatless, Ordering::Relaxed);
    }

    /// Returns how many samples were lost in this run, because they were damaged or evicted.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Subscribes to the number of samples that are waiting for a manager.
    pub fn pending(&self) -> watch::Receiver<usize> {
        self.pending.subscribe()
    }

    /// Stores a sample, and returns after it is on disk or, failing that, in memory. `generation` is the one that was served throughout the sample, or 0.
    /// `usage` is the output of [`krakend_proto::encode_sample_usage`].
    pub fn put(
        &self,
        stream: Uuid,
        sample: &StatisticsSample,
        generation: u64,
        usage: &[u8],
    ) -> Result<(), SpoolError> {
        let stream_dir = self.directory.join(stream.to_string());
        let mut body = encode_served_sample(sample, generation);
        body.extend(usage);
        let write = || {
            disk::create_private_dir(&stream_dir)?;
            file::write(&stream_dir, sample.seq, &body)
        };
        // The write holds no lock, so an acknowledgement may remove the empty directory meanwhile. That can happen only once, so
        // one retry is enough.
        let bytes = match write().or_else(|_| write()) {
            Ok(bytes) => bytes,
            Err(error) => self.keep_in_memory((stream, sample.seq), body, error)?,
        };
        let mut streams = self.streams.lock();
        match streams.iter_mut().find(|(id, _)| *id == stream) {
            Some((_, seqs)) => {
                seqs.insert(sample.seq, bytes);
            }
            None => streams.push_back((stream, file::SampleFileSizes::from([(sample.seq, bytes)]))),
        }
        self.drop_oldest(&mut streams);
        self.count(&streams);
        Ok(())
    }

    /// Returns the sample's size, or the `error` of its write if too much is in memory already.
    fn keep_in_memory(
        &self,
        key: (Uuid, u64),
        body: Vec<u8>,
        error: DiskError,
    ) -> Result<u64, DiskError> {
        let mut unwritten = self.unwritten.lock();
        if unwritten.values().map(Vec::len).sum::<usize>() >= MAX_UNWRITTEN_BYTES {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return Err(error);
        }
        tracing::warn!(
            "statistics sample {} is kept only in memory: {error}",
            key.1
        );
        let bytes = body.len() as u64;
        unwritten.insert(key, body);
        Ok(bytes)
    }

    /// Returns the oldest pending samples. Unreadable files are logged and removed.
    pub fn next_batch(&self) -> Option<SampleBatch> {
        let mut streams = self.streams.lock();
        while let Some((stream, seqs)) = streams.front_mut() {
            let batch = disk::run_blocking(|| self.read_batch(*stream, seqs));
            if batch.is_some() {
                self.count(&streams);
                return batch;
            }
            self.remove_stream(*stream);
            streams.pop_front();
        }
        self.count(&streams);
        None
    }

    /// Deletes the stream's samples up to and including `through_seq`, which a manager has committed.
    pub fn acknowledge(&self, stream: Uuid, through_seq: u64) {
        let mut streams = self.streams.lock();
        if let Some((_, seqs)) = streams.iter_mut().find(|(id, _)| *id == stream) {
            let remaining = seqs.split_off(&through_seq.saturating_add(1));
            for (seq, _) in std::mem::replace(seqs, remaining) {
                self.remove(stream, seq);
            }
        }
        // Remove empty streams. The current stream's next sample recreates its directory.
        streams.retain(|(id, seqs)| {
            if seqs.is_empty() {
                self.remove_stream(*id);
            }
            !seqs.is_empty()
        });
        self.count(&streams);
    }

    fn read_batch(&self, stream: Uuid, seqs: &mut file::SampleFileSizes) -> Option<SampleBatch> {
        let mut samples = Vec::new();
        let (mut through_seq, mut bytes) = (0, 0);
        for seq in seqs.keys().copied().collect::<Vec<_>>() {
            let path = self.path(stream, seq);
            let in_memory = self.unwritten.lock().get(&(stream, seq)).cloned();
            let sample = match in_memory.map_or_else(|| file::read(&path), Ok) {
                Ok(sample) => sample,
                Err(reason) => {
                    tracing::warn!("the sample {} is skipped: {reason}", path.display());
                    seqs.remove(&seq);
                    self.dropped.fetch_add(1, Ordering::Relaxed);
                    self.remove(stream, seq);
                    continue;
                }
            };
            bytes += sample.len();
            let full = samples.len() == MAX_BATCH_SAMPLES || bytes > MAX_BATCH_BYTES;
            if full && !samples.is_empty() {
                break;
            }
            samples.push(sample);
            through_seq = seq;
        }
        (!samples.is_empty()).then_some(SampleBatch {
            stream,
            through_seq,
            samples,
        })
    }

    fn drop_oldest(&self, streams: &mut SpooledStreams) {
        let mut samples: usize = streams.iter().map(|(_, seqs)| seqs.len()).sum();
        let mut bytes = bytes(streams);
        // The newest sample is always kept, however large it is.
        while samples > 1 && (samples > self.max_samples || bytes > self.max_bytes) {
            let Some((stream, seqs)) = streams.front_mut() else {
                return;
            };
            if let Some((seq, length)) = seqs.pop_first() {
                samples -= 1;
                bytes = bytes.saturating_sub(length);
                if self
                    .dropped
                    .fetch_add(1, Ordering::Relaxed)
                    .is_multiple_of(360)
                {
                    tracing::warn!(
                        "dropping the oldest statistics samples: {samples} ({bytes} bytes) are waiting for a manager"
                    );
                }
                self.remove(*stream, seq);
            }
            if seqs.is_empty() {
                self.remove_stream(*stream);
                streams.pop_front();
            }
        }
    }

    fn path(&self, stream: Uuid, seq: u64) -> PathBuf {
        self.directory
            .join(stream.to_string())
            .join(file::name(seq))
    }

    fn remove(&self, stream: Uuid, seq: u64) {
        self.unwritten.lock().remove(&(stream, seq));
        // A leftover file is harmless: it is sent again, and the manager deduplicates by sequence number.
        if let Err(error) = disk::remove(&self.path(stream, seq)) {
            tracing::debug!("a sample is not removed: {error}");
        }
    }

    fn remove_stream(&self, stream: Uuid) {
        let directory = self.directory.join(stream.to_string());
        let _ = disk::run_blocking(|| std::fs::remove_dir(directory));
    }

    fn count(&self, streams: &SpooledStreams) {
        self.bytes.store(bytes(streams), Ordering::Relaxed);
        let total = streams.iter().map(|(_, seqs)| seqs.len()).sum();
        self.pending.send_if_modified(|count| {
            let changed = *count != total;
            *count = total;
            changed
        });
    }
}

fn bytes(streams: &SpooledStreams) -> u64 {
    let files = streams.iter().flat_map(|(_, seqs)| seqs.values());
    files.sum()
}
