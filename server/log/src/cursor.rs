use std::{fmt, str::FromStr};

use crate::BufferedLogLine;

/// Up to where a reader has read one run's log. Written as two numbers with a dot between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogCursor {
    /// The process that wrote the lines.
    pub(crate) run_id: u64,
    /// How many of its lines are behind the reader.
    pub(crate) lines_read: u64,
}

/// A text that is no place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a log position: use one from an earlier response")]
pub struct ParseCursorError;

impl fmt::Display for LogCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.run_id, self.lines_read)
    }
}

impl FromStr for LogCursor {
    type Err = ParseCursorError;

    fn from_str(text: &str) -> Result<Self, ParseCursorError> {
        let (run_id, lines_read) = text.split_once('.').ok_or(ParseCursorError)?;
        let number = |text: &str| text.parse().map_err(|_| ParseCursorError);
        Ok(Self {
            run_id: number(run_id)?,
            lines_read: number(lines_read)?,
        })
    }
}

/// Lines in a row, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogChunk {
    pub lines: Vec<BufferedLogLine>,
    /// Where the next part begins.
    pub cursor: LogCursor,
    /// Lines that were written since the reader's place and are no longer kept.
    pub missed: u64,
}
