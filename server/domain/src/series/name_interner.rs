//! Interns series names as numeric ids. Names make up most of a ten-second window, and are the same on all nodes of a fleet.

use std::collections::BTreeMap;

use super::body::merge_bodies;
use super::packed::WindowWriter;
use super::{OTHER_SERIES, PackedWindow, SeriesKind};

/// Maximum number of interned names, over all kinds of series. Further series are summed as `(other)`.
const MAX_NAMES: usize = 2 * super::MAX_WINDOW_SERIES;
/// The memory overhead of a name, in addition to its text.
const NAME_OVERHEAD_BYTES: usize = 100;

type OwnedSeriesName = (SeriesKind, String, String);

/// Assigns an id to each series name.
#[derive(Clone, Debug, Default)]
pub(super) struct NameInterner {
    ids: BTreeMap<OwnedSeriesName, usize>,
    bytes: usize,
}

/// Maps interned ids back to series names.
pub(super) struct NameResolver<'a>(Vec<&'a OwnedSeriesName>);

impl NameInterner {
    /// Returns the window with its series names replaced by ids.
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
    /// Returns the window with its ids replaced by the original series names.
    pub fn restore(&self, window: &PackedWindow) -> PackedWindow {
        renamed(window, |key| {
            let id = key.1.parse::<usize>().ok();
            let named = id.and_then(|id| self.0.get(id));
            // Two series have no id: the total, which is unnamed, and an `(other)` series that a merge has created.
            named.map_or(key, |named| (*named).clone())
        })
    }
}

/// Renames the window's series. Series that get the same name are summed.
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
