//! Tracks whether the user is interacting with a table, so that its rows do not move in the meantime.

use std::collections::BTreeMap;

use crate::pure::stable_order::StableRowOrder;
use leptos::prelude::*;

/// Tracks whether an element is hovered or contains the keyboard focus.
#[derive(Clone, Copy)]
pub struct HoverFocusTracker {
    hovered: RwSignal<bool>,
    focused: RwSignal<bool>,
}

impl HoverFocusTracker {
    /// Creates a tracker that is neither hovered nor focused.
    pub fn new() -> Self {
        Self {
            hovered: RwSignal::new(false),
            focused: RwSignal::new(false),
        }
    }

    pub fn is_active(&self) -> bool {
        self.hovered.get() || self.focused.get()
    }

    /// Records a `pointerenter` or `pointerleave` event.
    pub fn set_hovered(&self, inside: bool) {
        self.hovered.set(inside);
    }

    /// Records a `focusin` or `focusout` event.
    pub fn set_focused(&self, inside: bool) {
        self.focused.set(inside);
    }
}

/// Stabilises rows that are sorted by metrics. They are re-sorted with every response, except while the user hovers or focuses
/// them.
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

    /// Puts `rows`, which are already sorted by `sort_key`, into their stable display order. `data_version` identifies the
    /// response that they came from.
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
