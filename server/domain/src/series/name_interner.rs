//! Numbers for the names of series. Names are most of what a window of ten seconds takes, and all nodes of a fleet have the same.

use std::collections::BTreeMap;

use super::packed::{WindowWriter, merge_bodies};
use super::{OTHER_SERIES, PackedWindow, SeriesKind};

/// Series of all kinds; the others are summed.
const MAX_NAMES: usize = 4_000;
/// What a name costs besides its letters.
const NAME_OVERHEAD_BYTES: usize = 100;

type OwnedSeriesName = (SeriesKind, String, String);

/// The numbers that were given so far.
#[derive(Clone, Debug, Default)]
pub(super) struct NameInterner {
    ids: BTreeMap<OwnedSeriesName, usize>,
    bytes: usize,
}

/// The way back.
pub(super) struct NameResolver<'a>(Vec<&'a OwnedSeriesName>);

impl NameInterner {
    /// The window with numbers for names.
    pub fn intern_names(&mut self, window: &PackedWindow) -> PackedWindow {
        renamed(window, |key| match key.0 {
            SeriesKind::Total => key,
            kind => (kind, self.intern(key).to_string(), String::new()),
        })
    }

    fn intern(&mut self, mut key: OwnedSeriesName) -> usize {
        let next = self.ids.len();
        if next >= MAX_NAMES && !self.ids.contains_key(&key) {
            key = (key.0, OTHER_SERIES.into(), OTHER_SERIES.into());
        }
        let name_bytes = key.1.len() + key.2.len();
        *self.ids.entry(key).or_insert_with(|| {
            self.bytes += name_bytes + NAME_OVERHEAD_BYTES;
            next
        })
    }

    pub fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    pub fn resolver(&self) -> NameResolver<'_> {
        let mut all: Vec<_> = self.ids.iter().collect();
        all.sort_unstable_by_key(|(_, id)| **id);
        NameResolver(all.into_iter().map(|(key, _)| key).collect())
    }
}

impl NameResolver<'_> {
    /// The window with names for numbers.
    pub fn restore(&self, window: &PackedWindow) -> PackedWindow {
        renamed(window, |key| {
            let id = key.1.parse::<usize>().ok();
            let named = id.and_then(|id| self.0.get(id));
            // The total has no name, and what was summed on the way has one already.
            named.map_or(key, |named| (*named).clone())
        })
    }
}

/// The same series under other names; those that get the same one are summed.
fn renamed(
    window: &PackedWindow,
    mut name: impl FnMut(OwnedSeriesName) -> OwnedSeriesName,
) -> PackedWindow {
    let mut all: BTreeMap<OwnedSeriesName, Vec<u8>> = BTreeMap::new();
    for it in window.series() {
        let body = all.entry(name((it.kind, it.first.into(), it.second.into())));
        let sum = body.or_default();
        if sum.is_empty() {
            sum.extend(it.body);
        } else {
            let mut merged = Vec::new();
            merge_bodies(sum, it.body, &mut merged);
            *sum = merged;
        }
    }
    let mut writer = WindowWriter::new(window.header());
    for ((kind, first, second), body) in &all {
        writer.push_series((*kind, first, second), body);
    }
    writer.finish()
}
