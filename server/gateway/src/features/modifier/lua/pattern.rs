//! Matches Lua 5.1 patterns (reference manual, 5.4.1) with a deadline.
//!
//! Lua's own matcher cannot be interrupted, and a pattern such as `(.*)@(.*)` takes minutes on a body without an `@`.

use std::ops::Range;
use std::time::Instant;

/// The same limit on captures as in Lua.
const MAX_CAPTURES: usize = 32;
const STEPS_PER_DEADLINE_CHECK: usize = 1 << 16;

/// Why a pattern match failed. Except for the timeout, the messages are Lua's, because scripts may compare them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LuaPatternError {
    #[error("malformed pattern (ends with '%')")]
    TrailingEscape,
    #[error("malformed pattern (missing ']')")]
    UnclosedSet,
    #[error("missing '[' after '%f' in pattern")]
    FrontierWithoutSet,
    #[error("unbalanced pattern")]
    MissingDelimiters,
    #[error("invalid capture index")]
    InvalidCaptureIndex,
    #[error("invalid pattern capture")]
    UnopenedCapture,
    #[error("unfinished capture")]
    UnclosedCapture,
    #[error("too many captures")]
    TooManyCaptures,
    #[error("the script exceeded its endpoint's timeout")]
    Timeout,
}

/// A part of the subject that a match has captured.
#[derive(Clone, Debug)]
pub enum PatternCapture {
    Text(Range<usize>),
    Position(usize),
    Unclosed,
}

/// A class of bytes as it is written: `a`, `.`, `%d` or `[^,]`.
#[derive(Clone, Copy)]
struct ByteClass<'p>(&'p [u8]);

#[derive(Clone, Copy)]
enum PatternItem<'p> {
    Greedy {
        class: ByteClass<'p>,
        min: usize,
        max: usize,
    },
    Lazy(ByteClass<'p>),
    OpenCapture(usize),
    CloseCapture(usize),
    PositionCapture(usize),
    BackReference(usize),
    Balanced {
        open: u8,
        close: u8,
    },
    Frontier(ByteClass<'p>),
    EndAnchor,
    /// A malformed item. Lua reports the error only when a match reaches it.
    Invalid(LuaPatternError),
}

impl<'p> ByteClass<'p> {
    /// Parses the class at the start of `pattern`, which is not empty.
    fn parse(pattern: &'p [u8]) -> Result<Self, LuaPatternError> {
        let length = match pattern {
            [b'%'] => return Err(LuaPatternError::TrailingEscape),
            [b'%', ..] => 2,
            [b'[', rest @ ..] => {
                // The first member may be a `]`.
                let first = 1 + usize::from(rest.starts_with(b"^"));
                let mut position = first;
                loop {
                    match pattern.get(position).ok_or(LuaPatternError::UnclosedSet)? {
                        b']' if position > first => break position + 1,
                        b'%' => position += 2,
                        _ => position += 1,
                    }
                }
            }
            _ => 1,
        };
        Ok(Self(&pattern[..length]))
    }

    fn contains(self, byte: u8) -> bool {
        match self.0 {
            [b'.'] => true,
            [b'%', name] => is_in_named_class(*name, byte),
            [b'[', b'^', members @ .., _] => !is_in_set(members, byte),
            [b'[', members @ .., _] => is_in_set(members, byte),
            literal => literal == [byte],
        }
    }
}

fn is_in_named_class(name: u8, byte: u8) -> bool {
    let is_member = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    is_member == name.is_ascii_lowercase()
}

fn is_in_set(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match members {
            [] => return false,
            [b'%', name, rest @ ..] => (is_in_named_class(*name, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [literal, rest @ ..] => (*literal == byte, rest),
        };
        if is_member {
            return true;
        }
        members = rest;
    }
}

#[derive(Default)]
struct PatternParser {
    captures: usize,
    open_captures: Vec<usize>,
}

impl PatternParser {
    /// The item at the start of `pattern`, and its length.
    fn item<'p>(&mut self, pattern: &'p [u8]) -> Result<(PatternItem<'p>, usize), LuaPatternError> {
        Ok(match *pattern {
            [b'(', b')', ..] => (PatternItem::PositionCapture(self.add_capture()?), 2),
            [b'(', ..] => {
                let index = self.add_capture()?;
                self.open_captures.push(index);
                (PatternItem::OpenCapture(index), 1)
            }
            [b')', ..] => {
                let index = self.open_captures.pop();
                (
                    PatternItem::CloseCapture(index.ok_or(LuaPatternError::UnopenedCapture)?),
                    1,
                )
            }
            [b'$'] => (PatternItem::EndAnchor, 1),
            [b'%', b'b', open, close, ..] => (PatternItem::Balanced { open, close }, 4),
            [b'%', b'b', ..] => return Err(LuaPatternError::MissingDelimiters),
            [b'%', b'f', b'[', ..] => {
                let set = ByteClass::parse(&pattern[2..])?;
                (PatternItem::Frontier(set), 2 + set.0.len())
            }
            [b'%', b'f', ..] => return Err(LuaPatternError::FrontierWithoutSet),
            [b'%', digit @ b'0'..=b'9', ..] => {
                let index = usize::from(digit.wrapping_sub(b'1'));
                if index >= self.captures || self.open_captures.contains(&index) {
                    return Err(LuaPatternError::InvalidCaptureIndex);
                }
                (PatternItem::BackReference(index), 2)
            }
            _ => {
                let class = ByteClass::parse(pattern)?;
                let length = class.0.len();
                let greedy = |min, max| PatternItem::Greedy { class, min, max };
                match pattern.get(length) {
                    Some(b'?') => (greedy(0, 1), length + 1),
                    Some(b'*') => (greedy(0, usize::MAX), length + 1),
                    Some(b'+') => (greedy(1, usize::MAX), length + 1),
                    Some(b'-') => (PatternItem::Lazy(class), length + 1),
                    _ => (greedy(1, 1), length),
                }
            }
        })
    }

    fn add_capture(&mut self) -> Result<usize, LuaPatternError> {
        if self.captures == MAX_CAPTURES {
            return Err(LuaPatternError::TooManyCaptures);
        }
        self.captures += 1;
        Ok(self.captures - 1)
    }
}

/// A repetition that could match a different number of bytes on backtracking.
struct BacktrackPoint {
    item: usize,
    end: usize,
    min_end: usize,
}

/// Searches one subject for one pattern.
pub struct PatternMatcher<'a> {
    subject: &'a [u8],
    items: Vec<PatternItem<'a>>,
    /// A pattern has no alternatives, so every match writes all of these in order, and backtracking need not restore them.
    captures: Vec<PatternCapture>,
    capture_starts: [usize; MAX_CAPTURES],
    repetitions: Vec<BacktrackPoint>,
    deadline: Instant,
    steps: usize,
}

impl<'a> PatternMatcher<'a> {
    /// A leading `^` is an ordinary byte here. Callers anchor a match with [`PatternMatcher::match_at`].
    pub fn new(subject: &'a [u8], mut pattern: &'a [u8], deadline: Instant) -> Self {
        let (mut parser, mut items) = (PatternParser::default(), Vec::new());
        while !pattern.is_empty() {
            let parsed = parser.item(pattern);
            let (item, length) =
                parsed.unwrap_or_else(|it| (PatternItem::Invalid(it), pattern.len()));
            items.push(item);
            pattern = &pattern[length..];
        }
        Self {
            subject,
            items,
            captures: vec![PatternCapture::Unclosed; parser.captures],
            capture_starts: [0; MAX_CAPTURES],
            repetitions: Vec::new(),
            deadline,
            steps: 0,
        }
    }

    /// The captures of the latest match.
    pub fn captures(&self) -> &[PatternCapture] {
        &self.captures
    }

    /// The first match that begins at `from` or later.
    pub fn find(&mut self, from: usize) -> Result<Option<Range<usize>>, LuaPatternError> {
        let mut starts = from..=self.subject.len();
        starts
            .find_map(|it| self.match_at(it).transpose())
            .transpose()
    }

    pub fn match_at(&mut self, start: usize) -> Result<Option<Range<usize>>, LuaPatternError> {
        self.repetitions.clear();
        let (mut item, mut position) = (0, start);
        while item < self.items.len() {
            self.check_deadline()?;
            let matched = self.match_item(item, position)?.map(|end| (item, end));
            let Some((matched_item, end)) = matched.or_else(|| self.backtrack()) else {
                return Ok(None);
            };
            (item, position) = (matched_item + 1, end);
        }
        Ok(Some(start..position))
    }

    /// Returns the position after the item, if it matches.
    fn match_item(
        &mut self,
        item: usize,
        position: usize,
    ) -> Result<Option<usize>, LuaPatternError> {
        let (before, rest) = self.subject.split_at(position);
        let length = match self.items[item] {
            PatternItem::Greedy { class, min, max } => {
                let length = rest
                    .iter()
                    .take(max)
                    .take_while(|it| class.contains(**it))
                    .count();
                if length > min {
                    let (end, min_end) = (position + length, position + min);
                    self.repetitions.push(BacktrackPoint { item, end, min_end });
                }
                (length >= min).then_some(length)
            }
            PatternItem::Lazy(_) => {
                let (end, min_end) = (position, position);
                self.repetitions.push(BacktrackPoint { item, end, min_end });
                Some(0)
            }
            PatternItem::OpenCapture(index) => {
                self.capture_starts[index] = position;
                Some(0)
            }
            PatternItem::CloseCapture(index) => {
                self.captures[index] = PatternCapture::Text(self.capture_starts[index]..position);
                Some(0)
            }
            PatternItem::PositionCapture(index) => {
                self.captures[index] = PatternCapture::Position(position);
                Some(0)
            }
            PatternItem::BackReference(index) => self.repeated_capture_length(index, rest),
            PatternItem::Balanced { open, close } => self.balanced_length(rest, open, close),
            PatternItem::Frontier(set) => {
                let contains = |byte: Option<&u8>| set.contains(*byte.unwrap_or(&0));
                (!contains(before.last()) && contains(rest.first())).then_some(0)
            }
            PatternItem::EndAnchor => rest.is_empty().then_some(0),
            PatternItem::Invalid(error) => return Err(error),
        };
        self.steps += length.unwrap_or(0);
        Ok(length.map(|it| position + it))
    }

    fn repeated_capture_length(&mut self, index: usize, text: &[u8]) -> Option<usize> {
        let PatternCapture::Text(range) = &self.captures[index] else {
            return None;
        };
        self.steps += range.len();
        text.starts_with(&self.subject[range.clone()])
            .then_some(range.len())
    }

    fn balanced_length(&mut self, text: &[u8], open: u8, close: u8) -> Option<usize> {
        let mut depth = 1;
        let inner_length = text.strip_prefix(&[open])?.iter().position(|&byte| {
            self.steps += 1;
            depth += if byte == close {
                -1
            } else {
                i64::from(byte == open)
            };
            depth == 0
        });
        inner_length.map(|it| it + 2)
    }

    /// Moves the most recent repetition that has an untried length to that length. Returns its item index and its new end.
    fn backtrack(&mut self) -> Option<(usize, usize)> {
        loop {
            let last = self.repetitions.last_mut()?;
            let end = if let PatternItem::Lazy(class) = self.items[last.item] {
                let next = self.subject.get(last.end);
                next.filter(|it| class.contains(**it)).map(|_| last.end + 1)
            } else {
                (last.end > last.min_end).then(|| last.end - 1)
            };
            if let Some(end) = end {
                last.end = end;
                return Some((last.item, end));
            }
            self.repetitions.pop();
        }
    }

    fn check_deadline(&mut self) -> Result<(), LuaPatternError> {
        self.steps += 1;
        if self.steps >= STEPS_PER_DEADLINE_CHECK {
            self.steps = 0;
            if Instant::now() >= self.deadline {
                return Err(LuaPatternError::Timeout);
            }
        }
        Ok(())
    }
}
