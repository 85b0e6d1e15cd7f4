//! The binary encoding of a window. Series are sorted by kind and names, each has counters and sketch bins, and integers are
//! LEB128. Two windows merge in one pass, and a reader can skip series by their length prefixes.

use bytes::Bytes;

use super::body::{BinLayout, read_pairs};

/// The first byte of an encoded window.
const FORMAT_VERSION: u8 = 1;

/// The kind of subject that a series measures. The variant's index is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SeriesKind {
    /// All endpoints together; its names are empty.
    Total,
    /// Endpoint and method; counters are requests by status code, and bytes.
    Endpoint,
    /// Host and URL pattern; counters are [`PackedSeries::CALLS`], [`PackedSeries::ERRORS`] and [`PackedSeries::TIMEOUTS`].
    Backend,
}

impl SeriesKind {
    pub(super) fn from_stored(index: u8) -> Self {
        match index {
            0 => Self::Total,
            1 => Self::Endpoint,
            _ => Self::Backend,
        }
    }
}

/// The process-level metrics of a statistics window, such as CPU and memory, which belong to no endpoint or backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WindowHeader {
    /// The total duration of the window's samples, summed over all nodes.
    pub covered_ms: u64,
    pub cpu_ms: u64,
    /// The peak memory use.
    pub memory_bytes: u64,
    /// The peak number of connections.
    pub connections: u64,
    pub restarts: u64,
}

/// The statistics of one time window, in encoded form.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct PackedWindow(pub(crate) Bytes);

/// Identifies a series: its kind, then path and method, or host and URL pattern.
pub(crate) type SeriesName<'a> = (SeriesKind, &'a str, &'a str);

/// The encoded counters and latencies of one endpoint, one backend, or all endpoints together, within one time window.
#[derive(Clone, Copy, Debug)]
pub struct PackedSeries<'a> {
    pub kind: SeriesKind,
    /// The endpoint's path, or the backend's host.
    pub first: &'a str,
    /// The endpoint's method, or the backend's URL pattern.
    pub second: &'a str,
    pub(super) body: &'a [u8],
    pub(super) bin_layout: BinLayout,
}

impl<'a> PackedSeries<'a> {
    pub const CALLS: u64 = 1;
    pub const ERRORS: u64 = 2;
    pub const TIMEOUTS: u64 = 3;

    /// The counters as pairs of id and value, without decoding the latencies.
    pub fn counters(&self) -> impl Iterator<Item = (u64, u64)> + use<'a> {
        read_pairs(&mut WindowReader(self.body))
    }

    pub(crate) fn key(&self) -> SeriesName<'a> {
        (self.kind, self.first, self.second)
    }
}

/// Decodes a window. Malformed input ends the decoding without an error, because the record's checksum has already been verified.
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
        // Fast path: most values, such as bin key deltas and counts, fit in one byte.
        if let Some((first, rest)) = self.0.split_first()
            && *first < 0x80
        {
            self.0 = rest;
            return Some(u64::from(*first));
        }
        self.long_varint()
    }

    #[inline]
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

    /// Reads bytes that follow their length.
    #[inline]
    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.varint()?;
        self.take(length)
    }

    pub fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    /// Reads the header and the number of series of a packed window.
    pub fn header(&mut self) -> Option<(WindowHeader, u64)> {
        if self.byte()? != FORMAT_VERSION {
            return None;
        }
        self.header_fields()
    }

    pub fn header_fields(&mut self) -> Option<(WindowHeader, u64)> {
        let header = WindowHeader {
            covered_ms: self.varint()?,
            cpu_ms: self.varint()?,
            memory_bytes: self.varint()?,
            connections: self.varint()?,
            restarts: self.varint()?,
        };
        Some((header, self.varint()?))
    }

    pub fn next_series(&mut self) -> Option<PackedSeries<'a>> {
        let kind = SeriesKind::from_stored(self.byte()?);
        let (first, second) = (self.text()?, self.text()?);
        let length = self.varint()?;
        Some(PackedSeries {
            kind,
            first,
            second,
            body: self.take(length)?,
            bin_layout: BinLayout::Sparse,
        })
    }
}

#[inline]
pub(super) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(super) fn put_header(out: &mut Vec<u8>, header: WindowHeader, series_count: u64) {
    for value in [
        header.covered_ms,
        header.cpu_ms,
        header.memory_bytes,
        header.connections,
        header.restarts,
        series_count,
    ] {
        put_varint(out, value);
    }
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

    /// The series that have been appended.
    pub fn series_bytes(&self) -> &[u8] {
        &self.series
    }

    /// Appends a series whose first bytes, its kind and names, are encoded already.
    pub fn push_encoded(&mut self, name: &[u8], body: &[u8]) {
        self.count += 1;
        self.series.extend_from_slice(name);
        put_varint(&mut self.series, body.len() as u64);
        self.series.extend_from_slice(body);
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
        PackedWindow::from_parts(self.header, self.count, &[&self.series])
    }
}

impl PackedWindow {
    /// The concatenation of `parts` must be `series_count` encoded series, in order.
    pub(super) fn from_parts(header: WindowHeader, series_count: u64, parts: &[&[u8]]) -> Self {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let mut out = Vec::with_capacity(length + 32);
        out.push(FORMAT_VERSION);
        put_header(&mut out, header, series_count);
        for part in parts {
            out.extend_from_slice(part);
        }
        Self(out.into())
    }

    pub fn header(&self) -> WindowHeader {
        WindowReader(&self.0).header().unwrap_or_default().0
    }

    /// All series, the total first.
    pub fn series(&self) -> impl Iterator<Item = PackedSeries<'_>> {
        let mut reader = WindowReader(&self.0);
        let count = reader.header().map_or(0, |(_, count)| count);
        (0..count).map_while(move |_| reader.next_series())
    }

    /// Finds the series with this kind and these names.
    pub fn find(&self, kind: SeriesKind, first: &str, second: &str) -> Option<PackedSeries<'_>> {
        self.series()
            .find(|series| series.key() == (kind, first, second))
    }

    /// Yields the `wanted` series that this window has, each with the caller's tag. `wanted` must be sorted by name, like the
    /// window, so that one pass finds them all and stops after the last.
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

    /// A copy with only the header and the total series.
    pub fn total_only(&self) -> Self {
        let mut writer = WindowWriter::new(self.header());
        for series in self.series().take_while(|it| it.kind == SeriesKind::Total) {
            writer.push_series(series.key(), series.body);
        }
        writer.finish()
    }
}
