//! What the programs write, to their logs and to whoever calls them. [`console`] is for commands. The logs: lines in the form of the documents of 2017 on standard error, the newest of them kept in memory for
//! who asks from elsewhere, and a level that changes while the program runs.

pub mod console;
mod cursor;
mod level;
mod queue;
mod redaction;
mod ring;
mod text_format;

use std::sync::OnceLock;
use std::time::Duration;

use tracing_subscriber::{
    EnvFilter, Layer, Registry, layer::SubscriberExt, reload, util::SubscriberInitExt,
};

use level::LogLevelControl;
use queue::LogQueue;
use ring::{LogRingBuffer, RingBufferLayer};
use text_format::TextLogFormatter;

pub use cursor::{LogChunk, LogCursor, ParseCursorError};
pub use level::{LogLevelError, parse_level};
pub use redaction::{redact, register_secret};
pub use ring::BufferedLogLine;

/// Target of lines that another program wrote, such as a supervised gateway.
pub const GATEWAY_OUTPUT_TARGET: &str = "gateway::output";

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Text,
    Json,
}

/// Who writes.
#[derive(Clone, Copy, Debug)]
pub struct LoggerOptions {
    /// First word of a line, such as `CM `.
    pub prefix: &'static str,
    /// Source of a kept line: the program's name.
    pub name: &'static str,
    /// What a plain level means: a list of `target=level`.
    pub directives: fn(&str) -> String,
    /// Whether lines are dropped rather than waited for when standard error stalls. Such a program calls [`flush`] before it exits.
    pub is_queued: bool,
}

struct LoggerState {
    ring: LogRingBuffer,
    levels: LogLevelControl,
}

/// One process, one log.
static LOG: OnceLock<LoggerState> = OnceLock::new();
static QUEUE: LogQueue = LogQueue::new();

/// A stalled reader must not keep the program from exiting.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends logs to standard error. `level` is a level or a list of `target=level`; one that cannot be read counts as `info`.
pub fn init(options: LoggerOptions, format: LogFormat, level: &str) {
    let level = parse_level(level).unwrap_or_else(|_| "info".into());
    let filter = level::filter(options.directives, &level);
    let filter = filter.unwrap_or_else(|_| EnvFilter::new("info"));
    let (filter, handle) = reload::Layer::<EnvFilter, Registry>::new(filter);
    let log = LoggerState {
        ring: LogRingBuffer::new(options.name),
        levels: LogLevelControl::new(options.directives, &level, handle),
    };
    if LOG.set(log).is_err() {
        return;
    }
    let queue = (options.is_queued && spawn_writer()).then_some(&QUEUE);
    // It would complain of a failure where it failed, and panic there.
    let stderr_layer = tracing_subscriber::fmt::layer()
        .with_writer(move || redaction::RedactingStderr(queue))
        .log_internal_errors(false);
    let stderr_layer = match format {
        LogFormat::Text => stderr_layer
            .event_format(TextLogFormatter(options.prefix))
            .boxed(),
        LogFormat::Json => stderr_layer.json().boxed(),
    };
    let ring_layer = LOG.get().map(|log| RingBufferLayer(&log.ring));
    tracing_subscriber::registry()
        .with(filter)
        .with(stderr_layer)
        .with(ring_layer)
        .init();
}

fn spawn_writer() -> bool {
    let report = |count| {
        tracing::warn!(
            "{count} log lines were dropped, because standard error was not read fast enough"
        );
    };
    let thread = std::thread::Builder::new().name("log".into());
    let spawned = thread.spawn(move || QUEUE.write_to(std::io::stderr(), report));
    spawned.is_ok()
}

/// Waits a short time for queued lines to be written.
pub fn flush() {
    QUEUE.flush(FLUSH_TIMEOUT);
}

/// The lines that did not fit into the queue since the program started.
pub fn dropped_lines() -> u64 {
    QUEUE.dropped()
}

/// The newest lines that were written, or the first ones after a place; none before [`init`].
pub fn read(after: Option<LogCursor>, lines: usize) -> LogChunk {
    LOG.get()
        .map_or_else(LogChunk::default, |log| log.ring.read(after, lines))
}

/// What is written at the moment: a level or a list of `target=level`.
pub fn level() -> String {
    LOG.get()
        .map_or_else(String::new, |log| log.levels.current())
}

/// Writes at another level from now on; an empty one is what the settings say. What holds then.
///
/// # Errors
/// It is neither a level nor a list of `target=level`.
pub fn set_level(level: &str) -> Result<String, LogLevelError> {
    match LOG.get() {
        Some(log) => log.levels.set(level),
        None => Err(LogLevelError::NotStarted),
    }
}
