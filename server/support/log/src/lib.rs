//! Logging and console output for all binaries. [`console`] prints the output of commands. Log lines go to standard error, in the
//! format of the 2017 design documents, and a gateway's lines to standard output. The newest lines are also retained in memory for remote readers, and the log level can be
//! changed at run time.

pub mod console;
mod cursor;
mod gateway_output;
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

use gateway_output::GatewayLineFormatter;
use level::LogLevelControl;
use queue::LogQueue;
use ring::{LogRingBuffer, RingBufferLayer};
use text_format::TextLogFormatter;

pub use cursor::{LogChunk, LogCursor, ParseCursorError};
pub use level::{LogLevelError, parse_level};
pub use redaction::{redact, register_secret};
pub use ring::{ApplyTag, BufferedLogLine};

/// The tracing target for lines that another process wrote, such as a supervised gateway.
pub const GATEWAY_OUTPUT_TARGET: &str = "gateway::output";
/// The name of the events that are lines of an access log.
pub const ACCESS_LINE_EVENT: &str = "access line";

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Text,
    Json,
}

/// The logging options that differ from one binary to another.
#[derive(Clone, Copy, Debug)]
pub struct LoggerOptions {
    /// The prefix of each log line, such as `CM `.
    pub prefix: &'static str,
    /// The binary's name, which is recorded as the source of the lines that are retained in memory.
    pub name: &'static str,
    /// Expands a plain level into a list of `target=level` directives.
    pub directives: fn(&str) -> String,
    /// Whether lines are queued, and dropped rather than blocking when standard error stalls. If so, the process must call
    /// [`flush`] before it exits.
    pub is_queued: bool,
}

struct LoggerState {
    ring: LogRingBuffer,
    levels: LogLevelControl,
}

/// The process-wide logger, set by [`init`].
static LOG: OnceLock<LoggerState> = OnceLock::new();
static QUEUE: LogQueue = LogQueue::new();

/// Bounds [`flush`], so that a stalled reader of standard error cannot keep the process from exiting.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends logs to standard error. `level` is a level or a list of `target=level`; an invalid value is treated as `info`.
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
    // Internal errors are not logged: the subscriber would report a failed write to standard error on standard error, and panic.
    let output_layer = tracing_subscriber::fmt::layer()
        .with_writer(redaction::RedactingOutput(queue))
        .log_internal_errors(false);
    let output_layer = match format {
        LogFormat::Text => output_layer
            .event_format(GatewayLineFormatter {
                inner: TextLogFormatter(options.prefix),
                format,
            })
            .boxed(),
        LogFormat::Json => output_layer
            .json()
            .map_event_format(|inner| GatewayLineFormatter { inner, format })
            .boxed(),
    };
    let ring_layer = LOG.get().map(|log| RingBufferLayer(&log.ring));
    tracing_subscriber::registry()
        .with(filter)
        .with(output_layer)
        .with(ring_layer)
        .init();
}

fn spawn_writer() -> bool {
    let report = |count| {
        tracing::warn!(
            "{count} log lines were dropped, because standard output or error was not read fast enough"
        );
    };
    let thread = std::thread::Builder::new().name("log".into());
    let spawned =
        thread.spawn(move || QUEUE.write_to(std::io::stdout(), std::io::stderr(), report));
    spawned.is_ok()
}

/// Waits a short time for queued lines to be written.
pub fn flush() {
    QUEUE.flush(FLUSH_TIMEOUT);
}

/// The number of lines that were dropped because the queue was full, since the process started.
pub fn dropped_lines() -> u64 {
    QUEUE.dropped()
}

/// Returns the newest log lines, or the first ones after the cursor `after`. Returns no lines before [`init`].
pub fn read(after: Option<LogCursor>, lines: usize) -> LogChunk {
    LOG.get()
        .map_or_else(LogChunk::default, |log| log.ring.read(after, lines))
}

/// The current log level: a level or a list of `target=level`.
pub fn level() -> String {
    LOG.get()
        .map_or_else(String::new, |log| log.levels.current())
}

/// Changes the log level, and returns the level that now applies. An empty string restores the configured level.
///
/// # Errors
/// `level` is neither a level nor a list of `target=level`.
pub fn set_level(level: &str) -> Result<String, LogLevelError> {
    match LOG.get() {
        Some(log) => log.levels.set(level),
        None => Err(LogLevelError::NotStarted),
    }
}
