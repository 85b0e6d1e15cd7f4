//! The cursor with which a reader pages through the log lines that are retained in memory.

use std::{fmt, str::FromStr};

use crate::BufferedLogLine;

/// A reader's position in the log of one run of the process. It is formatted as two numbers separated by a dot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogCursor {
    /// Identifies the run of the process that wrote the lines.
    pub(crate) run_id: u64,
    /// The number of that run's lines that the reader has passed.
    pub(crate) lines_read: u64,
}

/// The text is not a valid [`LogCursor`].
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

/// Consecutive log lines, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogChunk {
    pub lines: Vec<BufferedLogLine>,
    /// The cursor from which to read the next chunk.
    pub cursor: LogCursor,
    /// The number of lines that were written after the reader's cursor, but have already been evicted.
    pub missed: u64,
}
