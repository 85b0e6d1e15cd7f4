//! The one pass over a text.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;

use super::text::{plain_length, push_normalized_string, unquote};

/// As deep as Go's decoder goes.
const MAX_DEPTH: usize = 10_000;

/// Why a text holds no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    #[error("the text ends in the middle of a value")]
    End,
    #[error("unexpected byte at offset {0}")]
    Unexpected(usize),
    #[error("it is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
}

struct ContainerFrame {
    is_object: bool,
    /// Where the contents begin, in the output.
    start: usize,
    /// The first of its members in the common list.
    first_member: usize,
    is_sorted: bool,
}

struct MemberSpan {
    /// In the text, without its quotes.
    name: Range<usize>,
    /// The name in the output, where it does not stand in the text as it is meant.
    escaped: Option<Range<usize>>,
    /// In the output, with its name.
    start: usize,
    end: usize,
}

/// What stays as it is, is copied in one piece once something else comes: mostly that is all of an object, or of the whole text.
struct JsonNormalizer<'t> {
    text: &'t [u8],
    offset: usize,
    /// The text before this place is in the output, or left out.
    copied: usize,
    out: Vec<u8>,
    frames: Vec<ContainerFrame>,
    members: Vec<MemberSpan>,
    sorted: Vec<u8>,
}

/// The first value of a text as Go's encoder writes it.
pub fn normalize(text: &Bytes) -> Result<Bytes, JsonError> {
    let mut normalizer = JsonNormalizer {
        text,
        offset: 0,
        copied: 0,
        out: Vec::new(),
        frames: Vec::with_capacity(8),
        members: Vec::with_capacity(32),
        sorted: Vec::new(),
    };
    normalizer.value()?;
    if normalizer.out.is_empty() {
        return Ok(text.slice(normalizer.copied..normalizer.offset));
    }
    normalizer.flush();
    Ok(normalizer.out.into())
}

impl JsonNormalizer<'_> {
    /// Brings the output up to here.
    fn flush(&mut self) {
        if self.out.capacity() == 0 {
            self.out.reserve(self.text.len() + 16);
        }
        self.out
            .extend_from_slice(&self.text[self.copied..self.offset]);
        self.copied = self.offset;
    }

    /// This place, in the output.
    fn output_offset(&self) -> usize {
        self.out.len() + self.offset - self.copied
    }

    /// The next byte that is no blank.
    #[inline(always)]
    fn peek(&mut self) -> Result<u8, JsonError> {
        match self.text.get(self.offset) {
            Some(byte) if !is_whitespace(*byte) => Ok(*byte),
            Some(_) => self.peek_after_whitespace(),
            None => Err(JsonError::End),
        }
    }

    #[cold]
    fn peek_after_whitespace(&mut self) -> Result<u8, JsonError> {
        // Nothing has come before those at the beginning.
        if self.offset > self.copied {
            self.flush();
        }
        let whitespace = self.text[self.offset..]
            .iter()
            .take_while(|it| is_whitespace(**it));
        self.offset += whitespace.count();
        self.copied = self.offset;
        self.text.get(self.offset).copied().ok_or(JsonError::End)
    }

    fn value(&mut self) -> Result<(), JsonError> {
        loop {
            match self.peek()? {
                opening @ (b'{' | b'[') => {
                    if self.open_container(opening)? {
                        continue;
                    }
                }
                b'"' => drop(self.string()?),
                b't' => self.literal(b"true")?,
                b'f' => self.literal(b"false")?,
                b'n' => self.literal(b"null")?,
                b'-' | b'0'..=b'9' => self.number()?,
                _ => return Err(JsonError::Unexpected(self.offset)),
            }
            if self.finish_value()? {
                return Ok(());
            }
        }
    }

    /// Begins an object or an array; whether a value follows.
    #[inline]
    fn open_container(&mut self, opening: u8) -> Result<bool, JsonError> {
        if self.frames.len() == MAX_DEPTH {
            return Err(JsonError::TooDeep);
        }
        let is_object = opening == b'{';
        let closing = if is_object { b'}' } else { b']' };
        self.offset += 1;
        if self.peek()? == closing {
            self.offset += 1;
            return Ok(false);
        }
        self.frames.push(ContainerFrame {
            is_object,
            start: self.output_offset(),
            first_member: self.members.len(),
            is_sorted: true,
        });
        if is_object {
            self.name()?;
        }
        Ok(true)
    }

    /// Ends what ends with a value; whether that was all.
    #[inline]
    fn finish_value(&mut self) -> Result<bool, JsonError> {
        while let Some(frame) = self.frames.last() {
            let is_object = frame.is_object;
            if is_object {
                let output_offset = self.output_offset();
                if let Some(member) = self.members.last_mut() {
                    member.end = output_offset;
                }
            }
            match (self.peek()?, is_object) {
                (b',', _) => {
                    self.offset += 1;
                    if is_object {
                        self.name()?;
                    }
                    return Ok(false);
                }
                (b'}', true) => self.end_object(),
                (b']', false) => {
                    self.frames.pop();
                }
                _ => return Err(JsonError::Unexpected(self.offset)),
            }
            self.offset += 1;
        }
        Ok(true)
    }

    #[inline]
    fn name(&mut self) -> Result<(), JsonError> {
        if self.peek()? != b'"' {
            return Err(JsonError::Unexpected(self.offset));
        }
        let (start, quote) = (self.output_offset(), self.offset);
        let is_plain = self.string()?;
        let member = MemberSpan {
            name: quote + 1..self.offset - 1,
            escaped: (!is_plain).then(|| start..self.output_offset()),
            start,
            end: start,
        };
        if self.peek()? != b':' {
            return Err(JsonError::Unexpected(self.offset));
        }
        self.offset += 1;
        if let Some(frame) = self.frames.last_mut() {
            let previous = self.members[frame.first_member..].last();
            frame.is_sorted = frame.is_sorted
                && previous
                    .is_none_or(|it| compare_names((self.text, &self.out), it, &member).is_lt());
        }
        self.members.push(member);
        Ok(())
    }

    fn end_object(&mut self) {
        let Some(frame) = self.frames.pop() else {
            return;
        };
        if frame.is_sorted {
            self.members.truncate(frame.first_member);
            return;
        }
        self.flush();
        let (text, out, sorted) = (self.text, &mut self.out, &mut self.sorted);
        let members = &mut self.members[frame.first_member..];
        // Stable, so that the last of equal names stays the last.
        members.sort_by(|a, b| compare_names((text, out), a, b));
        sorted.clear();
        for (index, member) in members.iter().enumerate() {
            let next = members.get(index + 1);
            if next.is_some_and(|next| compare_names((text, out), member, next).is_eq()) {
                continue;
            }
            if !sorted.is_empty() {
                sorted.push(b',');
            }
            sorted.extend_from_slice(&out[member.start..member.end]);
        }
        out.truncate(frame.start);
        out.extend_from_slice(sorted);
        self.members.truncate(frame.first_member);
    }

    /// Whether it is written as it came, and that is what it means.
    #[inline(always)]
    fn string(&mut self) -> Result<bool, JsonError> {
        let content = &self.text[self.offset + 1..];
        let plain = plain_length(content);
        if content.get(plain) == Some(&b'"') {
            self.offset += plain + 2;
            return Ok(true);
        }
        self.string_slow_path()
    }

    #[cold]
    fn string_slow_path(&mut self) -> Result<bool, JsonError> {
        self.flush();
        let (quote, start) = (self.offset, self.out.len());
        match push_normalized_string(&mut self.out, &self.text[self.offset + 1..]) {
            Ok(length) => self.offset += length + 2,
            Err(None) => return Err(JsonError::End),
            Err(Some(offset)) => return Err(JsonError::Unexpected(self.offset + 1 + offset)),
        }
        self.copied = self.offset;
        let written = &self.out[start..];
        Ok(*written == self.text[quote..self.offset] && !written.contains(&b'\\'))
    }

    fn literal(&mut self, literal: &'static [u8]) -> Result<(), JsonError> {
        if !self.text[self.offset..].starts_with(literal) {
            return Err(JsonError::Unexpected(self.offset));
        }
        self.offset += literal.len();
        Ok(())
    }

    fn digits(&mut self) -> Result<(), JsonError> {
        let start = self.offset;
        while self.text.get(self.offset).is_some_and(u8::is_ascii_digit) {
            self.offset += 1;
        }
        match self.offset == start {
            true => Err(JsonError::Unexpected(start)),
            false => Ok(()),
        }
    }

    fn number(&mut self) -> Result<(), JsonError> {
        if self.text[self.offset] == b'-' {
            self.offset += 1;
        }
        match self.text.get(self.offset) {
            Some(b'0') => self.offset += 1,
            _ => self.digits()?,
        }
        if self.text.get(self.offset) == Some(&b'.') {
            self.offset += 1;
            self.digits()?;
        }
        if matches!(self.text.get(self.offset), Some(b'e' | b'E')) {
            self.offset += 1;
            if matches!(self.text.get(self.offset), Some(b'+' | b'-')) {
                self.offset += 1;
            }
            self.digits()?;
        }
        Ok(())
    }
}

fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\n' | b'\r' | b'\t')
}

/// How two members follow each other in Go's order, which is that of their names.
#[inline]
fn compare_names((text, out): (&[u8], &[u8]), a: &MemberSpan, b: &MemberSpan) -> Ordering {
    if a.escaped.is_none() && b.escaped.is_none() {
        let (a, b) = (&text[a.name.clone()], &text[b.name.clone()]);
        return match (a.first(), b.first()) {
            (Some(x), Some(y)) if x != y => x.cmp(y),
            _ => a.cmp(b),
        };
    }
    let content = |it: &MemberSpan| match &it.escaped {
        Some(range) => unquote(&out[range.clone()]).into_owned().into_bytes(),
        None => text[it.name.clone()].to_vec(),
    };
    content(a).cmp(&content(b))
}
