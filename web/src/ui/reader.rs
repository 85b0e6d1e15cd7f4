//! Whether somebody is at a part of the page.

use std::collections::BTreeMap;

use crate::pure::held::Held;
use leptos::prelude::*;

/// Where pointer and keyboard focus are, of one element. Its rows hold still meanwhile.
#[derive(Clone, Copy)]
pub struct Reader {
    points: RwSignal<bool>,
    focuses: RwSignal<bool>,
}

impl Reader {
    /// Nobody yet.
    pub fn new() -> Self {
        Self {
            points: RwSignal::new(false),
            focuses: RwSignal::new(false),
        }
    }

    pub fn is_busy(&self) -> bool {
        self.points.get() || self.focuses.get()
    }

    /// For `pointerenter` and `pointerleave`.
    pub fn points(&self, inside: bool) {
        self.points.set(inside);
    }

    /// For `focusin` and `focusout`.
    pub fn focuses(&self, inside: bool) {
        self.focuses.set(inside);
    }
}

/// Rows whose order follows from figures: with every answer while nobody is at them, and not at all while somebody is.
#[derive(Clone, Copy)]
pub struct Still {
    pub reader: Reader,
    kept: StoredValue<Option<Held<String, &'static str, String>>>,
}

impl Still {
    pub fn new() -> Self {
        Self {
            reader: Reader::new(),
            kept: StoredValue::new(None),
        }
    }

    /// Puts `rows`, sorted as `asked` by the figures of `answer`, into the order in which they are to be seen.
    pub fn arrange<T>(
        &self,
        rows: &mut [T],
        key: impl Fn(&T) -> String,
        asked: &'static str,
        answer: &str,
    ) {
        let sorted = rows.iter().map(&key).collect();
        let busy = self.reader.is_busy();
        let held = self.kept.with_value(|before| {
            Held::next(before.as_ref(), sorted, asked, answer.to_owned(), busy)
        });
        let places: BTreeMap<&String, usize> = held.rows.iter().zip(0..).collect();
        rows.sort_by_cached_key(|row| places.get(&key(row)).copied());
        self.kept.set_value(Some(held));
    }
}
