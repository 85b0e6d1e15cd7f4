//! An in-memory encoding that shrinks windows to a third: names and counter ids go into a shared dictionary, and numbers are
//! bit-coded. Windows are still stored and sent as [`PackedWindow`], byte for byte.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::bits::{BitReader, BitWriter, bit_length};
use super::merged::MergedSeries;
use super::packed::{
    PackedSeries, PackedWindow, SeriesKind, SeriesValues, WindowHeader, WindowWriter, read_body,
    unzigzag, write_body, zigzag,
};

/// When the dictionary of series names and counter ids has more entries than this, it is rebuilt to drop the unused ones.
const MAX_SHAPES: usize = 16_000;
/// The first bit of a window that is stored without compaction.
const RAW_MARKER: u8 = 1;
/// An uncompacted window's bytes are preceded by the marker byte and a four-byte length.
const RAW_HEADER_BYTES: usize = 5;

/// The parts of a series that repeat across windows: its kind, names and counter ids.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SeriesDescriptor {
    kind: SeriesKind,
    first: Box<str>,
    second: Box<str>,
    /// The ids of the series' counters.
    ids: Box<[u64]>,
}

/// A table of series descriptions (kind, names and counter ids), so that compacted windows can refer to them by index. Sorted
/// like the series in a window.
#[derive(Debug, Default)]
pub(super) struct SeriesDescriptorTable(Vec<SeriesDescriptor>);

impl SeriesDescriptor {
    fn key(&self) -> (SeriesKind, &str, &str, &[u64]) {
        (self.kind, &self.first, &self.second, &self.ids)
    }
}

impl SeriesDescriptorTable {
    /// Returns a dictionary with the names and counter ids of every series in `windows`. Reuses `previous` if it already has them
    /// all.
    pub fn covering<'w>(
        windows: impl Iterator<Item = &'w PackedWindow> + Clone,
        previous: &Arc<Self>,
    ) -> Arc<Self> {
        let mut new = BTreeSet::new();
        let mut ids = Vec::new();
        for window in windows.clone() {
            let mut next = 0;
            for series in window.series() {
                ids.clear();
                ids.extend(series.counters().map(|(id, _)| id));
                match previous.find(&series, &ids, next) {
                    Some(index) => next = index + 1,
                    None => {
                        new.insert(SeriesDescriptor {
                            kind: series.kind,
                            first: series.first.into(),
                            second: series.second.into(),
                            ids: ids.as_slice().into(),
                        });
                    }
                }
            }
        }
        if new.is_empty() {
            return previous.clone();
        }
        if previous.0.len() > MAX_SHAPES {
            return Self::covering(windows, &Arc::default());
        }
        new.extend(previous.0.iter().cloned());
        Arc::new(Self(new.into_iter().collect()))
    }

    /// The index of the dictionary entry with this series' names and counter ids. The index `next` is tried first, because it is
    /// usually right.
    fn find(&self, series: &PackedSeries<'_>, ids: &[u64], next: usize) -> Option<usize> {
        let key = (series.kind, series.first, series.second, ids);
        if self.0.get(next).is_some_and(|shape| shape.key() == key) {
            return Some(next);
        }
        let found = self.0.binary_search_by(|shape| shape.key().cmp(&key));
        found.ok()
    }
}

/// Encodes a window in the compact form.
pub(super) fn compact(window: &PackedWindow, shapes: &SeriesDescriptorTable) -> Vec<u8> {
    // Most windows shrink to less than half their size.
    let mut out = BitWriter::with_capacity(window.0.len() / 2);
    let written = write(window, shapes, &mut out).map(|()| out.finish());
    // Verify the round trip, because a window that another release encoded differently must still be restored byte for byte.
    let verified = written.filter(|bytes| restore(bytes, shapes) == *window);
    verified.unwrap_or_else(|| {
        let mut raw = vec![RAW_MARKER];
        raw.extend((window.0.len() as u32).to_le_bytes());
        raw.extend_from_slice(&window.0);
        raw
    })
}

/// Decodes the window at the start of `bytes`. Other windows may follow it.
pub(super) fn restore(bytes: &[u8], shapes: &SeriesDescriptorTable) -> PackedWindow {
    let Some(mut reader) = CompactedWindowReader::new(bytes, shapes) else {
        return read_raw(bytes);
    };
    let mut writer = WindowWriter::new(reader.header);
    let (mut body, mut out) = (DecodedSeriesValues::default(), Vec::new());
    while let Some(shape) = reader.next_series(&mut body) {
        out.clear();
        write_body(
            &body.counters,
            body.sum_us,
            body.zeros,
            &body.bins,
            &mut out,
        );
        writer.push_series((shape.kind, &shape.first, &shape.second), &out);
    }
    writer.finish()
}

/// Adds a window's total series to `merged` without restoring the window, and returns the window's header.
pub(super) fn add_total(
    bytes: &[u8],
    shapes: &SeriesDescriptorTable,
    merged: &mut MergedSeries,
) -> WindowHeader {
    let Some(mut reader) = CompactedWindowReader::new(bytes, shapes) else {
        return read_raw(bytes).add_total(merged);
    };
    // The total over all endpoints is a window's first series. Decode it without intermediate buffers, because a one-day query
    // over a hundred nodes reads 144,000 windows.
    if let Some(shape) = reader.next_shape()
        && shape.kind == SeriesKind::Total
    {
        for id in &shape.ids {
            merged.increment(*id, reader.bits.read_delta());
        }
        merged.add_body(SeriesValues {
            counters: [],
            sum_us: reader.bits.read_delta(),
            zeros: reader.bits.read_delta(),
            bins: read_bins(&mut reader.bits),
        });
    }
    reader.header
}

/// Reads only the window's header.
pub(super) fn header_of(bytes: &[u8], shapes: &SeriesDescriptorTable) -> WindowHeader {
    let reader = CompactedWindowReader::new(bytes, shapes);
    reader.map_or_else(|| read_raw(bytes).header(), |reader| reader.header)
}

/// The window's size in bytes before compaction.
pub(super) fn packed_len(bytes: &[u8], shapes: &SeriesDescriptorTable) -> u64 {
    let reader = CompactedWindowReader::new(bytes, shapes);
    reader.map_or_else(|| read_raw(bytes).len(), |reader| reader.length)
}

fn read_raw(bytes: &[u8]) -> PackedWindow {
    let head = bytes.get(1..RAW_HEADER_BYTES).unwrap_or_default();
    let length = head.try_into().map_or(0, u32::from_le_bytes) as usize;
    let window = bytes.get(RAW_HEADER_BYTES..RAW_HEADER_BYTES + length);
    PackedWindow(window.unwrap_or_default().to_vec().into())
}

/// Returns `None` if the window cannot be compacted, for example because its series or bins are not sorted.
fn write(window: &PackedWindow, shapes: &SeriesDescriptorTable, out: &mut BitWriter) -> Option<()> {
    out.write_bits(0, 1);
    out.write_delta(window.len());
    let header = window.header();
    for value in [
        header.covered_ms,
        header.cpu_ms,
        header.memory_bytes,
        header.connections,
    ] {
        out.write_delta(value);
    }
    out.write_delta(header.restarts);
    out.write_delta(window.series().count() as u64);
    let (mut next, mut bins) = (0, Vec::new());
    for series in window.series() {
        let body = read_body(series.body);
        let (ids, counts): (Vec<_>, Vec<_>) = body.counters.unzip();
        let index = shapes.find(&series, &ids, next)?;
        out.write_gamma(index.checked_sub(next)? as u64);
        next = index + 1;
        for count in &counts {
            out.write_delta(*count);
        }
        out.write_delta(body.sum_us);
        out.write_delta(body.zeros);
        bins.clear();
        bins.extend(body.bins);
        write_bins(&bins, out)?;
    }
    Some(())
}

fn write_bins(bins: &[(i64, u64)], out: &mut BitWriter) -> Option<()> {
    out.write_delta(bins.len() as u64);
    let Some((first, _)) = bins.first() else {
        return Some(());
    };
    out.write_delta(zigzag(*first));
    let total = bins.iter().fold(0, |sum: u64, it| sum.saturating_add(it.1));
    let low = bit_length(total / bins.len() as u64 * 2 / 3).saturating_sub(1);
    out.write_delta(low.into());
    let mut min_key = *first;
    for (key, count) in bins {
        out.write_gamma(u64::try_from(key - min_key).ok()?);
        out.write_rice(count.checked_sub(1)?, low);
        min_key = key + 1;
    }
    Some(())
}

/// Counters and latencies of a series.
type DecodedSeriesValues = SeriesValues<Vec<(u64, u64)>, Vec<(i64, u64)>>;

/// Reads one window series by series.
struct CompactedWindowReader<'a> {
    bits: BitReader<'a>,
    shapes: &'a SeriesDescriptorTable,
    /// The window's size in bytes before compaction.
    length: u64,
    header: WindowHeader,
    remaining: u64,
    next: usize,
}

impl<'a> CompactedWindowReader<'a> {
    /// Returns `None` for a window that is stored without compaction.
    fn new(bytes: &'a [u8], shapes: &'a SeriesDescriptorTable) -> Option<Self> {
        let mut bits = BitReader::new(bytes);
        if bits.read_bits(1) != 0 {
            return None;
        }
        let length = bits.read_delta();
        let header = WindowHeader {
            covered_ms: bits.read_delta(),
            cpu_ms: bits.read_delta(),
            memory_bytes: bits.read_delta(),
            connections: bits.read_delta(),
            restarts: bits.read_delta(),
        };
        Some(Self {
            remaining: bits.read_delta(),
            bits,
            shapes,
            length,
            header,
            next: 0,
        })
    }

    /// Advances to the next series and returns its kind, names and counter ids.
    fn next_shape(&mut self) -> Option<&'a SeriesDescriptor> {
        self.remaining = self.remaining.checked_sub(1)?;
        let index = self.next + self.bits.read_gamma() as usize;
        self.next = index + 1;
        self.shapes.0.get(index)
    }

    fn next_series(&mut self, body: &mut DecodedSeriesValues) -> Option<&'a SeriesDescriptor> {
        let shape = self.next_shape()?;
        let bits = &mut self.bits;
        body.counters.clear();
        let counters = shape.ids.iter().map(|id| (*id, bits.read_delta()));
        body.counters.extend(counters);
        body.sum_us = bits.read_delta();
        body.zeros = bits.read_delta();
        body.bins.clear();
        body.bins.extend(read_bins(bits));
        Some(shape)
    }
}

/// The returned iterator must be exhausted before anything else is read from `bits`.
fn read_bins(bits: &mut BitReader<'_>) -> impl Iterator<Item = (i64, u64)> {
    let count = bits.read_delta();
    let (mut min_key, low) = match count {
        0 => (0, 0),
        _ => (unzigzag(bits.read_delta()), bits.read_delta() as u32),
    };
    (0..count).map(move |_| {
        let key = min_key + bits.read_gamma() as i64;
        min_key = key + 1;
        (key, bits.read_rice(low) + 1)
    })
}
