//! The one pass over a text.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;

use super::text::{plain_length, push_content, unquoted};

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

struct Frame {
    is_object: bool,
    /// Where the contents begin, in the output.
    begin: usize,
    /// The first of its members in the common list.
    first: usize,
    is_sorted: bool,
}

struct Member {
    /// In the text, without its quotes.
    name: Range<usize>,
    /// The name in the output, where it does not stand in the text as it is meant.
    escaped: Option<Range<usize>>,
    /// In the output, with its name.
    begin: usize,
    end: usize,
}

/// What stays as it is, is copied in one piece once something else comes: mostly that is all of an object, or of the whole text.
struct Rewriting<'t> {
    text: &'t [u8],
    at: usize,
    /// The text before this place is in the output, or left out.
    copied: usize,
    out: Vec<u8>,
    frames: Vec<Frame>,
    members: Vec<Member>,
    sorted: Vec<u8>,
}

/// The first value of a text as Go's encoder writes it.
pub fn rewrite(text: &Bytes) -> Result<Bytes, JsonError> {
    let mut rewriting = Rewriting {
        text,
        at: 0,
        copied: 0,
        out: Vec::new(),
        frames: Vec::with_capacity(8),
        members: Vec::with_capacity(32),
        sorted: Vec::new(),
    };
    rewriting.value()?;
    if rewriting.out.is_empty() {
        return Ok(text.slice(rewriting.copied..rewriting.at));
    }
    rewriting.copy();
    Ok(rewriting.out.into())
}

impl Rewriting<'_> {
    /// Brings the output up to here.
    fn copy(&mut self) {
        if self.out.capacity() == 0 {
            self.out.reserve(self.text.len() + 16);
        }
        self.out.extend_from_slice(&self.text[self.copied..self.at]);
        self.copied = self.at;
    }

    /// This place, in the output.
    fn here(&self) -> usize {
        self.out.len() + self.at - self.copied
    }

    /// The next byte that is no blank.
    #[inline(always)]
    fn peek(&mut self) -> Result<u8, JsonError> {
        match self.text.get(self.at) {
            Some(byte) if !is_blank(*byte) => Ok(*byte),
            Some(_) => self.peek_behind_blanks(),
            None => Err(JsonError::End),
        }
    }

    #[cold]
    fn peek_behind_blanks(&mut self) -> Result<u8, JsonError> {
        // Nothing has come before those at the beginning.
        if self.at > self.copied {
            self.copy();
        }
        let blanks = self.text[self.at..].iter().take_while(|it| is_blank(**it));
        self.at += blanks.count();
        self.copied = self.at;
        self.text.get(self.at).copied().ok_or(JsonError::End)
    }

    fn value(&mut self) -> Result<(), JsonError> {
        loop {
            match self.peek()? {
                opening @ (b'{' | b'[') => {
                    if self.begin(opening)? {
                        continue;
                    }
                }
                b'"' => drop(self.string()?),
                b't' => self.word(b"true")?,
                b'f' => self.word(b"false")?,
                b'n' => self.word(b"null")?,
                b'-' | b'0'..=b'9' => self.number()?,
                _ => return Err(JsonError::Unexpected(self.at)),
            }
            if self.value_ended()? {
                return Ok(());
            }
        }
    }

    /// Begins an object or an array; whether a value follows.
    #[inline]
    fn begin(&mut self, opening: u8) -> Result<bool, JsonError> {
        if self.frames.len() == MAX_DEPTH {
            return Err(JsonError::TooDeep);
        }
        let is_object = opening == b'{';
        let closing = if is_object { b'}' } else { b']' };
        self.at += 1;
        if self.peek()? == closing {
            self.at += 1;
            return Ok(false);
        }
        self.frames.push(Frame {
            is_object,
            begin: self.here(),
            first: self.members.len(),
            is_sorted: true,
        });
        if is_object {
            self.name()?;
        }
        Ok(true)
    }

    /// Ends what ends with a value; whether that was all.
    #[inline]
    fn value_ended(&mut self) -> Result<bool, JsonError> {
        while let Some(frame) = self.frames.last() {
            let is_object = frame.is_object;
            if is_object {
                let here = self.here();
                if let Some(member) = self.members.last_mut() {
                    member.end = here;
                }
            }
            match (self.peek()?, is_object) {
                (b',', _) => {
                    self.at += 1;
                    if is_object {
                        self.name()?;
                    }
                    return Ok(false);
                }
                (b'}', true) => self.end_object(),
                (b']', false) => {
                    self.frames.pop();
                }
                _ => return Err(JsonError::Unexpected(self.at)),
            }
            self.at += 1;
        }
        Ok(true)
    }

    #[inline]
    fn name(&mut self) -> Result<(), JsonError> {
        if self.peek()? != b'"' {
            return Err(JsonError::Unexpected(self.at));
        }
        let (begin, quote) = (self.here(), self.at);
        let is_plain = self.string()?;
        let member = Member {
            name: quote + 1..self.at - 1,
            escaped: (!is_plain).then(|| begin..self.here()),
            begin,
            end: begin,
        };
        if self.peek()? != b':' {
            return Err(JsonError::Unexpected(self.at));
        }
        self.at += 1;
        if let Some(frame) = self.frames.last_mut() {
            let before = self.members[frame.first..].last();
            frame.is_sorted = frame.is_sorted
                && before.is_none_or(|it| order((self.text, &self.out), it, &member).is_lt());
        }
        self.members.push(member);
        Ok(())
    }

    fn end_object(&mut self) {
        let Some(frame) = self.frames.pop() else {
            return;
        };
        if frame.is_sorted {
            self.members.truncate(frame.first);
            return;
        }
        self.copy();
        let (text, out, sorted) = (self.text, &mut self.out, &mut self.sorted);
        let members = &mut self.members[frame.first..];
        // Stable, so that the last of equal names stays the last.
        members.sort_by(|a, b| order((text, out), a, b));
        sorted.clear();
        for (at, member) in members.iter().enumerate() {
            let next = members.get(at + 1);
            if next.is_some_and(|next| order((text, out), member, next).is_eq()) {
                continue;
            }
            if !sorted.is_empty() {
                sorted.push(b',');
            }
            sorted.extend_from_slice(&out[member.begin..member.end]);
        }
        out.truncate(frame.begin);
        out.extend_from_slice(sorted);
        self.members.truncate(frame.first);
    }

    /// Whether it is written as it came, and that is what it means.
    #[inline(always)]
    fn string(&mut self) -> Result<bool, JsonError> {
        let content = &self.text[self.at + 1..];
        let plain = plain_length(content);
        if content.get(plain) == Some(&b'"') {
            self.at += plain + 2;
            return Ok(true);
        }
        self.string_with_more()
    }

    #[cold]
    fn string_with_more(&mut self) -> Result<bool, JsonError> {
        self.copy();
        let (quote, begin) = (self.at, self.out.len());
        match push_content(&mut self.out, &self.text[self.at + 1..]) {
            Ok(length) => self.at += length + 2,
            Err(None) => return Err(JsonError::End),
            Err(Some(at)) => return Err(JsonError::Unexpected(self.at + 1 + at)),
        }
        self.copied = self.at;
        let written = &self.out[begin..];
        Ok(*written == self.text[quote..self.at] && !written.contains(&b'\\'))
    }

    fn word(&mut self, word: &'static [u8]) -> Result<(), JsonError> {
        if !self.text[self.at..].starts_with(word) {
            return Err(JsonError::Unexpected(self.at));
        }
        self.at += word.len();
        Ok(())
    }

    fn digits(&mut self) -> Result<(), JsonError> {
        let begin = self.at;
        while self.text.get(self.at).is_some_and(u8::is_ascii_digit) {
            self.at += 1;
        }
        match self.at == begin {
            true => Err(JsonError::Unexpected(begin)),
            false => Ok(()),
        }
    }

    fn number(&mut self) -> Result<(), JsonError> {
        if self.text[self.at] == b'-' {
            self.at += 1;
        }
        match self.text.get(self.at) {
            Some(b'0') => self.at += 1,
            _ => self.digits()?,
        }
        if self.text.get(self.at) == Some(&b'.') {
            self.at += 1;
            self.digits()?;
        }
        if matches!(self.text.get(self.at), Some(b'e' | b'E')) {
            self.at += 1;
            if matches!(self.text.get(self.at), Some(b'+' | b'-')) {
                self.at += 1;
            }
            self.digits()?;
        }
        Ok(())
    }
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\n' | b'\r' | b'\t')
}

/// How two members follow each other in Go's order, which is that of their names.
#[inline]
fn order((text, out): (&[u8], &[u8]), a: &Member, b: &Member) -> Ordering {
    if a.escaped.is_none() && b.escaped.is_none() {
        let (a, b) = (&text[a.name.clone()], &text[b.name.clone()]);
        return match (a.first(), b.first()) {
            (Some(x), Some(y)) if x != y => x.cmp(y),
            _ => a.cmp(b),
        };
    }
    let content = |it: &Member| match &it.escaped {
        Some(place) => unquoted(&out[place.clone()]).into_owned().into_bytes(),
        None => text[it.name.clone()].to_vec(),
    };
    content(a).cmp(&content(b))
}
