//! Where the members of a JSON document stand: JSON pointer to line and column.
//!
//! serde_json gives values without positions, so a second pass over the (already valid) text finds those that findings name.

use std::collections::{HashMap, HashSet};

use krakend_redact::push_token;

/// A place in the text, both 1-based; columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub line: usize,
    pub column: usize,
}

impl Position {
    pub const START: Position = Position { line: 1, column: 1 };
}

/// A member as it stands in the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub pointer: String,
    pub position: Position,
}

/// Where a member's key (absent for array items and the document) and value begin, in bytes.
#[derive(Clone, Debug)]
struct Member {
    pointer: String,
    key: Option<usize>,
    value: usize,
}

/// The positions of all members that are asked for, found in one pass over the text.
pub struct Index {
    /// By the pointer in lower case: KrakenD's parser takes names in any case.
    members: HashMap<String, Member>,
    positions: HashMap<usize, Position>,
}

impl Index {
    /// Finds the members whose pointers are wanted. The text must be valid JSON.
    pub fn build<'a>(text: &str, wanted: impl Iterator<Item = &'a str>) -> Self {
        let mut scanner = Scanner {
            text,
            at: 0,
            pointer: String::new(),
            folded: String::new(),
            exact: HashSet::new(),
            wanted: HashSet::new(),
            members: HashMap::new(),
        };
        for pointer in wanted {
            let mut pointer = pointer.to_owned();
            // With all above it: KrakenD's parser makes a list of one value, whose item has no place of its own.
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
        Index { members, positions }
    }

    /// The member, or the nearest above it that the text has.
    pub fn find(&self, pointer: &str, at_key: bool) -> Found {
        let mut folded = pointer.to_ascii_lowercase();
        let whole = folded.len();
        loop {
            if let Some(member) = self.members.get(&folded) {
                let offset = match member.key {
                    Some(key) if at_key && folded.len() == whole => key,
                    _ => member.value,
                };
                return Found {
                    pointer: member.pointer.clone(),
                    position: self
                        .positions
                        .get(&offset)
                        .copied()
                        .unwrap_or(Position::START),
                };
            }
            match folded.rfind('/') {
                Some(above) => folded.truncate(above),
                None => {
                    return Found {
                        pointer: String::new(),
                        position: Position::START,
                    };
                }
            }
        }
    }
}

/// Lines and columns of byte offsets, in one pass.
fn positions(text: &str, mut offsets: Vec<usize>) -> HashMap<usize, Position> {
    offsets.sort_unstable();
    offsets.dedup();
    let mut found = HashMap::with_capacity(offsets.len());
    let (mut at, mut position) = (0, Position::START);
    for offset in offsets {
        for c in text[at..offset].chars() {
            position = match c {
                '\n' => Position {
                    line: position.line + 1,
                    column: 1,
                },
                _ => Position {
                    column: position.column + 1,
                    ..position
                },
            };
        }
        at = offset;
        found.insert(offset, position);
    }
    found
}

/// The byte offset that serde_json gave as line and byte column.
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
pub fn position_of(text: &str, offset: usize) -> Position {
    let found = positions(text, vec![offset]);
    found.get(&offset).copied().unwrap_or(Position::START)
}

struct Scanner<'t> {
    text: &'t str,
    at: usize,
    pointer: String,
    /// The same in lower case.
    folded: String,
    exact: HashSet<String>,
    wanted: HashSet<String>,
    members: HashMap<String, Member>,
}

impl Scanner<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn skip_space(&mut self) {
        while let Some(b' ' | b'\t' | b'\r' | b'\n') = self.peek() {
            self.at += 1;
        }
    }

    fn value(&mut self, key: Option<usize>) {
        self.skip_space();
        if self.wanted.contains(&self.folded) {
            let exact = self.exact.contains(&self.pointer);
            if exact || !self.members.contains_key(&self.folded) {
                let member = Member {
                    pointer: self.pointer.clone(),
                    key,
                    value: self.at,
                };
                self.members.insert(self.folded.clone(), member);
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
                    self.at += 1;
                }
            }
        }
    }

    fn member(&mut self, token: &str, key: Option<usize>) {
        let lengths = (self.pointer.len(), self.folded.len());
        push_token(&mut self.pointer, token);
        self.folded
            .push_str(&self.pointer[lengths.0..].to_ascii_lowercase());
        self.value(key);
        self.pointer.truncate(lengths.0);
        self.folded.truncate(lengths.1);
    }

    fn object(&mut self) {
        self.at += 1;
        loop {
            self.skip_space();
            let Some(b'"') = self.peek() else { break };
            let key_at = self.at;
            let raw = self.string();
            let key: String = serde_json::from_str(raw).unwrap_or_default();
            self.skip_space();
            self.at += 1; // the colon
            self.member(&key, Some(key_at));
            if !self.next_item() {
                return;
            }
        }
        self.at += 1;
    }

    fn array(&mut self) {
        self.at += 1;
        self.skip_space();
        if self.peek() == Some(b']') {
            self.at += 1;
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
        self.at = (self.at + 1).min(self.text.len());
        more
    }

    /// Steps over a string and gives it with its quotes.
    fn string(&mut self) -> &str {
        let start = self.at;
        self.at += 1;
        while let Some(byte) = self.peek() {
            self.at += if byte == b'\\' { 2 } else { 1 };
            if byte == b'"' {
                break;
            }
        }
        self.at = self.at.min(self.text.len());
        &self.text[start..self.at]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str, pointer: &str, at_key: bool) -> (String, usize, usize) {
        let found = Index::build(text, [pointer].into_iter()).find(pointer, at_key);
        (found.pointer, found.position.line, found.position.column)
    }

    #[test]
    fn keys_and_values_are_found_by_pointer() {
        let text = "{\n  \"a\": [1, {\"b/c\": \"x\\\"y\"}],\n  \"é\": {}, \"d\": true\n}";
        assert_eq!(at(text, "", false), (String::new(), 1, 1));
        assert_eq!(at(text, "/a/1", false), ("/a/1".into(), 2, 12));
        assert_eq!(at(text, "/a/1/b~1c", true), ("/a/1/b~1c".into(), 2, 13));
        assert_eq!(at(text, "/a/1/b~1c", false), ("/a/1/b~1c".into(), 2, 20));
        assert_eq!(at(text, "/d", true), ("/d".into(), 3, 12));
        assert_eq!(at(text, "/d", false), ("/d".into(), 3, 17));
    }

    #[test]
    fn empty_containers_do_not_derail_the_scan() {
        let text = r#"{"a":[],"b":{},"c":[[],{}],"d":1}"#;
        assert_eq!(at(text, "/d", false), ("/d".into(), 1, 32));
    }

    #[test]
    fn a_member_that_only_krakend_sees_is_found_where_it_was_written() {
        let text = r#"{"Host": "a", "host": "b"}"#;
        assert_eq!(at(text, "/host/0", true), ("/host".into(), 1, 23));
        let text = r#"{"A": 1, "Host": "a"}"#;
        assert_eq!(at(text, "/host/0", true), ("/Host".into(), 1, 18));
        assert_eq!(at(text, "/none", true), (String::new(), 1, 1));
    }
}
