//! Windows of single nodes that hardly change any more, packed together.

use std::ops::Range;
use std::sync::Arc;

use super::compact::{Shapes, add_total, compact, header_of, length_of, restore};
use super::merged::Merged;
use super::{Header, Packed, SeriesKey};
use crate::NodeId;

/// A row, from this window on: the oldest go one by one.
#[derive(Clone, Debug)]
pub(super) struct Rest {
    pub row: Arc<Row>,
    pub from: usize,
}

/// Windows of several nodes, all of one step and fleet.
#[derive(Debug)]
pub(super) struct Row {
    /// In order. Shared with the step before, which had mostly the same.
    pub nodes: Arc<[NodeId]>,
    /// Where each window begins.
    starts: Box<[u32]>,
    pub bytes: Box<[u8]>,
    /// Shared with the row before.
    pub shapes: Arc<Shapes>,
}

/// A window where it lies.
pub(crate) enum Held<'a> {
    Open(&'a Packed),
    Closed(Closed<'a>),
}

/// One window of a row.
#[derive(Clone, Copy)]
pub(crate) struct Closed<'a> {
    row: &'a Row,
    at: usize,
}

impl Held<'_> {
    pub fn packed(&self) -> Packed {
        match self {
            Self::Open(window) => (*window).clone(),
            Self::Closed(it) => it.row.window(it.at),
        }
    }

    pub fn header(&self) -> Header {
        match self {
            Self::Open(window) => window.header(),
            Self::Closed(it) => header_of(it.row.bytes_of(it.at), &it.row.shapes),
        }
    }

    /// Adds the window's total. Its header.
    pub fn add_total(&self, merged: &mut Merged) -> Header {
        match self {
            Self::Open(window) => window.add_total(merged),
            Self::Closed(it) => add_total(it.row.bytes_of(it.at), &it.row.shapes, merged),
        }
    }
}

impl Row {
    /// `before` may have the same shapes.
    pub fn of(windows: &[(SeriesKey, Packed)], before: Option<&Self>) -> Self {
        let shapes = before.map_or_else(Arc::default, |row| row.shapes.clone());
        let shapes = Shapes::of(windows.iter().map(|(_, window)| window), &shapes);
        let (mut starts, mut bytes) = (Vec::with_capacity(windows.len()), Vec::new());
        for (_, window) in windows {
            starts.push(bytes.len() as u32);
            bytes.extend(compact(window, &shapes));
        }
        Self {
            nodes: windows.iter().map(|(key, _)| key.node_id).collect(),
            starts: starts.into(),
            bytes: exact(&bytes),
            shapes,
        }
    }

    /// What its window takes as it was.
    pub fn length_of(&self, at: usize) -> u64 {
        length_of(self.bytes_of(at), &self.shapes)
    }

    fn bytes_of(&self, at: usize) -> &[u8] {
        self.bytes
            .get(self.starts[at] as usize..)
            .unwrap_or_default()
    }

    pub fn window(&self, at: usize) -> Packed {
        restore(self.bytes_of(at), &self.shapes)
    }

    fn end_of(&self, windows: usize) -> usize {
        let next = self.starts.get(windows);
        next.map_or(self.bytes.len(), |start| *start as usize)
    }

    /// The same with another window, or none, in place of this one.
    pub fn with(&self, at: usize, new: Option<&Packed>) -> Self {
        let (from, to) = (self.end_of(at), self.end_of(at + 1));
        let window = new.map(|window| compact(window, &self.shapes));
        let window = window.unwrap_or_default();
        let (before, behind) = (&self.starts[..at], &self.starts[at + 1..]);
        let moved = |start: &u32| *start - (to - from) as u32 + window.len() as u32;
        let nodes = match new {
            Some(_) => self.nodes.clone(),
            None => [&self.nodes[..at], &self.nodes[at + 1..]].concat().into(),
        };
        let start = new.map(|_| from as u32);
        let starts = before.iter().copied().chain(start);
        Self {
            nodes,
            starts: starts.chain(behind.iter().map(moved)).collect(),
            bytes: [&self.bytes[..from], window.as_slice(), &self.bytes[to..]]
                .concat()
                .into(),
            shapes: self.shapes.clone(),
        }
    }

    /// Its windows from this one on, and these among them, whose nodes it does not have.
    pub fn with_more(&self, from: usize, new: &[(SeriesKey, Packed)]) -> Self {
        let all = self.nodes.len() - from + new.len();
        let (mut nodes, mut starts) = (Vec::with_capacity(all), Vec::with_capacity(all));
        let mut bytes = Vec::new();
        let mut next = from;
        // One more time for those behind the last new one.
        for new in new.iter().map(Some).chain([None]) {
            let left = &self.nodes[next..];
            let before = new.map_or(left.len(), |(key, _)| {
                left.partition_point(|id| *id < key.node_id)
            });
            let kept = next..next + before;
            let (begin, end) = (self.end_of(kept.start), self.end_of(kept.end));
            let moved = |start: &u32| *start - begin as u32 + bytes.len() as u32;
            starts.extend(self.starts[kept.clone()].iter().map(moved));
            bytes.extend_from_slice(&self.bytes[begin..end]);
            nodes.extend_from_slice(&self.nodes[kept.clone()]);
            next = kept.end;
            if let Some((key, window)) = new {
                nodes.push(key.node_id);
                starts.push(bytes.len() as u32);
                bytes.extend(compact(window, &self.shapes));
            }
        }
        Self {
            nodes: nodes.into(),
            starts: starts.into(),
            bytes: exact(&bytes),
            shapes: self.shapes.clone(),
        }
    }

    /// These windows alone.
    pub fn part(&self, windows: Range<usize>) -> Self {
        let (from, to) = (self.end_of(windows.start), self.end_of(windows.end));
        let starts = self.starts[windows.clone()].iter();
        Self {
            nodes: Arc::from(&self.nodes[windows]),
            starts: starts.map(|start| start - from as u32).collect(),
            bytes: Box::from(&self.bytes[from..to]),
            shapes: self.shapes.clone(),
        }
    }
}

/// In no more room than they take: where a vector that has grown is made a box, an allocator may leave it where it lies, in up
/// to twice as much.
fn exact(bytes: &[u8]) -> Box<[u8]> {
    bytes.into()
}

impl Rest {
    /// The window at this place of the row.
    pub fn held(&self, at: usize) -> Held<'_> {
        let row = self.row.as_ref();
        Held::Closed(Closed { row, at })
    }

    /// With their keys; `first` is that of the first.
    pub fn windows<'a>(
        &'a self,
        first: &'a SeriesKey,
    ) -> impl Iterator<Item = (SeriesKey, Closed<'a>)> {
        let row = self.row.as_ref();
        let nodes = row.nodes.iter().enumerate().skip(self.from);
        nodes.map(move |(at, id)| (first.of_other(*id), Closed { row, at }))
    }
}
