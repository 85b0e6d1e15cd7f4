//! The binary encoding of a series' values: counters, latency sum, number of zero latencies, and sketch bins.

use super::packed::{WindowReader, put_varint, unzigzag, zigzag};

/// How the bins at the end of a body are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BinLayout {
    /// The key and count of each non-empty bin.
    Sparse,
    /// See [`super::dense_bins`]. Only compact windows have it.
    Dense,
}

/// Splits a body into what precedes its bins, and its bins.
pub(super) fn split_bins(body: &[u8]) -> (&[u8], &[u8]) {
    let mut reader = WindowReader(body);
    drop(read_pairs(&mut reader));
    reader.varint();
    reader.varint();
    body.split_at(body.len() - reader.0.len())
}

pub(super) fn read_pairs<'a>(
    reader: &mut WindowReader<'a>,
) -> impl Iterator<Item = (u64, u64)> + use<'a> {
    let count = reader.varint().unwrap_or(0);
    let mut cursor = *reader;
    // Advance the caller's reader past the pairs.
    for _ in 0..count * 2 {
        reader.varint();
    }
    (0..count).map_while(move |_| Some((cursor.varint()?, cursor.varint()?)))
}

/// The data of a series: counters, latency sum in µs, number of zero latencies, and sketch bins.
pub(super) struct SeriesValues<C, B> {
    pub counters: C,
    pub sum_us: u64,
    pub zeros: u64,
    pub bins: B,
}

/// Decodes a series body with sparse bins, converting their delta-coded keys to absolute ones.
#[inline]
pub(super) fn read_body(
    body: &[u8],
) -> SeriesValues<impl Iterator<Item = (u64, u64)>, impl Iterator<Item = (i64, u64)>> {
    let mut reader = WindowReader(body);
    let counters = read_pairs(&mut reader);
    let sum_us = reader.varint().unwrap_or(0);
    let zeros = reader.varint().unwrap_or(0);
    let count = reader.varint().unwrap_or(0);
    let mut key = reader.varint().map_or(0, unzigzag);
    let bins = (0..count).map_while(move |index| {
        if index > 0 {
            key += reader.varint()? as i64;
        }
        Some((key, reader.varint()?))
    });
    SeriesValues {
        counters,
        sum_us,
        zeros,
        bins,
    }
}

/// Encodes a series body. Counters must be sorted by id, and bins by key.
pub(super) fn write_body(
    counters: &[(u64, u64)],
    sum_us: u64,
    zeros: u64,
    bins: &[(i64, u64)],
    out: &mut Vec<u8>,
) {
    put_varint(out, counters.len() as u64);
    for (id, count) in counters {
        put_varint(out, *id);
        put_varint(out, *count);
    }
    put_varint(out, sum_us);
    put_varint(out, zeros);
    write_bins(bins, out);
}

pub(super) fn write_bins(bins: &[(i64, u64)], out: &mut Vec<u8>) {
    put_varint(out, bins.len() as u64);
    let mut last = bins.first().map_or(0, |(key, _)| *key);
    put_varint(out, zigzag(last));
    for (index, (key, count)) in bins.iter().enumerate() {
        if index > 0 {
            put_varint(out, (key - last) as u64);
        }
        put_varint(out, *count);
        last = *key;
    }
}

/// Appends the sum of two bodies. Every sample and every replayed entry runs this for each series, so it allocates nothing.
pub(super) fn merge_bodies(left: &[u8], right: &[u8], out: &mut Vec<u8>) {
    let mut reader = WindowReader(left);
    let left_counters = read_pairs(&mut reader);
    let left_sum_us = reader.varint().unwrap_or(0);
    let left_zeros = reader.varint().unwrap_or(0);
    let right = read_body(right);

    let counters_start = out.len();
    let counter_count = merge_pairs(left_counters, right.counters, |id, count| {
        put_varint(out, id);
        put_varint(out, count);
    });
    insert_varint(out, counters_start, counter_count);
    put_varint(out, left_sum_us.saturating_add(right.sum_us));
    put_varint(out, left_zeros + right.zeros);
    merge_bins(BinCursor::new(reader), right.bins, out);
}

/// A sample changes few of a window's bins, so those in between are copied without being encoded again.
fn merge_bins(mut own: BinCursor<'_>, added: impl Iterator<Item = (i64, u64)>, out: &mut Vec<u8>) {
    let start = out.len();
    let mut bin_count = own.remaining;
    let mut previous_key = None;
    for (key, mut count) in added {
        own.copy_below(key, &mut previous_key, out);
        if own.remaining > 0 && own.key == key {
            count += own.take_count();
        } else {
            bin_count += 1;
        }
        put_key(out, previous_key.replace(key), key);
        put_varint(out, count);
    }
    if own.remaining > 0 {
        put_key(out, previous_key, own.key);
        out.extend_from_slice(own.reader.0);
    }
    if bin_count == 0 {
        return write_bins(&[], out);
    }
    insert_varint(out, start, bin_count);
}

fn put_key(out: &mut Vec<u8>, previous_key: Option<i64>, key: i64) {
    match previous_key {
        Some(previous) => put_varint(out, (key - previous) as u64),
        None => put_varint(out, zigzag(key)),
    }
}

/// A position in sparse bins, between a bin's key and its count.
struct BinCursor<'a> {
    reader: WindowReader<'a>,
    key: i64,
    /// Including the current bin.
    remaining: u64,
}

impl<'a> BinCursor<'a> {
    fn new(mut reader: WindowReader<'a>) -> Self {
        let remaining = reader.varint().unwrap_or(0);
        let key = reader.varint().map_or(0, unzigzag);
        Self {
            reader,
            key,
            remaining,
        }
    }

    /// Returns the current bin's count, and moves to the next bin.
    #[inline]
    fn take_count(&mut self) -> u64 {
        let count = self.reader.varint().unwrap_or(0);
        self.advance();
        count
    }

    #[inline]
    fn advance(&mut self) {
        self.remaining -= 1;
        match self.reader.varint() {
            Some(delta) => self.key += delta as i64,
            None => self.remaining = 0,
        }
    }

    /// Appends the bins with a key below `end`.
    #[inline]
    fn copy_below(&mut self, end: i64, previous_key: &mut Option<i64>, out: &mut Vec<u8>) {
        if self.remaining == 0 || self.key >= end {
            return;
        }
        put_key(out, *previous_key, self.key);
        let run = self.reader.0;
        let mut run_length = 0;
        while self.remaining > 0 && self.key < end {
            *previous_key = Some(self.key);
            self.reader.varint();
            run_length = run.len() - self.reader.0.len();
            self.advance();
        }
        out.extend_from_slice(&run[..run_length]);
    }
}

fn insert_varint(out: &mut Vec<u8>, position: usize, value: u64) {
    let end = out.len();
    put_varint(out, value);
    let length = out.len() - end;
    out[position..].rotate_right(length);
}

/// Calls `emit` for each key of two sorted sequences, with the sum of its counts. Returns the number of keys.
fn merge_pairs<K: Copy + Ord>(
    mut left: impl Iterator<Item = (K, u64)>,
    mut right: impl Iterator<Item = (K, u64)>,
    mut emit: impl FnMut(K, u64),
) -> u64 {
    let mut next_left = left.next();
    let mut next_right = right.next();
    let mut key_count = 0;
    loop {
        let key = match (next_left, next_right) {
            (Some((left_key, _)), Some((right_key, _))) => left_key.min(right_key),
            (Some((key, _)), None) | (None, Some((key, _))) => key,
            (None, None) => return key_count,
        };
        let mut sum = 0;
        if let Some((left_key, count)) = next_left
            && left_key == key
        {
            sum += count;
            next_left = left.next();
        }
        if let Some((right_key, count)) = next_right
            && right_key == key
        {
            sum += count;
            next_right = right.next();
        }
        emit(key, sum);
        key_count += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn body(bins: &BTreeMap<i64, u64>) -> Vec<u8> {
        let mut out = Vec::new();
        write_body(&[], 0, 0, &Vec::from_iter(bins.clone()), &mut out);
        out
    }

    fn bins() -> impl Strategy<Value = BTreeMap<i64, u64>> {
        let key = prop_oneof![-8..8_i64, -1_100..1_500_i64];
        prop::collection::btree_map(key, 1..300_u64, 0..12)
    }

    proptest! {
        /// Managers compare their records byte for byte, also across releases.
        #[test]
        fn merged_bins_have_the_encoding_of_their_sum(left in bins(), right in bins()) {
            let mut merged = Vec::new();
            merge_bodies(&body(&left), &body(&right), &mut merged);
            let mut sum = left;
            for (key, count) in right {
                *sum.entry(key).or_default() += count;
            }
            prop_assert_eq!(merged, body(&sum));
        }
    }
}
