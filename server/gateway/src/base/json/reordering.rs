//! Sorts the members of many nested objects with a single copy. Sorting each object in place copies its contents once for each
//! level, which takes minutes for a large and deeply nested text.

use std::ops::Range;

use crate::base::working_memory;

/// An object whose members are still in their original order in the text.
pub(super) struct DeferredObject {
    /// The text between the braces.
    pub contents: Range<usize>,
    /// The ranges that replace `contents`: the members in their final order, with commas between them.
    pub parts: Vec<Range<usize>>,
}

/// Returns `text` with the contents of all `objects` replaced.
pub(super) fn apply(text: &[u8], mut objects: Vec<DeferredObject>) -> Vec<u8> {
    objects.sort_unstable_by_key(|it| it.contents.start);
    working_memory::charge(text.len());
    let mut out = Vec::with_capacity(text.len());
    let mut pending = Vec::new();
    pending.push(0..text.len());
    while let Some(range) = pending.pop() {
        // An object that starts with the range is the parent of this member, not nested in it.
        let next = objects.partition_point(|it| it.contents.start <= range.start);
        match objects.get(next).filter(|it| it.contents.start < range.end) {
            Some(object) => {
                out.extend_from_slice(&text[range.start..object.contents.start]);
                pending.push(object.contents.end..range.end);
                pending.extend(object.parts.iter().rev().cloned());
            }
            None => out.extend_from_slice(&text[range]),
        }
    }
    out
}
