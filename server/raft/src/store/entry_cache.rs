//! An in-memory cache of the newest log entries.

use std::{collections::VecDeque, sync::Arc};

use openraft::EntryPayload;
use parking_lot::Mutex;

use crate::types::{LogId, RaftEntry};

/// Size limit of the cache. A follower that is further behind is served from the log store.
const MAX_BYTES: usize = 8 * 1024 * 1024;
const MAX_ENTRIES: usize = 16 * 1024;
/// Approximate memory use of an entry, excluding its payload.
const ENTRY_OVERHEAD_BYTES: usize = 96;

/// Caches the newest log entries in decoded form. Replication and the state machine read each entry right after it is appended,
/// and the cache saves them a trip to the log thread and a decode. Clones are cheap and share the cache.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogEntryCache {
    entries: Arc<Mutex<CachedEntries>>,
}

/// A contiguous range of log entries, oldest first.
#[derive(Debug, Default)]
struct CachedEntries {
    queue: VecDeque<RaftEntry>,
    bytes: usize,
}

fn size(entry: &RaftEntry) -> usize {
    ENTRY_OVERHEAD_BYTES
        + match &entry.payload {
            EntryPayload::Normal(payload) => payload.0.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        }
}

impl CachedEntries {
    fn clear(&mut self) {
        *self = Self::default();
    }

    fn pop_front(&mut self) {
        self.bytes -= self.queue.pop_front().as_ref().map_or(0, size);
    }

    fn pop_back(&mut self) {
        self.bytes -= self.queue.pop_back().as_ref().map_or(0, size);
    }

    fn push(&mut self, entry: RaftEntry) {
        let next = self.queue.back().map(|last| last.log_id.index + 1);
        if next.is_some_and(|next| next != entry.log_id.index) {
            self.clear();
        }
        self.bytes += size(&entry);
        self.queue.push_back(entry);
        while self.bytes > MAX_BYTES || self.queue.len() > MAX_ENTRIES {
            self.pop_front();
        }
    }
}

impl LogEntryCache {
    pub(crate) fn append(&self, appended: &[RaftEntry]) {
        let mut entries = self.entries.lock();
        for entry in appended {
            entries.push(entry.clone());
        }
    }

    /// Removes the entries after `keep`, to mirror a truncation of the log.
    pub(crate) fn truncate_after(&self, keep: Option<&LogId>) {
        let mut entries = self.entries.lock();
        while let Some(last) = entries.queue.back()
            && keep.is_none_or(|keep| last.log_id.index > keep.index)
        {
            entries.pop_back();
        }
    }

    pub(crate) fn purge(&self, upto: &LogId) {
        let mut entries = self.entries.lock();
        while let Some(first) = entries.queue.front()
            && first.log_id.index <= upto.index
        {
            entries.pop_front();
        }
    }

    /// Returns the entries `from..to`, limited to `max_bytes` but at least one. Returns `None` unless the whole range is cached.
    pub(crate) fn read(&self, from: u64, to: u64, max_bytes: usize) -> Option<Vec<RaftEntry>> {
        let entries = self.entries.lock();
        let first = entries.queue.front()?.log_id.index;
        let end = entries.queue.back()?.log_id.index + 1;
        if from < first || to > end || from >= to {
            return None;
        }
        let range = entries
            .queue
            .range((from - first) as usize..(to - first) as usize);
        let mut bytes = 0;
        let fitting = range.take_while(|entry| {
            let fits = bytes == 0 || bytes + size(entry) <= max_bytes;
            bytes += size(entry);
            fits
        });
        Some(fitting.cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{codec, types::CommandPayload};

    fn id(term: u64, index: u64) -> LogId {
        codec::log_id(krakend_storage::LogPosition { term, index })
    }

    fn entry(term: u64, index: u64, bytes: usize) -> RaftEntry {
        RaftEntry {
            log_id: id(term, index),
            payload: EntryPayload::Normal(CommandPayload(Bytes::from(vec![0; bytes]))),
        }
    }

    fn indexes(read: Option<Vec<RaftEntry>>) -> Option<Vec<u64>> {
        read.map(|entries| entries.iter().map(|it| it.log_id.index).collect())
    }

    #[test]
    fn what_was_appended_is_read_back_while_the_log_has_it() {
        let cache = LogEntryCache::default();
        assert_eq!(indexes(cache.read(0, 1, usize::MAX)), None);
        cache.append(&[entry(1, 5, 1), entry(1, 6, 1), entry(1, 7, 1)]);
        assert_eq!(indexes(cache.read(5, 8, usize::MAX)), Some(vec![5, 6, 7]));
        assert_eq!(indexes(cache.read(4, 6, usize::MAX)), None);
        assert_eq!(indexes(cache.read(6, 9, usize::MAX)), None);
        cache.truncate_after(Some(&id(1, 6)));
        assert_eq!(indexes(cache.read(5, 8, usize::MAX)), None);
        cache.append(&[entry(2, 7, 1)]);
        let read = cache.read(7, 8, usize::MAX).unwrap();
        assert_eq!(read[0].log_id, id(2, 7));
        cache.purge(&id(1, 5));
        assert_eq!(indexes(cache.read(5, 8, usize::MAX)), None);
        assert_eq!(indexes(cache.read(6, 8, usize::MAX)), Some(vec![6, 7]));
        cache.truncate_after(None);
        assert_eq!(indexes(cache.read(6, 7, usize::MAX)), None);
    }

    #[test]
    fn a_gap_forgets_what_was_before_it() {
        let cache = LogEntryCache::default();
        cache.append(&[entry(1, 1, 1), entry(1, 2, 1)]);
        cache.append(&[entry(1, 9, 1)]);
        assert_eq!(indexes(cache.read(1, 3, usize::MAX)), None);
        assert_eq!(indexes(cache.read(9, 10, usize::MAX)), Some(vec![9]));
    }

    #[test]
    fn bytes_are_bounded_and_a_read_gives_at_least_one_entry() {
        let cache = LogEntryCache::default();
        for index in 0..20 {
            cache.append(&[entry(1, index, 1024 * 1024)]);
        }
        assert_eq!(indexes(cache.read(12, 20, usize::MAX)), None);
        assert_eq!(indexes(cache.read(14, 20, 10)), Some(vec![14]));
        assert_eq!(
            indexes(cache.read(14, 20, 3 * 1024 * 1024)),
            Some(vec![14, 15])
        );
        assert!(cache.entries.lock().bytes <= MAX_BYTES);
    }
}
