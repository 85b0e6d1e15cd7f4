//! Validates JSON text and normalises it to the output of Go's encoder, in a single pass.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;

use super::reordering::{self, DeferredObject};
use super::text::{plain_length, push_normalized_string, unquote};
use crate::base::{interrupt, working_memory};

/// The nesting limit of Go's decoder.
const MAX_DEPTH: usize = 10_000;
/// Limits the bytes that sorting in place moves, as a multiple of the text's length. Further objects are sorted together at the end.
const MAX_SORTING_PASSES: usize = 8;

/// The reason why a text is not valid JSON.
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
    /// The output offset at which the container's contents start.
    start: usize,
    /// The index of this container's first member in the shared `members` list.
    first_member: usize,
    is_sorted: bool,
}

struct MemberSpan {
    /// The range of the name in the input, without its quotes.
    name: Range<usize>,
    /// The range of the name in the output, if the input bytes cannot be compared directly, for example because of escapes.
    escaped: Option<Range<usize>>,
    /// The output offset at which the member starts, including its name.
    start: usize,
    end: usize,
}

/// The state of one normalisation pass. Unchanged input is copied lazily, in one piece, when the next change occurs. Usually such
/// a run is a whole object, or the whole text.
struct JsonNormalizer<'t> {
    text: &'t [u8],
    offset: usize,
    /// The input before this offset has been written to the output or skipped.
    copied: usize,
    out: Vec<u8>,
    frames: Vec<ContainerFrame>,
    members: Vec<MemberSpan>,
    sorted: Vec<u8>,
    moved_bytes: usize,
    deferred: Vec<DeferredObject>,
}

/// Returns the first value in `text` as Go's encoder would write it.
pub fn normalize(text: &Bytes) -> Result<Bytes, JsonError> {
    let mut normalizer = JsonNormalizer {
        text,
        offset: 0,
        copied: 0,
        out: Vec::new(),
        frames: Vec::with_capacity(8),
        members: Vec::with_capacity(32),
        sorted: Vec::new(),
        moved_bytes: 0,
        deferred: Vec::new(),
    };
    normalizer.value()?;
    if normalizer.out.is_empty() {
        return Ok(text.slice(normalizer.copied..normalizer.offset));
    }
    normalizer.flush();
    if normalizer.deferred.is_empty() {
        return Ok(normalizer.out.into());
    }
    Ok(reordering::apply(&normalizer.out, normalizer.deferred).into())
}

impl JsonNormalizer<'_> {
    /// Copies the pending input, up to the current offset, to the output.
    fn flush(&mut self) {
        if self.out.capacity() == 0 {
            self.out.reserve(self.text.len() + 16);
        }
        self.out
            .extend_from_slice(&self.text[self.copied..self.offset]);
        self.copied = self.offset;
    }

    /// The output offset that corresponds to the current input offset.
    fn output_offset(&self) -> usize {
        self.out.len() + self.offset - self.copied
    }

    /// Returns the next byte that is not whitespace, without consuming it.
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
        // There is nothing to flush before leading whitespace.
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

    /// Opens an object or an array. Returns whether a value follows, which means that the container is not empty.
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

    /// Closes the containers that end after the value just read. Returns whether the top-level value is complete.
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
                    .is_none_or(|it| compare_names(self.text, &self.out, it, &member).is_lt());
        }
        if self.members.len() == self.members.capacity() {
            working_memory::charge(self.members.len() * size_of::<MemberSpan>());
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
        let (text, out) = (self.text, &self.out);
        let members = &mut self.members[frame.first_member..];
        let comma = members[0].end..members[0].end + 1;
        // The sort is stable, so the last of several duplicate names stays last.
        members.sort_by(|a, b| compare_names(text, out, a, b));
        let unique = members.iter().enumerate().filter(|(index, member)| {
            let next = members.get(index + 1);
            next.is_none_or(|next| compare_names(text, out, member, next).is_ne())
        });
        let parts = unique
            .flat_map(|(_, it)| [comma.clone(), it.start..it.end])
            .skip(1);
        self.moved_bytes += out.len() - frame.start;
        if self.moved_bytes > MAX_SORTING_PASSES * text.len() {
            let (contents, parts) = (frame.start..out.len(), parts.collect::<Vec<_>>());
            working_memory::charge(2 * (size_of::<DeferredObject>() + size_of_val(&*parts)));
            self.deferred.push(DeferredObject { contents, parts });
        } else {
            self.sorted.clear();
            parts.for_each(|it| self.sorted.extend_from_slice(&out[it]));
            self.out.truncate(frame.start);
            self.out.extend_from_slice(&self.sorted);
        }
        self.members.truncate(frame.first_member);
    }

    /// Consumes a string. Returns whether it is copied unchanged and has no escapes, so that its bytes are its content.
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
        if self.offset == start {
            Err(JsonError::Unexpected(start))
        } else {
            Ok(())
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

/// Compares two members by their unescaped names, which is the order in which Go writes them.
#[inline(always)]
fn compare_names(text: &[u8], out: &[u8], a: &MemberSpan, b: &MemberSpan) -> Ordering {
    if a.escaped.is_none() && b.escaped.is_none() {
        let (a, b) = (&text[a.name.clone()], &text[b.name.clone()]);
        return match (a.first(), b.first()) {
            (Some(x), Some(y)) if x != y => x.cmp(y),
            _ => a.cmp(b),
        };
    }
    compare_escaped_names(text, out, a, b)
}

#[cold]
fn compare_escaped_names(text: &[u8], out: &[u8], a: &MemberSpan, b: &MemberSpan) -> Ordering {
    interrupt::checkpoint();
    let content = |it: &MemberSpan| match &it.escaped {
        Some(range) => unquote(&out[range.clone()]).into_owned().into_bytes(),
        None => text[it.name.clone()].to_vec(),
    };
    content(a).cmp(&content(b))
}
