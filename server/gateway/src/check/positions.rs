//! Maps JSON pointers to lines and columns in a document's text.
//!
//! serde_json does not record positions, so a second pass over the (already valid) text locates the members that findings refer
//! to.

use std::collections::{HashMap, HashSet};

use krakend_redact::push_token;

/// A line and column, both 1-based. Columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TextPosition {
    pub line: usize,
    pub column: usize,
}

impl TextPosition {
    pub const START: TextPosition = TextPosition { line: 1, column: 1 };
}

/// A member's JSON pointer, spelt as in the text, and its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberPosition {
    pub pointer: String,
    pub position: TextPosition,
}

/// The byte offsets of a member's key (absent for array items and the root) and value.
#[derive(Clone, Debug)]
struct MemberOffsets {
    pointer: String,
    key: Option<usize>,
    value: usize,
}

/// The positions of the requested members, found in one pass over the text.
pub struct PositionIndex {
    /// Keyed by the lower-cased pointer, because KrakenD's parser matches names case-insensitively.
    members: HashMap<String, MemberOffsets>,
    positions: HashMap<usize, TextPosition>,
}

impl PositionIndex {
    /// Finds the members whose pointers are wanted. The text must be valid JSON.
    pub fn build<'a>(text: &str, wanted: impl Iterator<Item = &'a str>) -> Self {
        let mut scanner = JsonPositionScanner {
            text,
            offset: 0,
            pointer: String::new(),
            lowercase_pointer: String::new(),
            exact: HashSet::new(),
            wanted: HashSet::new(),
            members: HashMap::new(),
        };
        for pointer in wanted {
            let mut pointer = pointer.to_owned();
            // Index all ancestors too: KrakenD's parser turns a single value into a list, whose item has no position of its own.
            while scanner.exact.insert(pointer.clone()) {
                scanner.wanted.insert(pointer.to_ascii_lowercase());
                pointer.truncate(pointer.rfind('/').unwrap_or(0));
            }
        }
        scanner.value(None);
        let members = scanner.members;
        let offsets = members
            .values()
            .flat_map(|member| [Some(member.value), member.key])
            .flatten();
        let positions = positions(text, offsets.collect());
        PositionIndex { members, positions }
    }

    /// Locates the member, or its nearest ancestor that exists in the text.
    pub fn find(&self, pointer: &str, at_key: bool) -> MemberPosition {
        let mut lowercase_pointer = pointer.to_ascii_lowercase();
        let full_length = lowercase_pointer.len();
        loop {
            if let Some(member) = self.members.get(&lowercase_pointer) {
                let offset = match member.key {
                    Some(key) if at_key && lowercase_pointer.len() == full_length => key,
                    _ => member.value,
                };
                return MemberPosition {
                    pointer: member.pointer.clone(),
                    position: self
                        .positions
                        .get(&offset)
                        .copied()
                        .unwrap_or(TextPosition::START),
                };
            }
            match lowercase_pointer.rfind('/') {
                Some(parent_end) => lowercase_pointer.truncate(parent_end),
                None => {
                    return MemberPosition {
                        pointer: String::new(),
                        position: TextPosition::START,
                    };
                }
            }
        }
    }
}

/// Lines and columns of byte offsets, in one pass.
fn positions(text: &str, mut offsets: Vec<usize>) -> HashMap<usize, TextPosition> {
    offsets.sort_unstable();
    offsets.dedup();
    let mut found = HashMap::with_capacity(offsets.len());
    let (mut previous_offset, mut position) = (0, TextPosition::START);
    for offset in offsets {
        for c in text[previous_offset..offset].chars() {
            position = match c {
                '\n' => TextPosition {
                    line: position.line + 1,
                    column: 1,
                },
                _ => TextPosition {
                    column: position.column + 1,
                    ..position
                },
            };
        }
        previous_offset = offset;
        found.insert(offset, position);
    }
    found
}

/// Converts serde_json's line and byte column to a byte offset.
pub fn offset_from_serde(text: &str, line: usize, byte_column: usize) -> usize {
    let before = text.split_inclusive('\n').take(line.saturating_sub(1));
    let start: usize = before.map(str::len).sum();
    let mut offset = (start + byte_column.saturating_sub(1)).min(text.len());
    while !text.is_char_boundary(offset) {
        offset -= 1;
    }
    offset
}

/// The position of one byte offset.
pub fn position_of(text: &str, offset: usize) -> TextPosition {
    let found = positions(text, vec![offset]);
    found.get(&offset).copied().unwrap_or(TextPosition::START)
}

struct JsonPositionScanner<'t> {
    text: &'t str,
    offset: usize,
    pointer: String,
    /// `pointer` in lower case.
    lowercase_pointer: String,
    exact: HashSet<String>,
    wanted: HashSet<String>,
    members: HashMap<String, MemberOffsets>,
}

impl JsonPositionScanner<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.offset).copied()
    }

    fn skip_space(&mut self) {
        while let Some(b' ' | b'\t' | b'\r' | b'\n') = self.peek() {
            self.offset += 1;
        }
    }

    fn value(&mut self, key: Option<usize>) {
        self.skip_space();
        if self.wanted.contains(&self.lowercase_pointer) {
            let exact = self.exact.contains(&self.pointer);
            if exact || !self.members.contains_key(&self.lowercase_pointer) {
                let member = MemberOffsets {
                    pointer: self.pointer.clone(),
                    key,
                    value: self.offset,
                };
                self.members.insert(self.lowercase_pointer.clone(), member);
            }
        }
        match self.peek() {
            Some(b'{') => self.object(),
            Some(b'[') => self.array(),
            Some(b'"') => {
                self.string();
            }
            _ => {
                while self.peek().is_some_and(|b| !b",]} \t\r\n".contains(&b)) {
                    self.offset += 1;
                }
            }
        }
    }

    fn member(&mut self, token: &str, key: Option<usize>) {
        let lengths = (self.pointer.len(), self.lowercase_pointer.len());
        push_token(&mut self.pointer, token);
        self.lowercase_pointer
            .push_str(&self.pointer[lengths.0..].to_ascii_lowercase());
        self.value(key);
        self.pointer.truncate(lengths.0);
        self.lowercase_pointer.truncate(lengths.1);
    }

    fn object(&mut self) {
        self.offset += 1;
        loop {
            self.skip_space();
            let Some(b'"') = self.peek() else { break };
            let key_offset = self.offset;
            let raw = self.string();
            let key: String = serde_json::from_str(raw).unwrap_or_default();
            self.skip_space();
            self.offset += 1; // Skip the colon.
            self.member(&key, Some(key_offset));
            if !self.next_item() {
                return;
            }
        }
        self.offset += 1;
    }

    fn array(&mut self) {
        self.offset += 1;
        self.skip_space();
        if self.peek() == Some(b']') {
            self.offset += 1;
            return;
        }
        for index in 0usize.. {
            self.member(&index.to_string(), None);
            if !self.next_item() {
                return;
            }
        }
    }

    /// Steps over the comma (true) or the closing bracket (false).
    fn next_item(&mut self) -> bool {
        self.skip_space();
        let more = self.peek() == Some(b',');
        self.offset = (self.offset + 1).min(self.text.len());
        more
    }

    /// Consumes a string and returns it with its quotes.
    fn string(&mut self) -> &str {
        let start = self.offset;
        self.offset += 1;
        while let Some(byte) = self.peek() {
            self.offset += if byte == b'\\' { 2 } else { 1 };
            if byte == b'"' {
                break;
            }
        }
        self.offset = self.offset.min(self.text.len());
        &self.text[start..self.offset]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn locate(text: &str, pointer: &str, at_key: bool) -> (String, usize, usize) {
        let found = PositionIndex::build(text, [pointer].into_iter()).find(pointer, at_key);
        (found.pointer, found.position.line, found.position.column)
    }

    #[test]
    fn keys_and_values_are_found_by_pointer() {
        let text = "{\n  \"a\": [1, {\"b/c\": \"x\\\"y\"}],\n  \"é\": {}, \"d\": true\n}";
        assert_eq!(locate(text, "", false), (String::new(), 1, 1));
        assert_eq!(locate(text, "/a/1", false), ("/a/1".into(), 2, 12));
        assert_eq!(locate(text, "/a/1/b~1c", true), ("/a/1/b~1c".into(), 2, 13));
        assert_eq!(
            locate(text, "/a/1/b~1c", false),
            ("/a/1/b~1c".into(), 2, 20)
        );
        assert_eq!(locate(text, "/d", true), ("/d".into(), 3, 12));
        assert_eq!(locate(text, "/d", false), ("/d".into(), 3, 17));
    }

    #[test]
    fn empty_containers_do_not_derail_the_scan() {
        let text = r#"{"a":[],"b":{},"c":[[],{}],"d":1}"#;
        assert_eq!(locate(text, "/d", false), ("/d".into(), 1, 32));
    }

    #[test]
    fn a_member_that_only_krakend_sees_is_found_where_it_was_written() {
        let text = r#"{"Host": "a", "host": "b"}"#;
        assert_eq!(locate(text, "/host/0", true), ("/host".into(), 1, 23));
        let text = r#"{"A": 1, "Host": "a"}"#;
        assert_eq!(locate(text, "/host/0", true), ("/Host".into(), 1, 18));
        assert_eq!(locate(text, "/none", true), (String::new(), 1, 1));
    }
}
