//! Reads a stored window, whether it is packed or compact.

use bytes::Bytes;

use super::MergedSeries;
use super::compact::{CompactReader, expand, is_compact};
use super::packed::{PackedSeries, PackedWindow, SeriesKind, WindowHeader, WindowReader};

/// A reference to a stored statistics window.
#[derive(Clone, Copy)]
pub(crate) enum StoredWindowRef<'a> {
    /// The window has an allocation of its own, which can be shared without copying.
    Loose(&'a Bytes),
    InBlock(&'a [u8]),
}

impl<'a> From<&'a PackedWindow> for StoredWindowRef<'a> {
    fn from(window: &'a PackedWindow) -> Self {
        Self::Loose(&window.0)
    }
}

impl<'a> StoredWindowRef<'a> {
    pub(super) fn bytes(self) -> &'a [u8] {
        match self {
            Self::Loose(bytes) => bytes,
            Self::InBlock(bytes) => bytes,
        }
    }

    /// The window in the encoding in which it is stored.
    pub(super) fn to_bytes(self) -> Bytes {
        match self {
            Self::Loose(bytes) => bytes.clone(),
            Self::InBlock(bytes) => Bytes::copy_from_slice(bytes),
        }
    }

    /// Returns the window in its packed form, expanding it if it is compact.
    pub fn packed(self) -> PackedWindow {
        if is_compact(self.bytes()) {
            return expand(self.bytes());
        }
        PackedWindow(self.to_bytes())
    }

    pub fn packed_len(self) -> u64 {
        let reader = CompactReader::new(self.bytes());
        reader.map_or(self.bytes().len() as u64, |reader| reader.packed_len)
    }

    pub fn header(self) -> WindowHeader {
        self.series().header
    }

    /// Adds the window's total, which is its first series, to `merged`. Returns the window's header.
    pub fn add_total(self, merged: &mut MergedSeries) -> WindowHeader {
        let mut cursor = self.series();
        if let Some(total) = cursor.next_series()
            && total.kind == SeriesKind::Total
        {
            merged.add(&total);
        }
        cursor.header
    }

    pub fn for_each_series(self, mut visit: impl FnMut(&PackedSeries<'_>)) {
        let mut cursor = self.series();
        while let Some(series) = cursor.next_series() {
            visit(&series);
        }
    }

    pub(super) fn series(self) -> SeriesCursor<'a> {
        if let Some(reader) = CompactReader::new(self.bytes()) {
            return SeriesCursor {
                header: reader.header,
                reader: SeriesReader::Compact(reader),
            };
        }
        let mut reader = WindowReader(self.bytes());
        let (header, remaining) = reader.header().unwrap_or_default();
        SeriesCursor {
            header,
            reader: SeriesReader::Packed { reader, remaining },
        }
    }
}

/// Yields the series of a stored window in order. It is no `Iterator`, because the names of a compact window are borrowed from the
/// cursor.
pub(super) struct SeriesCursor<'a> {
    header: WindowHeader,
    reader: SeriesReader<'a>,
}

enum SeriesReader<'a> {
    Packed {
        reader: WindowReader<'a>,
        remaining: u64,
    },
    Compact(CompactReader<'a>),
}

impl SeriesCursor<'_> {
    pub fn next_series(&mut self) -> Option<PackedSeries<'_>> {
        match &mut self.reader {
            SeriesReader::Packed { reader, remaining } => {
                *remaining = remaining.checked_sub(1)?;
                reader.next_series()
            }
            SeriesReader::Compact(reader) => reader.next_series(),
        }
    }
}
