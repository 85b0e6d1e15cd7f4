//! A window as bytes. Series in order of kind and names, each with counters and a sketch's bins; numbers as LEB128. Two windows
//! merge in one pass over both, and whoever wants one series skips the others by their lengths.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{MergedSeries, OTHER_SERIES};

/// First byte.
const FORMAT_VERSION: u8 = 1;
/// Series of each kind in a window.
const MAX_SERIES: usize = 2_000;

/// What a series is of; the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SeriesKind {
    /// All endpoints together; its names are empty.
    Total,
    /// Endpoint and method; counters are requests by status code, and bytes.
    Endpoint,
    /// Host and URL pattern; counters are [`Cells::CALLS`], [`Cells::ERRORS`] and [`Cells::TIMEOUTS`].
    Backend,
}

/// A window's own figures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WindowHeader {
    /// Time that samples cover, summed over nodes.
    pub covered_ms: u64,
    pub cpu_ms: u64,
    /// Highest seen.
    pub memory_bytes: u64,
    /// Highest seen.
    pub connections: u64,
    pub restarts: u64,
}

/// One window.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct PackedWindow(pub(crate) Bytes);

/// What a series is called.
pub(crate) type SeriesName<'a> = (SeriesKind, &'a str, &'a str);

/// One series of a window.
#[derive(Clone, Copy, Debug)]
pub struct PackedSeries<'a> {
    pub kind: SeriesKind,
    /// Endpoint, or host.
    pub first: &'a str,
    /// Method, or URL pattern.
    pub second: &'a str,
    pub(super) body: &'a [u8],
}

impl<'a> PackedSeries<'a> {
    pub const CALLS: u64 = 1;
    pub const ERRORS: u64 = 2;
    pub const TIMEOUTS: u64 = 3;

    /// Counters by their ids, without taking the latencies apart.
    pub fn counters(&self) -> impl Iterator<Item = (u64, u64)> + use<'a> {
        read_pairs(&mut WindowReader(self.body))
    }

    pub(crate) fn key(&self) -> SeriesName<'a> {
        (self.kind, self.first, self.second)
    }
}

/// Reads; what does not parse ends it, because a record's checksum has been verified before.
#[derive(Clone, Copy)]
pub(super) struct WindowReader<'a>(pub &'a [u8]);

impl<'a> WindowReader<'a> {
    pub fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }

    #[inline]
    pub fn varint(&mut self) -> Option<u64> {
        // Most are small: distances of bins, and counts.
        if let Some((first, rest)) = self.0.split_first()
            && *first < 0x80
        {
            self.0 = rest;
            return Some(u64::from(*first));
        }
        self.long_varint()
    }

    fn long_varint(&mut self) -> Option<u64> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    pub fn take(&mut self, length: u64) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(usize::try_from(length).ok()?)?;
        self.0 = rest;
        Some(taken)
    }

    fn text(&mut self) -> Option<&'a str> {
        let length = self.varint()?;
        std::str::from_utf8(self.take(length)?).ok()
    }

    fn header(&mut self) -> Option<(WindowHeader, u64)> {
        if self.byte()? != FORMAT_VERSION {
            return None;
        }
        let header = WindowHeader {
            covered_ms: self.varint()?,
            cpu_ms: self.varint()?,
            memory_bytes: self.varint()?,
            connections: self.varint()?,
            restarts: self.varint()?,
        };
        Some((header, self.varint()?))
    }

    fn next_series(&mut self) -> Option<PackedSeries<'a>> {
        let kind = match self.byte()? {
            0 => SeriesKind::Total,
            1 => SeriesKind::Endpoint,
            _ => SeriesKind::Backend,
        };
        let (first, second) = (self.text()?, self.text()?);
        let length = self.varint()?;
        Some(PackedSeries {
            kind,
            first,
            second,
            body: self.take(length)?,
        })
    }
}

pub(super) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(super) fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

pub(super) fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

/// Writes a window series by series, in order.
pub(super) struct WindowWriter {
    header: WindowHeader,
    count: u64,
    series: Vec<u8>,
}

impl WindowWriter {
    pub fn new(header: WindowHeader) -> Self {
        Self {
            header,
            count: 0,
            series: Vec::new(),
        }
    }

    pub fn push_series(&mut self, key: SeriesName<'_>, body: &[u8]) {
        self.count += 1;
        self.series.push(key.0 as u8);
        for text in [key.1, key.2] {
            put_varint(&mut self.series, text.len() as u64);
            self.series.extend(text.as_bytes());
        }
        put_varint(&mut self.series, body.len() as u64);
        self.series.extend(body);
    }

    pub fn finish(self) -> PackedWindow {
        let mut out = Vec::with_capacity(self.series.len() + 32);
        out.push(FORMAT_VERSION);
        let header = self.header;
        for value in [
            header.covered_ms,
            header.cpu_ms,
            header.memory_bytes,
            header.connections,
        ] {
            put_varint(&mut out, value);
        }
        put_varint(&mut out, header.restarts);
        put_varint(&mut out, self.count);
        out.extend(self.series);
        PackedWindow(out.into())
    }
}

impl PackedWindow {
    pub fn header(&self) -> WindowHeader {
        WindowReader(&self.0).header().unwrap_or_default().0
    }

    /// All series, the total first.
    pub fn series(&self) -> impl Iterator<Item = PackedSeries<'_>> {
        let mut reader = WindowReader(&self.0);
        let count = reader.header().map_or(0, |(_, count)| count);
        (0..count).map_while(move |_| reader.next_series())
    }

    /// The one with these names.
    pub fn find(&self, kind: SeriesKind, first: &str, second: &str) -> Option<PackedSeries<'_>> {
        self.series()
            .find(|series| series.key() == (kind, first, second))
    }

    /// Adds the total, which stands first. The window's header.
    pub(super) fn add_total(&self, merged: &mut MergedSeries) -> WindowHeader {
        if let Some(total) = self.find(SeriesKind::Total, "", "") {
            merged.add(&total);
        }
        self.header()
    }

    /// Those of these series that are here; `wanted` are kind, names and what to call it, in order. A window is in that order too,
    /// so one pass over both finds them, and what stands behind the last of them is not looked at.
    pub(crate) fn select<'a, T: Copy>(
        &'a self,
        mut wanted: &'a [(SeriesName<'a>, T)],
    ) -> impl Iterator<Item = (T, PackedSeries<'a>)> {
        let mut series = self.series();
        std::iter::from_fn(move || {
            let (mut next, mut rest) = wanted.split_first()?;
            loop {
                let candidate = series.next()?;
                while next.0 < candidate.key() {
                    (next, rest) = rest.split_first()?;
                }
                if next.0 == candidate.key() {
                    wanted = rest;
                    return Some((next.1, candidate));
                }
            }
        })
    }

    pub fn len(&self) -> u64 {
        self.0.len() as u64
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Without endpoints and backends.
    pub fn total_only(&self) -> Self {
        let mut writer = WindowWriter::new(self.header());
        for series in self.series().take_while(|it| it.kind == SeriesKind::Total) {
            writer.push_series(series.key(), series.body);
        }
        writer.finish()
    }

    /// Both together. New series beyond the bound are summed as `(other)`, so that the totals stay true.
    pub fn merge(&self, other: &Self) -> Self {
        let (a, b) = (self.header(), other.header());
        let mut writer = WindowWriter::new(WindowHeader {
            covered_ms: a.covered_ms + b.covered_ms,
            cpu_ms: a.cpu_ms + b.cpu_ms,
            memory_bytes: a.memory_bytes.max(b.memory_bytes),
            connections: a.connections.max(b.connections),
            restarts: a.restarts + b.restarts,
        });
        if self.exceeds_limit_with(other) {
            self.merge_bounded(other, &mut writer);
            return writer.finish();
        }
        let (mut left, mut right) = (self.series().peekable(), other.series().peekable());
        let mut body = Vec::new();
        loop {
            let order = match (left.peek(), right.peek()) {
                (None, None) => return writer.finish(),
                (Some(_), None) => std::cmp::Ordering::Less,
                (None, Some(_)) => std::cmp::Ordering::Greater,
                (Some(a), Some(b)) => a.key().cmp(&b.key()),
            };
            let a = left.next_if(|_| order.is_le());
            let b = right.next_if(|_| order.is_ge());
            match (a, b) {
                (Some(a), Some(b)) => {
                    body.clear();
                    merge_bodies(a.body, b.body, &mut body);
                    writer.push_series(a.key(), &body);
                }
                (Some(one), None) | (None, Some(one)) => writer.push_series(one.key(), one.body),
                (None, None) => return writer.finish(),
            }
        }
    }

    /// Whether both together have more series than a window may.
    pub(crate) fn exceeds_limit_with(&self, other: &Self) -> bool {
        let counts =
            |it: &Self| WindowReader(&it.0).header().map_or(0, |(_, count)| count) as usize;
        // The usual case is told by two numbers.
        if counts(self) + counts(other) <= MAX_SERIES {
            return false;
        }
        let mut names: BTreeMap<SeriesKind, std::collections::BTreeSet<_>> = BTreeMap::new();
        for series in self.series().chain(other.series()) {
            let of_kind = names.entry(series.kind).or_default();
            of_kind.insert((series.first, series.second));
        }
        names.values().any(|names| names.len() > MAX_SERIES)
    }

    fn merge_bounded(&self, other: &Self, writer: &mut WindowWriter) {
        let mut all = BTreeMap::new();
        let mut counts: BTreeMap<SeriesKind, usize> = BTreeMap::new();
        for series in self.series().chain(other.series()) {
            let mut key = series.key();
            let count = counts.entry(series.kind).or_default();
            // The last place is kept for the rest.
            if !all.contains_key(&key) && *count + 1 >= MAX_SERIES {
                key = (series.kind, OTHER_SERIES, OTHER_SERIES);
            }
            let is_new = add_body(&mut all, key, series.body);
            *count += usize::from(is_new && key.1 != OTHER_SERIES);
        }
        for (key, body) in all {
            writer.push_series(key, &body);
        }
    }

    /// Sums the endpoints and backends that are not kept as `(other)`.
    pub(crate) fn retain_series(&self, should_retain: impl Fn(SeriesName<'_>) -> bool) -> Self {
        let mut all = BTreeMap::new();
        for series in self.series() {
            let key = match series.kind == SeriesKind::Total || should_retain(series.key()) {
                true => series.key(),
                false => (series.kind, OTHER_SERIES, OTHER_SERIES),
            };
            add_body(&mut all, key, series.body);
        }
        let mut writer = WindowWriter::new(self.header());
        for (key, body) in all {
            writer.push_series(key, &body);
        }
        writer.finish()
    }
}

/// Whether there was none of this name.
fn add_body<'a>(
    all: &mut BTreeMap<SeriesName<'a>, Vec<u8>>,
    key: SeriesName<'a>,
    body: &[u8],
) -> bool {
    let Some(existing) = all.get_mut(&key) else {
        all.insert(key, body.to_vec());
        return true;
    };
    let mut merged = Vec::new();
    merge_bodies(existing, body, &mut merged);
    *existing = merged;
    false
}

fn read_pairs<'a>(reader: &mut WindowReader<'a>) -> impl Iterator<Item = (u64, u64)> + use<'a> {
    let count = reader.varint().unwrap_or(0);
    let mut cursor = *reader;
    // The reader goes on behind the pairs.
    for _ in 0..count * 2 {
        reader.varint();
    }
    (0..count).map_while(move |_| Some((cursor.varint()?, cursor.varint()?)))
}

/// Counters; sum of latencies in µs; zeros; bins.
#[derive(Default)]
pub(super) struct SeriesBody<C, B> {
    pub counters: C,
    pub sum_us: u64,
    pub zeros: u64,
    pub bins: B,
}

/// Takes a body apart; keys of bins are absolute.
pub(super) fn read_body(
    body: &[u8],
) -> SeriesBody<impl Iterator<Item = (u64, u64)>, impl Iterator<Item = (i64, u64)>> {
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
    SeriesBody {
        counters,
        sum_us,
        zeros,
        bins,
    }
}

/// Writes one; pairs in order of their first.
pub(super) fn write_body(
    counters: &[(u64, u64)],
    (sum_us, zeros): (u64, u64),
    bins: &[(i64, u64)],
    out: &mut Vec<u8>,
) {
    put_varint(out, counters.len() as u64);
    for (id, count) in counters {
        put_varint(out, *id);
        put_varint(out, *count);
    }
    for value in [sum_us, zeros, bins.len() as u64] {
        put_varint(out, value);
    }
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
    let sums = (a.sum_us.saturating_add(b.sum_us), a.zeros + b.zeros);
    write_body(&counters, sums, &bins, out);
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
