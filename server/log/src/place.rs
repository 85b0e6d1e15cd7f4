use std::{fmt, str::FromStr};

use crate::Line;

/// Up to where a reader has read one run's log. Written as two numbers with a dot between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// The process that wrote the lines.
    pub(crate) run: u64,
    /// How many of its lines are behind the reader.
    pub(crate) read: u64,
}

/// A text that is no place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a log position: use one from an earlier response")]
pub struct PlaceError;

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.run, self.read)
    }
}

impl FromStr for Place {
    type Err = PlaceError;

    fn from_str(text: &str) -> Result<Self, PlaceError> {
        let (run, read) = text.split_once('.').ok_or(PlaceError)?;
        let number = |text: &str| text.parse().map_err(|_| PlaceError);
        Ok(Self {
            run: number(run)?,
            read: number(read)?,
        })
    }
}

/// Lines in a row, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Part {
    pub lines: Vec<Line>,
    /// Where the next part begins.
    pub place: Place,
    /// Lines that were written since the reader's place and are no longer kept.
    pub missed: u64,
}
