//! Retains the newest log lines in memory, so that they can be read remotely.

use std::collections::VecDeque;
use std::collections::vec_deque::Iter;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use crate::GATEWAY_OUTPUT_TARGET;
use crate::cursor::{LogChunk, LogCursor};
use crate::text_format::EventText;

/// The maximum number of retained lines. It applies separately to this process and to the gateway that it supervises, so that
/// neither evicts the other's lines.
const MAX_LINES: usize = 2_000;
/// Longer messages are truncated to this size.
const MAX_LINE_BYTES: usize = 4_096;
/// The maximum total size of the retained lines from one source.
const MAX_BYTES: usize = 1 << 20;
/// The `source` of the lines that a supervised gateway wrote.
const GATEWAY_SOURCE: &str = "KRAKEND";

/// A log line that is retained in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BufferedLogLine {
    /// UTC milliseconds since 1970.
    pub time_ms: u64,
    /// `ERROR`, `WARN`, `INFO` or `DEBUG`.
    pub level: &'static str,
    /// The name of this binary, or `KRAKEND` for the output of a supervised gateway.
    pub source: &'static str,
    pub message: String,
    pub apply_tag: ApplyTag,
}

/// An event's `apply_step` and `apply_version` fields, with which a node reports its progress in applying a version. They are for
/// programs, and are left out of the line's text. Empty for other events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplyTag {
    pub step: String,
    pub version: u64,
}

/// A bounded buffer of the newest log lines.
pub struct LogRingBuffer {
    name: &'static str,
    /// Identifies this run of the process: its start time, in nanoseconds since 1970.
    run_id: u64,
    state: Mutex<RingBufferState>,
}

#[derive(Default)]
struct RingBufferState {
    own: BoundedLineQueue,
    gateway: BoundedLineQueue,
    /// The number of lines written so far, which is also the sequence number of the next line.
    line_count: u64,
}

#[derive(Default)]
struct BoundedLineQueue {
    lines: VecDeque<(u64, BufferedLogLine)>,
    bytes: usize,
}

impl BoundedLineQueue {
    fn push(&mut self, number: u64, line: BufferedLogLine) {
        self.bytes += line.message.len();
        self.lines.push_back((number, line));
        while self.lines.len() > MAX_LINES || self.bytes > MAX_BYTES {
            let Some((_, oldest)) = self.lines.pop_front() else {
                break;
            };
            self.bytes -= oldest.message.len();
        }
    }

    fn since(&self, number: u64) -> Iter<'_, (u64, BufferedLogLine)> {
        let start = self.lines.partition_point(|(it, _)| *it < number);
        self.lines.range(start..)
    }

    fn newest(&self, count: usize) -> Iter<'_, (u64, BufferedLogLine)> {
        self.lines.range(self.lines.len().saturating_sub(count)..)
    }
}

impl LogRingBuffer {
    pub fn new(name: &'static str) -> Self {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
        Self {
            name,
            run_id: since_epoch.map_or(0, |since_epoch| since_epoch.as_nanos() as u64),
            state: Mutex::default(),
        }
    }

    /// Returns the first lines after the cursor `after`. Without a cursor, returns the newest lines, at least half of them from
    /// this process if it has that many. A cursor from an earlier run reads this run from the start.
    pub fn read(&self, after: Option<LogCursor>, lines: usize) -> LogChunk {
        let state = self.state.lock();
        let from = match after {
            Some(cursor) if cursor.run_id == self.run_id => cursor.lines_read.min(state.line_count),
            _ => 0,
        };
        let (own, gateway) = match after {
            Some(_) => (state.own.since(from), state.gateway.since(from)),
            None => {
                let free = lines.saturating_sub(state.gateway.lines.len());
                let own = state.own.lines.len().min(free.max(lines / 2));
                (state.own.newest(own), state.gateway.newest(lines - own))
            }
        };
        let mut selected: Vec<_> = own.chain(gateway).collect();
        selected.sort_unstable_by_key(|(number, _)| *number);
        let is_complete = selected.len() <= lines;
        selected.truncate(lines);
        let read = match selected.last() {
            Some((last, _)) if !is_complete => last + 1,
            None if !is_complete => from,
            _ => state.line_count,
        };
        let missed = match after {
            Some(_) => read - from - selected.len() as u64,
            None => 0,
        };
        LogChunk {
            cursor: LogCursor {
                run_id: self.run_id,
                lines_read: read,
            },
            missed,
            lines: selected.into_iter().map(|(_, line)| line.clone()).collect(),
        }
    }

    fn push(&self, mut line: BufferedLogLine) {
        if line.message.len() > MAX_LINE_BYTES {
            let end = (0..=MAX_LINE_BYTES)
                .rev()
                .find(|index| line.message.is_char_boundary(*index));
            line.message.truncate(end.unwrap_or(0));
            line.message.shrink_to_fit();
        }
        let mut state = self.state.lock();
        let number = state.line_count;
        state.line_count += 1;
        match line.source {
            GATEWAY_SOURCE => state.gateway.push(number, line),
            _ => state.own.push(number, line),
        }
    }
}

/// A tracing layer that stores the events that pass the filter in the ring buffer.
pub struct RingBufferLayer(pub &'static LogRingBuffer);

impl<S: Subscriber> Layer<S> for RingBufferLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        // An access log would evict all other lines within seconds.
        if metadata.name() == crate::ACCESS_LINE_EVENT {
            return;
        }
        let is_from_gateway = metadata.target() == GATEWAY_OUTPUT_TARGET;
        let text = EventText::from_event(event);
        let message = crate::redact(&text.to_string()).into_owned();
        // A real KrakenD's access log can be recognised only by its text.
        if is_from_gateway && message.starts_with("[GIN]") {
            return;
        }
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
        self.0.push(BufferedLogLine {
            time_ms: since_epoch.map_or(0, |since_epoch| since_epoch.as_millis() as u64),
            level: match *metadata.level() {
                Level::ERROR => "ERROR",
                Level::WARN => "WARN",
                Level::INFO => "INFO",
                _ => "DEBUG",
            },
            source: if is_from_gateway {
                GATEWAY_SOURCE
            } else {
                self.0.name
            },
            message,
            apply_tag: text.apply_tag,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(message: String) -> BufferedLogLine {
        BufferedLogLine {
            time_ms: 1,
            level: "INFO",
            source: "x",
            message,
            apply_tag: ApplyTag::default(),
        }
    }

    #[test]
    fn the_newest_lines_are_kept_within_a_number_and_a_size() {
        let ring = LogRingBuffer::new("x");
        for number in 0..MAX_LINES + 5 {
            ring.push(line(number.to_string()));
        }
        assert_eq!(ring.read(None, usize::MAX).lines.len(), MAX_LINES);
        let newest = ring.read(None, 2).lines;
        let last = (MAX_LINES + 4).to_string();
        assert_eq!(newest[1].message, last);
        assert_eq!(newest.len(), 2);
        for _ in 0..MAX_LINES {
            ring.push(line("ä".repeat(MAX_LINE_BYTES)));
        }
        let all = ring.read(None, usize::MAX).lines;
        assert!(all.iter().all(|line| line.message.len() <= MAX_LINE_BYTES));
        let bytes: usize = all.iter().map(|line| line.message.len()).sum();
        assert!(bytes <= MAX_BYTES, "{bytes}");
        assert!(bytes > MAX_BYTES / 2);
        let retained = &ring.state.lock().own.lines;
        assert!(
            retained
                .iter()
                .all(|(_, line)| line.message.capacity() <= MAX_LINE_BYTES)
        );
    }

    #[test]
    fn a_reader_gets_every_line_once_and_is_told_of_those_that_it_came_too_late_for() {
        let ring = LogRingBuffer::new("x");
        let write = |numbers: std::ops::Range<usize>| {
            numbers.for_each(|number| ring.push(line(number.to_string())));
        };
        write(0..10);
        let mut cursor = ring.read(None, 3).cursor;
        write(10..15);
        let mut read = Vec::new();
        loop {
            let chunk = ring.read(Some(cursor), 2);
            assert_eq!(chunk.missed, 0);
            cursor = chunk.cursor;
            if chunk.lines.is_empty() {
                break;
            } else {
                read.extend(chunk.lines.into_iter().map(|line| line.message))
            }
        }
        assert_eq!(read, ["10", "11", "12", "13", "14"]);
        write(0..MAX_LINES + 7);
        let late = ring.read(Some(cursor), 1);
        assert_eq!((late.missed, late.lines[0].message.as_str()), (7, "7"));
        assert_eq!(ring.read(Some(late.cursor), 1).missed, 0);
    }

    #[test]
    fn a_gateway_that_writes_much_pushes_out_nothing_of_the_program_that_runs_it() {
        let ring = LogRingBuffer::new("x");
        let gateway_line = |number: usize| BufferedLogLine {
            source: GATEWAY_SOURCE,
            ..line(number.to_string())
        };
        ring.push(line("version 1 is received".into()));
        (0..MAX_LINES * 2).for_each(|number| ring.push(gateway_line(number)));
        let all = ring.read(None, usize::MAX).lines;
        assert_eq!(all.len(), MAX_LINES + 1);
        assert_eq!(all[0].message, "version 1 is received");
        assert_eq!(all[1].message, MAX_LINES.to_string());
        let newest = ring.read(None, 10).lines;
        assert_eq!(
            (newest.len(), newest[0].message.as_str()),
            (10, "version 1 is received")
        );
    }

    #[test]
    fn a_cursor_from_an_earlier_run_reads_this_run_from_the_start() {
        let ring = LogRingBuffer::new("x");
        ring.push(line("the first".into()));
        let previous_run = LogCursor {
            run_id: 1,
            lines_read: 500,
        };
        assert_eq!(ring.read(Some(previous_run), 9).lines.len(), 1);
        let text = ring.read(None, 9).cursor.to_string();
        let cursor: LogCursor = text.parse().expect("its own text");
        assert!(ring.read(Some(cursor), 9).lines.is_empty());
        assert!("7".parse::<LogCursor>().is_err() && "7.x".parse::<LogCursor>().is_err());
    }
}
