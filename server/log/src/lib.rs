//! What the programs write, to their logs and to whoever calls them. [`console`] is for commands. The logs: lines in the form of the documents of 2017 on standard error, the newest of them kept in memory for
//! who asks from elsewhere, and a level that changes while the program runs.

pub mod console;
mod hide;
mod level;
mod line;
mod place;
mod queue;
mod ring;

use std::sync::OnceLock;
use std::time::Duration;

use tracing_subscriber::{
    EnvFilter, Layer, Registry, layer::SubscriberExt, reload, util::SubscriberInitExt,
};

use level::Levels;
use line::SeedForm;
use queue::LogQueue;
use ring::{Keep, Ring};

pub use hide::{hidden, hide};
pub use level::{LevelError, read_level};
pub use place::{Part, Place, PlaceError};
pub use ring::Line;

/// Target of lines that another program wrote, such as a supervised gateway.
pub const FOREIGN: &str = "gateway::output";

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Text,
    Json,
}

/// Who writes.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    /// First word of a line, such as `CM `.
    pub prefix: &'static str,
    /// Source of a kept line: the program's name.
    pub name: &'static str,
    /// What a plain level means: a list of `target=level`.
    pub directives: fn(&str) -> String,
    /// Whether lines are dropped rather than waited for when standard error stalls. Such a program calls [`flush`] before it exits.
    pub is_queued: bool,
}

struct Log {
    ring: Ring,
    levels: Levels,
}

/// One process, one log.
static LOG: OnceLock<Log> = OnceLock::new();
static QUEUE: LogQueue = LogQueue::new();

/// A stalled reader must not keep the program from exiting.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends logs to standard error. `level` is a level or a list of `target=level`; one that cannot be read counts as `info`.
pub fn init(program: Program, format: LogFormat, level: &str) {
    let level = read_level(level).unwrap_or_else(|_| "info".into());
    let filter = level::filter(program.directives, &level);
    let filter = filter.unwrap_or_else(|_| EnvFilter::new("info"));
    let (filter, handle) = reload::Layer::<EnvFilter, Registry>::new(filter);
    let log = Log {
        ring: Ring::new(program.name),
        levels: Levels::new(program.directives, &level, handle),
    };
    if LOG.set(log).is_err() {
        return;
    }
    let queue = (program.is_queued && spawn_writer()).then_some(&QUEUE);
    // It would complain of a failure where it failed, and panic there.
    let written = tracing_subscriber::fmt::layer()
        .with_writer(move || hide::Stderr(queue))
        .log_internal_errors(false);
    let written = match format {
        LogFormat::Text => written.event_format(SeedForm(program.prefix)).boxed(),
        LogFormat::Json => written.json().boxed(),
    };
    let keep = LOG.get().map(|log| Keep(&log.ring));
    tracing_subscriber::registry()
        .with(filter)
        .with(written)
        .with(keep)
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
pub fn read(after: Option<Place>, lines: usize) -> Part {
    LOG.get()
        .map_or_else(Part::default, |log| log.ring.read(after, lines))
}

/// What is written at the moment: a level or a list of `target=level`.
pub fn level() -> String {
    LOG.get().map_or_else(String::new, |log| log.levels.now())
}

/// Writes at another level from now on; an empty one is what the settings say. What holds then.
///
/// # Errors
/// It is neither a level nor a list of `target=level`.
pub fn set_level(level: &str) -> Result<String, LevelError> {
    match LOG.get() {
        Some(log) => log.levels.set(level),
        None => Err(LevelError::NotStarted),
    }
}
