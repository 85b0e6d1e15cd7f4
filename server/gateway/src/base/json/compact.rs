//! Serialises expanded JSON again. A tree takes up to 40 times the memory of its text, and is slow to copy and to drop, so large
//! data passes between the layers of an endpoint as text.

use bytes::Bytes;

use super::{JsonObject, LazyJson};
use crate::base::memory_budget::{self, MemoryReservation};
use crate::base::working_memory;

/// The first node of an object's B-tree, which has room for eleven members.
pub const OBJECT_BYTES: usize = 800;
/// The memory for one member or item of an expanded value, including the spare capacity of its container.
pub const ENTRY_BYTES: usize = 128;
/// A larger object stays expanded in [`LazyJson::packed_object`], because each of its ancestors would copy its text again.
const MAX_PACKED_BYTES: usize = 2_048;
/// The quotes, colon and comma around a member.
const PUNCTUATION_BYTES: usize = 4;

impl LazyJson {
    /// Whether the serialised value is longer than about `bytes`. Takes time in proportion to `bytes` at most.
    pub fn is_longer_than(&self, bytes: usize) -> bool {
        self.subtract_length(bytes).is_none()
    }

    /// Subtracts the length of the serialised value, not counting escapes in names. Returns `None` if it exceeds `bytes`.
    fn subtract_length(&self, bytes: usize) -> Option<usize> {
        match self {
            LazyJson::Raw(text) | LazyJson::Float(text) => bytes.checked_sub(text.len()),
            LazyJson::Object(members) => {
                members
                    .iter()
                    .try_fold(bytes.checked_sub(2)?, |left, (name, value)| {
                        value.subtract_length(left.checked_sub(name.len() + PUNCTUATION_BYTES)?)
                    })
            }
            LazyJson::Array(items) => items.iter().try_fold(bytes.checked_sub(2)?, |left, item| {
                item.subtract_length(left.checked_sub(1)?)
            }),
        }
    }

    /// Like [`LazyJson::to_bytes`] for values that may be large. The text counts against the buffer budget until it is dropped.
    pub fn to_counted_bytes(&self) -> Bytes {
        if let LazyJson::Raw(text) = self {
            return text.clone();
        }
        let length = usize::MAX - self.subtract_length(usize::MAX).unwrap_or(0);
        working_memory::charge(length);
        let mut out = Vec::with_capacity(length);
        self.write(&mut out);
        memory_budget::count(out.into())
    }

    /// Builds an object, which is serialised at once if it is small. This shrinks the rows of a long list to a tenth.
    pub fn packed_object(members: JsonObject) -> LazyJson {
        let (count, object) = (members.len(), LazyJson::Object(members));
        if object.is_longer_than(MAX_PACKED_BYTES) || object.has_float() {
            working_memory::charge(OBJECT_BYTES + count * ENTRY_BYTES);
            return object;
        }
        LazyJson::Raw(object.to_counted_bytes())
    }

    /// Serialises the value, and counts the result against the buffer budget until it is dropped. The containers around a
    /// [`LazyJson::Float`] stay expanded, because XML and YAML write such a number differently.
    pub fn compact(mut self) -> LazyJson {
        let expanded_bytes = self.compact_in_place();
        if let Some(text) = self.first_float() {
            *text = MemoryReservation::for_existing(expanded_bytes).attach(text.clone());
        }
        self
    }

    /// Returns the memory that is not yet counted.
    fn compact_in_place(&mut self) -> usize {
        let has_float = self.has_float();
        let entry_bytes = |entry: &mut LazyJson| ENTRY_BYTES + entry.compact_in_place();
        match self {
            LazyJson::Raw(_) | LazyJson::Float(_) => 0,
            LazyJson::Object(members) if has_float => {
                OBJECT_BYTES + members.values_mut().map(entry_bytes).sum::<usize>()
            }
            LazyJson::Array(items) if has_float => items.iter_mut().map(entry_bytes).sum(),
            _ => {
                *self = LazyJson::Raw(self.to_counted_bytes());
                0
            }
        }
    }

    fn has_float(&self) -> bool {
        match self {
            LazyJson::Raw(_) => false,
            LazyJson::Float(_) => true,
            LazyJson::Object(members) => members.values().any(LazyJson::has_float),
            LazyJson::Array(items) => items.iter().any(LazyJson::has_float),
        }
    }

    fn first_float(&mut self) -> Option<&mut Bytes> {
        match self {
            LazyJson::Raw(_) => None,
            LazyJson::Float(text) => Some(text),
            LazyJson::Object(members) => members.values_mut().find_map(LazyJson::first_float),
            LazyJson::Array(items) => items.iter_mut().find_map(LazyJson::first_float),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_serialises_everything_but_the_path_to_a_float() {
        let list = |item| LazyJson::Array(vec![LazyJson::null(), item]);
        let data = LazyJson::from(JsonObject::from([
            ("a".into(), list(LazyJson::string("x"))),
            ("b".into(), list(LazyJson::Float("1000000".into()))),
        ]));
        let text = data.to_bytes();
        assert!(data.is_longer_than(text.len() - 1) && !data.is_longer_than(text.len() + 5));
        let data = data.compact();
        assert_eq!(data.to_bytes(), text);
        assert!(matches!(data.get_path(["a"]), Some(LazyJson::Raw(_))));
        let items = data.get_path(["b"]).unwrap().into_array().unwrap();
        assert_eq!(items[1].format_float().unwrap(), "1e+06");
    }
}
