//! Measures a JSON text without parsing it, to estimate in advance how much memory its tree would need.

/// The allocations of `serde_json::Value`, rounded up. Maps and lists begin with room for four entries, and double it.
const OBJECT_BYTES: usize = 300;
const MEMBER_BYTES: usize = 100;
const ARRAY_BYTES: usize = 300;
const FURTHER_ENTRY_BYTES: usize = 150;

/// The nesting depth and element counts of a JSON text. The text need not be valid.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct JsonShape {
    /// The deepest nesting of objects and arrays.
    pub depth: usize,
    length: usize,
    objects: usize,
    arrays: usize,
    members: usize,
    commas: usize,
}

impl JsonShape {
    pub fn measure(text: &[u8]) -> Self {
        let mut shape = Self {
            length: text.len(),
            ..Self::default()
        };
        let (mut depth, mut in_string) = (0_usize, false);
        let mut bytes = text.iter();
        while let Some(byte) = bytes.next() {
            match byte {
                b'"' => in_string = !in_string,
                b'\\' => drop(bytes.next()),
                _ if in_string => {}
                b'{' | b'[' => {
                    shape.objects += usize::from(*byte == b'{');
                    shape.arrays += usize::from(*byte == b'[');
                    depth += 1;
                    shape.depth = shape.depth.max(depth);
                }
                b'}' | b']' => depth = depth.saturating_sub(1),
                b':' => shape.members += 1,
                b',' => shape.commas += 1,
                _ => {}
            }
        }
        shape
    }

    /// An estimate of the memory for the parsed tree.
    pub fn tree_bytes(&self) -> usize {
        let parts = [
            self.objects.saturating_mul(OBJECT_BYTES),
            self.arrays.saturating_mul(ARRAY_BYTES),
            self.members.saturating_mul(MEMBER_BYTES),
            self.commas.saturating_mul(FURTHER_ENTRY_BYTES),
        ];
        parts.into_iter().fold(self.length, usize::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_inside_strings_is_no_structure() {
        let text = br#"{"a":[1,{"b\"[":"{,:\\"}],"c":{}}"#;
        let expected = JsonShape {
            depth: 3,
            length: text.len(),
            objects: 3,
            arrays: 1,
            members: 3,
            commas: 2,
        };
        assert_eq!(JsonShape::measure(text), expected);
    }
}
