//! `telemetry/logging`: where KrakenD's own lines go, from which level on, and how they look.
//!
//! Standard output is the node's log here, as it is for a KrakenD that the node runs.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use jiff::Zoned;
use serde_json::Value;
use tracing::enabled;

use super::telemetry_log_pattern::{Pattern, Record};
use super::telemetry_syslog::Syslog;
use super::{Notes, Place};
use crate::config::Extra;
use crate::engine::NextResponder;

/// Target of the lines that a KrakenD would write to its standard output.
pub const LOG_TARGET: &str = "gateway::output";
pub const NAMESPACE: &str = "telemetry/logging";

const DEFAULT: &str =
    " %{time:2006/01/02 - 15:04:05.000} %{color}▶ %{level}%{color:reset} %{message}";
const LOGSTASH: &str = r#"{"@timestamp":"%{time:2006-01-02T15:04:05.000+00:00}", "@version": 1, "level": "%{level}", "message": "%{message}", "module": "%{module}"}"#;
/// Of the log that KrakenD has without any options.
const PLAIN: &str = "%{time:2006/01/02 15:04:05} KRAKEND %{level}: %{message}";

/// KrakenD's levels, the gravest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Critical,
    Error,
    Warning,
    Notice,
    Info,
    Debug,
}

const LEVELS: [(Level, &str); 6] = [
    (Level::Critical, "CRITICAL"),
    (Level::Error, "ERROR"),
    (Level::Warning, "WARNING"),
    (Level::Notice, "NOTICE"),
    (Level::Info, "INFO"),
    (Level::Debug, "DEBUG"),
];

impl Level {
    pub fn name(self) -> &'static str {
        let found = LEVELS.iter().find(|(level, _)| *level == self);
        found.map_or("", |(_, name)| name)
    }

    fn read(name: &str) -> Option<Self> {
        let found = LEVELS.iter().find(|it| it.1.eq_ignore_ascii_case(name));
        found.map(|(level, _)| *level)
    }
}

/// The log of one configuration.
#[derive(Debug)]
pub struct Log {
    level: Level,
    /// `None` where nothing goes to standard output.
    output: Option<(String, Pattern)>,
    syslog: Option<Syslog>,
    written: AtomicU64,
    pub has_access_log: bool,
}

impl Log {
    /// Of a gateway of which nobody is to hear.
    pub fn none() -> Self {
        Log {
            level: Level::Critical,
            output: None,
            syslog: None,
            written: AtomicU64::new(0),
            has_access_log: false,
        }
    }

    pub fn new(extra: &Extra) -> Self {
        let options = extra.get(NAMESPACE);
        match options.and_then(|it| read(it, &mut Notes::default())) {
            Some(options) => Self::of(&options),
            None => Self::plain(),
        }
    }

    fn plain() -> Self {
        Log {
            level: Level::Debug,
            output: Pattern::read(PLAIN).ok().map(|it| (String::new(), it)),
            has_access_log: true,
            ..Self::none()
        }
    }

    fn of(options: &Options) -> Self {
        let syslog = options
            .syslog
            .as_ref()
            .map(|facility| Syslog::open(facility, options.level, &options.prefix));
        let syslog = match syslog.transpose() {
            Ok(syslog) => syslog,
            // KrakenD falls back in the same way.
            Err(error) => {
                let log = Self::plain();
                let why = format_args!("[SERVICE: Logging] Unable to create the logger: {error}");
                log.write(Level::Error, why);
                return log;
            }
        };
        let output = options.stdout.then(|| {
            let prefix = match options.has_prefix {
                true => options.prefix.clone(),
                false => String::new(),
            };
            (prefix, options.pattern.clone())
        });
        Log {
            level: options.level,
            output,
            syslog,
            written: AtomicU64::new(0),
            has_access_log: true,
        }
    }

    pub fn error(&self, message: impl Display) {
        self.write(Level::Error, message);
    }

    pub fn warning(&self, message: impl Display) {
        self.write(Level::Warning, message);
    }

    pub fn write(&self, level: Level, message: impl Display) {
        let is_heard = || self.syslog.is_some() || is_put(level);
        if level > self.level || !is_heard() {
            return;
        }
        let record = Record {
            number: self.written.fetch_add(1, Ordering::Relaxed) + 1,
            time: Zoned::now(),
            level: level.name(),
            message: message.to_string(),
        };
        if let Some((prefix, pattern)) = &self.output {
            put(level, format_args!("{prefix}{}", pattern.write(&record)));
        }
        if let Some(syslog) = &self.syslog {
            syslog.send(&record);
        }
    }
}

/// The log for one layer: its lines begin with where it stands.
#[derive(Clone)]
pub struct NamedLog {
    log: Arc<Log>,
    name: Arc<str>,
}

impl NamedLog {
    /// `name` is such as `[ENDPOINT: /users][CEL]`.
    pub fn new(log: &Arc<Log>, name: impl Into<Arc<str>>) -> Self {
        let (log, name) = (log.clone(), name.into());
        NamedLog { log, name }
    }

    pub fn error(&self, message: impl Display) {
        self.write(Level::Error, message);
    }

    pub fn warning(&self, message: impl Display) {
        self.write(Level::Warning, message);
    }

    pub fn info(&self, message: impl Display) {
        self.write(Level::Info, message);
    }

    pub fn debug(&self, message: impl Display) {
        self.write(Level::Debug, message);
    }

    fn write(&self, level: Level, message: impl Display) {
        let line = format_args!("{} {message}", self.name);
        self.log.write(level, line);
    }
}

/// Whether anybody reads what is [`put`] there.
fn is_put(level: Level) -> bool {
    match level {
        Level::Critical | Level::Error => enabled!(target: LOG_TARGET, tracing::Level::ERROR),
        Level::Warning => enabled!(target: LOG_TARGET, tracing::Level::WARN),
        Level::Notice | Level::Info => enabled!(target: LOG_TARGET, tracing::Level::INFO),
        Level::Debug => enabled!(target: LOG_TARGET, tracing::Level::DEBUG),
    }
}

fn put(level: Level, line: fmt::Arguments<'_>) {
    match level {
        Level::Critical | Level::Error => tracing::error!(target: LOG_TARGET, "{line}"),
        Level::Warning => tracing::warn!(target: LOG_TARGET, "{line}"),
        Level::Notice | Level::Info => tracing::info!(target: LOG_TARGET, "{line}"),
        Level::Debug => tracing::debug!(target: LOG_TARGET, "{line}"),
    }
}

struct Options {
    level: Level,
    prefix: String,
    has_prefix: bool,
    stdout: bool,
    /// The facility's name.
    syslog: Option<String>,
    pattern: Pattern,
}

pub fn check(options: &Value, notes: &mut Notes) {
    read(options, notes);
}

/// Who writes has the log from its place: nothing stands around the service for it.
pub fn wrap(_: &Value, next: NextResponder, _: &Place<'_>) -> Result<NextResponder, String> {
    Ok(next)
}

/// `None` where KrakenD takes the log that it has without options.
fn read(options: &Value, notes: &mut Notes) -> Option<Options> {
    let mut flag = |name: &str| {
        let value = options.get(name);
        if value.is_some_and(|value| !value.is_boolean()) {
            let message = format!("{name} must be true or false: KrakenD exits on anything else");
            notes.error(format!("/{name}"), message);
        }
        value.and_then(Value::as_bool) == Some(true)
    };
    let (stdout, syslog) = (flag("stdout"), flag("syslog"));
    let text = |name| {
        options
            .get(name)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let pattern = match text("format") {
        "logstash" => LOGSTASH,
        "custom" => text("custom_format"),
        _ => DEFAULT,
    };
    let pattern = match Pattern::read(pattern) {
        Ok(pattern) => pattern,
        Err(why) => {
            let message = format!(
                "KrakenD crashes at startup: {why}; use a value like \"%{{time:2006/01/02 15:04:05}} %{{level}} %{{message}}\""
            );
            notes.error("/custom_format", message);
            return None;
        }
    };
    let Some(level) = Level::read(text("level")) else {
        // Without anybody to write to KrakenD looks at no level.
        if stdout || syslog {
            let message = "level must be DEBUG, INFO, WARNING, ERROR or CRITICAL; otherwise KrakenD ignores all these options and logs everything";
            notes.warn("", message);
            return None;
        }
        return Some(Options {
            level: Level::Critical,
            prefix: String::new(),
            has_prefix: false,
            stdout,
            syslog: None,
            pattern,
        });
    };
    Some(Options {
        level,
        prefix: text("prefix").to_owned(),
        has_prefix: !matches!(text("format"), "logstash" | "custom"),
        stdout,
        syslog: syslog.then(|| text("syslog_facility").to_owned()),
        pattern,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn options_mean_what_they_mean_to_krakend() {
        for (options, level, stdout) in [
            (
                json!({"level": "warning", "stdout": true}),
                Some(Level::Warning),
                true,
            ),
            (
                json!({"level": "ERROR", "stdout": false}),
                Some(Level::Error),
                false,
            ),
            (json!({"level": "loud", "stdout": true}), None, true),
            (json!({"stdout": true}), None, true),
        ] {
            let mut notes = Notes::default();
            let read = read(&options, &mut notes);
            assert!(notes.refused().is_ok(), "{options}");
            assert_eq!(read.as_ref().map(|it| it.level), level, "{options}");
            assert_eq!(read.is_none_or(|it| it.stdout), stdout, "{options}");
        }
        for options in [
            json!({"level": "ERROR", "stdout": "yes"}),
            json!({"level": "ERROR", "format": "custom"}),
            json!({"level": "ERROR", "format": "custom", "custom_format": "%{text}"}),
        ] {
            let mut notes = Notes::default();
            read(&options, &mut notes);
            assert!(notes.refused().is_err(), "{options}");
        }
    }
}
