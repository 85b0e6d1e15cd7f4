//! Samples on disk until a manager has committed them: `statistics/<stream>/<seq>.sample`.
//!
//! A file is a CRC-32 (little endian) and the sample's bytes as they travel.

mod file;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use krakend_domain::StatisticsSample;
use tokio::sync::watch;
use uuid::Uuid;

use crate::disk::{self, DiskError, DiskMutex};

/// More samples than these push the oldest out: at 10 s each, more than a day without a manager.
const MAX_SAMPLES: usize = 10_000;
/// The same for their bytes: with many endpoints a sample is large.
const MAX_SPOOL_BYTES: u64 = 256 << 20;
const MAX_BATCH_SAMPLES: usize = 64;
/// The leader keeps room for the largest message of each session: with a thousand nodes that told an outage in batches of
/// 256 KiB it was half of its memory, long afterwards.
const MAX_BATCH_BYTES: usize = 32 * 1024;

pub type SpoolError = DiskError;

/// Samples of one stream, in order, as one message carries them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SampleBatch {
    pub stream: Uuid,
    pub through_seq: u64,
    pub samples: Vec<Vec<u8>>,
}

/// Each stream's samples: sequence, and bytes of the file.
type SpooledStreams = VecDeque<(Uuid, file::SampleFileSizes)>;

/// See the module.
pub struct SampleSpool {
    directory: PathBuf,
    max_samples: usize,
    max_bytes: u64,
    /// Samples that will never be sent.
    dropped: AtomicU64,
    /// Oldest stream first. Only what is on disk is in it.
    streams: DiskMutex<SpooledStreams>,
    /// Samples that wait, and their bytes: for who must not wait for the disk.
    pending: watch::Sender<usize>,
    bytes: AtomicU64,
}

impl SampleSpool {
    /// Uses no disk yet.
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
            pending: watch::Sender::new(0),
            bytes: AtomicU64::new(0),
        }
    }

    /// Finds what earlier runs left. Before the first sample.
    pub fn load(&self) -> Result<(), SpoolError> {
        disk::create_private_dir(&self.directory)?;
        let mut streams = self.streams.lock();
        *streams = disk::run_blocking(|| file::scan(&self.directory))?;
        self.count(&streams);
        Ok(())
    }

    /// Bytes on disk.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Samples that were lost in this run: damaged, or pushed out.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// How many samples wait, now and as it changes.
    pub fn pending(&self) -> watch::Receiver<usize> {
        self.pending.subscribe()
    }

    /// Keeps a sample, with the generation that served throughout it or 0. Returns after it is on disk.
    pub fn put(
        &self,
        stream: Uuid,
        sample: &StatisticsSample,
        generation: u64,
    ) -> Result<(), SpoolError> {
        let stream_dir = self.directory.join(stream.to_string());
        let write = || {
            disk::create_private_dir(&stream_dir)?;
            file::write(&stream_dir, sample, generation)
        };
        // Nobody waits for this. So an acknowledgement may remove the empty directory in between, once.
        let bytes = write().or_else(|_| write())?;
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

    /// The oldest samples that wait. Files that cannot be read are named in the log and removed.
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

    /// A manager has committed the stream up to this sequence.
    pub fn acknowledge(&self, stream: Uuid, through_seq: u64) {
        let mut streams = self.streams.lock();
        if let Some((_, seqs)) = streams.iter_mut().find(|(id, _)| *id == stream) {
            let remaining = seqs.split_off(&through_seq.saturating_add(1));
            for (seq, _) in std::mem::replace(seqs, remaining) {
                self.remove(stream, seq);
            }
        }
        // The running stream's directory is made again by its next sample.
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
            let sample = match file::read(&path) {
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
        // The newest stays, however large it is.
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
        // One that stays is sent again, and the manager knows its sequence.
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
