use std::collections::VecDeque;
use std::collections::vec_deque::Iter;
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use crate::FOREIGN;
use crate::line::Text;
use crate::place::{Part, Place};

/// Lines that are kept of this program, and as many of another one that it runs: neither pushes the other's out.
const MAX_LINES: usize = 2_000;
/// Longer ones are cut.
const MAX_LINE_BYTES: usize = 4_096;
/// All lines of one program together.
const MAX_BYTES: usize = 1 << 20;
/// Source of what a supervised gateway wrote.
const GATEWAY: &str = "KRAKEND";

/// One line that was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// UTC milliseconds since 1970.
    pub time_ms: u64,
    /// `ERROR`, `WARN`, `INFO` or `DEBUG`.
    pub level: &'static str,
    /// The program, or `KRAKEND` for what a supervised gateway wrote.
    pub source: &'static str,
    pub message: String,
}

/// The newest lines.
pub struct Ring {
    name: &'static str,
    /// Nanoseconds since 1970 at its begin: no other run of the program has the same.
    run: u64,
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    own: Queue,
    gateway: Queue,
    /// Lines that were written so far: each has its number.
    written: u64,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<(u64, Line)>,
    bytes: usize,
}

impl Queue {
    fn push(&mut self, number: u64, line: Line) {
        self.bytes += line.message.len();
        self.lines.push_back((number, line));
        while self.lines.len() > MAX_LINES || self.bytes > MAX_BYTES {
            let Some((_, oldest)) = self.lines.pop_front() else {
                break;
            };
            self.bytes -= oldest.message.len();
        }
    }

    fn since(&self, number: u64) -> Iter<'_, (u64, Line)> {
        let begin = self.lines.partition_point(|(it, _)| *it < number);
        self.lines.range(begin..)
    }

    fn newest(&self, count: usize) -> Iter<'_, (u64, Line)> {
        self.lines.range(self.lines.len().saturating_sub(count)..)
    }
}

impl Ring {
    pub fn new(name: &'static str) -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        Self {
            name,
            run: since.map_or(0, |since| since.as_nanos() as u64),
            kept: Mutex::default(),
        }
    }

    /// The newest lines, of which half are this program's if it has so many, or the first ones after a place. Who comes with a place of an earlier run has read nothing of this one.
    pub fn read(&self, after: Option<Place>, lines: usize) -> Part {
        let kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let from = match after {
            Some(place) if place.run == self.run => place.read.min(kept.written),
            _ => 0,
        };
        let (own, gateways) = match after {
            Some(_) => (kept.own.since(from), kept.gateway.since(from)),
            None => {
                let free = lines.saturating_sub(kept.gateway.lines.len());
                let own = kept.own.lines.len().min(free.max(lines / 2));
                (kept.own.newest(own), kept.gateway.newest(lines - own))
            }
        };
        let mut found: Vec<_> = own.chain(gateways).collect();
        found.sort_unstable_by_key(|(number, _)| *number);
        let is_all = found.len() <= lines;
        found.truncate(lines);
        let read = match found.last() {
            Some((last, _)) if !is_all => last + 1,
            None if !is_all => from,
            _ => kept.written,
        };
        let missed = match after {
            Some(_) => read - from - found.len() as u64,
            None => 0,
        };
        Part {
            place: Place {
                run: self.run,
                read,
            },
            missed,
            lines: found.into_iter().map(|(_, line)| line.clone()).collect(),
        }
    }

    fn push(&self, mut line: Line) {
        if line.message.len() > MAX_LINE_BYTES {
            let end = (0..=MAX_LINE_BYTES)
                .rev()
                .find(|at| line.message.is_char_boundary(*at));
            line.message.truncate(end.unwrap_or(0));
        }
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let number = kept.written;
        kept.written += 1;
        match line.source {
            GATEWAY => kept.gateway.push(number, line),
            _ => kept.own.push(number, line),
        }
    }
}

/// Keeps what passes the filter.
pub struct Keep(pub &'static Ring);

impl<S: Subscriber> Layer<S> for Keep {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let foreign = metadata.target() == FOREIGN;
        let message = crate::hidden(&Text::of(event).to_string()).into_owned();
        // KrakenD's access log would push everything else out within seconds.
        if foreign && message.starts_with("[GIN]") {
            return;
        }
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        self.0.push(Line {
            time_ms: since.map_or(0, |since| since.as_millis() as u64),
            level: match *metadata.level() {
                Level::ERROR => "ERROR",
                Level::WARN => "WARN",
                Level::INFO => "INFO",
                _ => "DEBUG",
            },
            source: if foreign { GATEWAY } else { self.0.name },
            message,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(message: String) -> Line {
        Line {
            time_ms: 1,
            level: "INFO",
            source: "x",
            message,
        }
    }

    #[test]
    fn the_newest_lines_are_kept_within_a_number_and_a_size() {
        let ring = Ring::new("x");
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
    }

    #[test]
    fn a_reader_gets_every_line_once_and_is_told_of_those_that_it_came_too_late_for() {
        let ring = Ring::new("x");
        let write = |numbers: std::ops::Range<usize>| {
            numbers.for_each(|number| ring.push(line(number.to_string())));
        };
        write(0..10);
        let mut place = ring.read(None, 3).place;
        write(10..15);
        let mut read = Vec::new();
        loop {
            let part = ring.read(Some(place), 2);
            assert_eq!(part.missed, 0);
            place = part.place;
            match part.lines.is_empty() {
                true => break,
                false => read.extend(part.lines.into_iter().map(|line| line.message)),
            }
        }
        assert_eq!(read, ["10", "11", "12", "13", "14"]);
        write(0..MAX_LINES + 7);
        let late = ring.read(Some(place), 1);
        assert_eq!((late.missed, late.lines[0].message.as_str()), (7, "7"));
        assert_eq!(ring.read(Some(late.place), 1).missed, 0);
    }

    #[test]
    fn a_gateway_that_writes_much_pushes_out_nothing_of_the_program_that_runs_it() {
        let ring = Ring::new("x");
        let gateways = |number: usize| Line {
            source: GATEWAY,
            ..line(number.to_string())
        };
        ring.push(line("version 1 is received".into()));
        (0..MAX_LINES * 2).for_each(|number| ring.push(gateways(number)));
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
    fn who_followed_the_run_before_reads_this_one_from_its_begin() {
        let ring = Ring::new("x");
        ring.push(line("the first".into()));
        let before = Place { run: 1, read: 500 };
        assert_eq!(ring.read(Some(before), 9).lines.len(), 1);
        let text = ring.read(None, 9).place.to_string();
        let place: Place = text.parse().expect("its own text");
        assert!(ring.read(Some(place), 9).lines.is_empty());
        assert!("7".parse::<Place>().is_err() && "7.x".parse::<Place>().is_err());
    }
}
