//! The compact encoding of a window, which takes about a third of a [`PackedWindow`]. From feature level 13 on it is the stored
//! format of closed windows and of samples in the log, so its bytes must never change.
//!
//! The layout is: the format byte, the length of the packed window, the header, the number of series, and the series. Each name
//! omits the prefix that it shares with the previous series. A series' body is that of the packed window, except that its bins are
//! [dense](super::dense_bins) if that is shorter. A window depends on no other record, and queries read it without expanding it.

use bytes::Bytes;

use super::body::{BinLayout, read_body, split_bins, write_bins};
use super::dense_bins::{self, DenseBins};
use super::packed::{
    PackedSeries, PackedWindow, SeriesKind, WindowHeader, WindowReader, WindowWriter, put_header,
    put_varint,
};

/// The first byte of a compact window. That of a packed window is 1.
const FORMAT_VERSION: u8 = 2;

pub(super) fn is_compact(bytes: &[u8]) -> bool {
    bytes.first() == Some(&FORMAT_VERSION)
}

/// Like [`compact`], for a window whose record is still the packed form. One that would not expand to the same bytes stays as it
/// is, because managers compare their records byte for byte.
pub(super) fn compact_reversibly(window: &PackedWindow) -> Bytes {
    let encoded = compact(window);
    if expand(&encoded) != *window {
        return window.0.clone();
    }
    encoded
}

/// Encodes a window in the compact form.
pub(super) fn compact(window: &PackedWindow) -> Bytes {
    let mut out = Vec::with_capacity(window.0.len() / 2);
    out.push(FORMAT_VERSION);
    put_varint(&mut out, window.len());
    put_header(&mut out, window.header(), window.series().count() as u64);
    let mut previous_first = "";
    let mut previous_second = "";
    let mut bins = Vec::new();
    let mut dense = Vec::new();
    for series in window.series() {
        let shared = shared_prefix_len(previous_first, series.first);
        put_varint(&mut out, (shared as u64) << 2 | series.kind as u64);
        put_text(&mut out, &series.first[shared..]);
        let shared = shared_prefix_len(previous_second, series.second);
        put_varint(&mut out, shared as u64);
        put_text(&mut out, &series.second[shared..]);
        previous_first = series.first;
        previous_second = series.second;

        bins.clear();
        bins.extend(read_body(series.body).bins);
        dense.clear();
        dense.extend(split_bins(series.body).0);
        let is_dense =
            dense_bins::encode(&bins, &mut dense).is_some() && dense.len() < series.body.len();
        let body = if is_dense { &dense } else { series.body };
        put_varint(&mut out, (body.len() as u64) << 1 | u64::from(is_dense));
        out.extend(body);
    }
    // The copy has no spare capacity, which a long-lived window would hold on to.
    Bytes::copy_from_slice(&out)
}

fn shared_prefix_len(previous: &str, name: &str) -> usize {
    let pairs = previous.bytes().zip(name.bytes());
    name.floor_char_boundary(pairs.take_while(|(left, right)| left == right).count())
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_varint(out, text.len() as u64);
    out.extend(text.as_bytes());
}

/// Decodes a compact window.
pub(super) fn expand(bytes: &[u8]) -> PackedWindow {
    let Some(mut reader) = CompactReader::new(bytes) else {
        return PackedWindow::default();
    };
    let mut writer = WindowWriter::new(reader.header);
    let mut body = Vec::new();
    let mut counts = Vec::new();
    let mut bins = Vec::new();
    while let Some(series) = reader.next_series() {
        if series.bin_layout == BinLayout::Sparse {
            writer.push_series(series.key(), series.body);
            continue;
        }
        let (counters, dense) = split_bins(series.body);
        bins.clear();
        if let Some(dense) = DenseBins::parse(dense) {
            counts.clear();
            counts.resize(dense.span(), 0);
            dense.add_to(&mut counts);
            let keyed = (dense.first_key..).zip(counts.iter().copied());
            bins.extend(keyed.filter(|(_, count)| *count > 0));
        }
        body.clear();
        body.extend(counters);
        write_bins(&bins, &mut body);
        writer.push_series(series.key(), &body);
    }
    writer.finish()
}

/// Reads a compact window series by series.
pub(super) struct CompactReader<'a> {
    /// The size of the window in its packed form.
    pub packed_len: u64,
    pub header: WindowHeader,
    reader: WindowReader<'a>,
    remaining: u64,
    first: String,
    second: String,
}

impl<'a> CompactReader<'a> {
    /// Returns `None` if the window is not compact.
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = WindowReader(bytes);
        if reader.byte()? != FORMAT_VERSION {
            return None;
        }
        let packed_len = reader.varint()?;
        let (header, remaining) = reader.header_fields()?;
        Some(Self {
            packed_len,
            header,
            reader,
            remaining,
            first: String::new(),
            second: String::new(),
        })
    }

    pub fn next_series(&mut self) -> Option<PackedSeries<'_>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let shared_and_kind = self.reader.varint()?;
        replace_suffix(&mut self.first, shared_and_kind >> 2, self.reader.text()?)?;
        let shared = self.reader.varint()?;
        replace_suffix(&mut self.second, shared, self.reader.text()?)?;
        let length_and_layout = self.reader.varint()?;
        let bin_layout = match length_and_layout & 1 {
            0 => BinLayout::Sparse,
            _ => BinLayout::Dense,
        };
        Some(PackedSeries {
            kind: SeriesKind::from_stored(shared_and_kind as u8 & 3),
            first: &self.first,
            second: &self.second,
            body: self.reader.take(length_and_layout >> 1)?,
            bin_layout,
        })
    }
}

fn replace_suffix(name: &mut String, shared: u64, suffix: &str) -> Option<()> {
    let shared = usize::try_from(shared).ok()?;
    if !name.is_char_boundary(shared) {
        return None;
    }
    name.truncate(shared);
    name.push_str(suffix);
    Some(())
}
