//! Writes log lines on a thread of their own, so that a reader that stalls never blocks a request.

use std::io::{self, Write};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// While this many bytes are queued for a stream, its further lines are dropped and counted.
const MAX_QUEUED_BYTES: usize = 4 << 20;
/// The pause between writes. It batches lines, so that a busy gateway wakes the writer a few hundred times a second instead of
/// for each request.
const WRITE_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Clone, Copy)]
pub enum LogStream {
    Stdout,
    Stderr,
}

/// One thread writes both streams, so that their lines stay whole if they are the same pipe.
pub struct LogQueue {
    state: Mutex<LogQueueState>,
    has_lines: Condvar,
    is_drained: Condvar,
}

struct LogQueueState {
    /// Indexed by [`LogStream`].
    lines: [Vec<u8>; 2],
    is_writing: bool,
    dropped: u64,
}

impl LogQueue {
    pub const fn new() -> Self {
        Self {
            state: Mutex::new(LogQueueState {
                lines: [Vec::new(), Vec::new()],
                is_writing: false,
                dropped: 0,
            }),
            has_lines: Condvar::new(),
            is_drained: Condvar::new(),
        }
    }

    pub fn push(&self, stream: LogStream, line: &[u8]) {
        let mut state = self.state.lock();
        if state.lines[stream as usize].len() >= MAX_QUEUED_BYTES {
            state.dropped += 1;
            return;
        }
        state.lines[stream as usize].extend_from_slice(line);
        if !std::mem::replace(&mut state.is_writing, true) {
            self.has_lines.notify_one();
        }
    }

    pub fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }

    /// Waits until everything is written, but no longer than `timeout`.
    pub fn flush(&self, timeout: Duration) {
        self.is_drained
            .wait_while_for(&mut self.state.lock(), |state| state.is_writing, timeout);
    }

    /// Writes queued lines, and never returns. Once the queue has room again, `report` is called with the number of
    /// lines dropped since its last call.
    pub fn write_to(
        &self,
        mut stdout: impl Write,
        mut stderr: impl Write,
        mut report: impl FnMut(u64),
    ) -> ! {
        let mut reported = 0;
        loop {
            let mut state = self.state.lock();
            if state.lines.iter().all(Vec::is_empty) {
                state.is_writing = false;
                self.is_drained.notify_all();
                self.has_lines
                    .wait_while(&mut state, |state| !state.is_writing);
            }
            let (lines, dropped) = (std::mem::take(&mut state.lines), state.dropped);
            drop(state);
            if dropped > reported {
                report(dropped - std::mem::replace(&mut reported, dropped));
            }
            // Ignore a failed write, because there is nowhere to report it.
            let _: io::Result<()> = stderr.write_all(&lines[LogStream::Stderr as usize]);
            let _: io::Result<()> = stdout.write_all(&lines[LogStream::Stdout as usize]);
            std::thread::sleep(WRITE_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_stalled_reader_blocks_nobody_and_every_line_is_written_or_counted() {
        static QUEUE: LogQueue = LogQueue::new();
        const LINES: usize = 20_000;
        let (mut reader, writer) = io::pipe().expect("a pipe");
        let (reports, reported) = mpsc::channel();
        std::thread::spawn(move || {
            QUEUE.write_to(writer, io::sink(), |it| reports.send(it).expect("open"))
        });
        (0..LINES).for_each(|_| QUEUE.push(LogStream::Stdout, &[b'x'; 1_000]));
        QUEUE.flush(Duration::from_millis(10));

        let dropped = QUEUE.dropped();
        assert!(dropped > 0);
        let mut written = vec![0; (LINES - dropped as usize) * 1_000];
        reader.read_exact(&mut written).expect("all other lines");
        assert_eq!(reported.try_iter().sum::<u64>(), dropped);
    }
}
