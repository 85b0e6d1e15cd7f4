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

pub(super) fn merge_bodies(a: &[u8], b: &[u8], out: &mut Vec<u8>) {
    let (a, b) = (read_body(a), read_body(b));
    let counters = merge_pairs(a.counters, b.counters);
    let bins = merge_pairs(a.bins, b.bins);
    let sum_us = a.sum_us.saturating_add(b.sum_us);
    write_body(&counters, sum_us, a.zeros + b.zeros, &bins, out);
}

fn merge_pairs<K: Ord>(
    a: impl Iterator<Item = (K, u64)>,
    b: impl Iterator<Item = (K, u64)>,
) -> Vec<(K, u64)> {
    let (mut a, mut b) = (a.peekable(), b.peekable());
    let mut out = Vec::with_capacity(64);
    loop {
        let order = match (a.peek(), b.peek()) {
            (None, None) => return out,
            (Some(_), None) => std::cmp::Ordering::Less,
            (None, Some(_)) => std::cmp::Ordering::Greater,
            (Some(a), Some(b)) => a.0.cmp(&b.0),
        };
        let left = a.next_if(|_| order.is_le());
        let right = b.next_if(|_| order.is_ge());
        match (left, right) {
            (Some((key, x)), Some((_, y))) => out.push((key, x + y)),
            (Some(one), None) | (None, Some(one)) => out.push(one),
            (None, None) => return out,
        }
    }
}
