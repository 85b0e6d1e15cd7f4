//! Whether somebody is at a part of the page.

use std::collections::BTreeMap;

use crate::pure::stable_order::StableRowOrder;
use leptos::prelude::*;

/// Where pointer and keyboard focus are, of one element. Its rows hold still meanwhile.
#[derive(Clone, Copy)]
pub struct HoverFocusTracker {
    hovered: RwSignal<bool>,
    focused: RwSignal<bool>,
}

impl HoverFocusTracker {
    /// Nobody yet.
    pub fn new() -> Self {
        Self {
            hovered: RwSignal::new(false),
            focused: RwSignal::new(false),
        }
    }

    pub fn is_active(&self) -> bool {
        self.hovered.get() || self.focused.get()
    }

    /// For `pointerenter` and `pointerleave`.
    pub fn set_hovered(&self, inside: bool) {
        self.hovered.set(inside);
    }

    /// For `focusin` and `focusout`.
    pub fn set_focused(&self, inside: bool) {
        self.focused.set(inside);
    }
}

/// Rows whose order follows from figures: with every answer while nobody is at them, and not at all while somebody is.
#[derive(Clone, Copy)]
pub struct RowOrderStabilizer {
    pub interaction: HoverFocusTracker,
    order: StoredValue<Option<StableRowOrder<String, &'static str, String>>>,
}

impl RowOrderStabilizer {
    pub fn new() -> Self {
        Self {
            interaction: HoverFocusTracker::new(),
            order: StoredValue::new(None),
        }
    }

    /// Puts `rows`, sorted as `asked` by the figures of `answer`, into the order in which they are to be seen.
    pub fn arrange<T>(
        &self,
        rows: &mut [T],
        key: impl Fn(&T) -> String,
        sort_key: &'static str,
        data_version: &str,
    ) {
        let sorted = rows.iter().map(&key).collect();
        let busy = self.interaction.is_active();
        let order = self.order.with_value(|previous| {
            StableRowOrder::next(
                previous.as_ref(),
                sorted,
                sort_key,
                data_version.to_owned(),
                busy,
            )
        });
        let positions: BTreeMap<&String, usize> = order.rows.iter().zip(0..).collect();
        rows.sort_by_cached_key(|row| positions.get(&key(row)).copied());
        self.order.set_value(Some(order));
    }
}
