//! `telemetry/logging`: the destination, minimum level and format of KrakenD's log lines.
//!
//! Lines for standard output go to the node's log, as they do for a KrakenD process that the node runs.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use jiff::ZonedDateTime;
use serde_json::Value;
use tracing::enabled;

use super::log_pattern::{LogPattern, LogRecord};
use super::syslog::SyslogWriter;
use crate::base::truncated_message::TruncatedMessage;
use crate::config::ExtraConfig;
use crate::exchange::NextResponder;
use crate::features::{BuildContext, Diagnostics, LayerBuildError};

/// Target of the lines that a KrakenD would write to its standard output.
pub const LOG_TARGET: &str = "gateway::output";
pub const NAMESPACE: &str = "telemetry/logging";
/// Selects the format `logstash`, whatever its options are.
pub const LOGSTASH_NAMESPACE: &str = "telemetry/logstash";

const DEFAULT_PATTERN: &str =
    " %{time:2006/01/02 - 15:04:05.000} %{color}▶ %{level}%{color:reset} %{message}";
const LOGSTASH_PATTERN: &str = r#"{"@timestamp":"%{time:2006-01-02T15:04:05.000+00:00}", "@version": 1, "level": "%{level}", "message": "%{message}", "module": "%{module}"}"#;
/// The pattern that KrakenD uses if logging is not configured.
const FALLBACK_PATTERN: &str = "%{time:2006/01/02 15:04:05} KRAKEND %{level}: %{message}";

/// KrakenD's log levels, the most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    Critical,
    Error,
    Warning,
    Notice,
    Info,
    Debug,
}

const LEVELS: [(LogLevel, &str); 6] = [
    (LogLevel::Critical, "CRITICAL"),
    (LogLevel::Error, "ERROR"),
    (LogLevel::Warning, "WARNING"),
    (LogLevel::Notice, "NOTICE"),
    (LogLevel::Info, "INFO"),
    (LogLevel::Debug, "DEBUG"),
];

impl LogLevel {
    pub fn name(self) -> &'static str {
        let found = LEVELS.iter().find(|(level, _)| *level == self);
        found.map_or("", |(_, name)| name)
    }

    fn from_name(name: &str) -> Option<Self> {
        let found = LEVELS.iter().find(|it| it.1.eq_ignore_ascii_case(name));
        found.map(|(level, _)| *level)
    }
}

/// The log of one configuration.
#[derive(Debug)]
pub struct GatewayLog {
    level: LogLevel,
    /// The prefix and pattern for standard output, or `None` if that output is disabled.
    output: Option<(String, LogPattern)>,
    syslog: Option<SyslogWriter>,
    sequence: AtomicU64,
    pub has_access_log: bool,
}

impl GatewayLog {
    /// Creates a log that discards everything and disables the access log.
    pub fn disabled() -> Self {
        GatewayLog {
            level: LogLevel::Critical,
            output: None,
            syslog: None,
            sequence: AtomicU64::new(0),
            has_access_log: false,
        }
    }

    pub fn new(extra: &ExtraConfig) -> Self {
        let options = extra.get(NAMESPACE);
        match options.and_then(|it| parse_options(it, &mut Diagnostics::default())) {
            Some(mut options) => {
                if extra.get(LOGSTASH_NAMESPACE).is_some()
                    && let Ok(pattern) = LogPattern::parse(LOGSTASH_PATTERN)
                {
                    options.pattern = pattern;
                    options.has_prefix = false;
                }
                Self::from_options(&options)
            }
            None => Self::fallback(),
        }
    }

    fn fallback() -> Self {
        GatewayLog {
            level: LogLevel::Debug,
            output: LogPattern::parse(FALLBACK_PATTERN)
                .ok()
                .map(|it| (String::new(), it)),
            has_access_log: true,
            ..Self::disabled()
        }
    }

    fn from_options(options: &LoggingOptions) -> Self {
        let syslog = options
            .syslog
            .as_ref()
            .map(|facility| SyslogWriter::open(facility, options.level, &options.prefix));
        let syslog = match syslog.transpose() {
            Ok(syslog) => syslog,
            // If syslog is unavailable, fall back to the default log, as KrakenD does.
            Err(error) => {
                let log = Self::fallback();
                let reason =
                    format_args!("[SERVICE: Logging] Unable to create the logger: {error}");
                log.write(LogLevel::Error, reason);
                return log;
            }
        };
        let output = options.stdout.then(|| {
            let prefix = if options.has_prefix {
                options.prefix.clone()
            } else {
                String::new()
            };
            (prefix, options.pattern.clone())
        });
        GatewayLog {
            level: options.level,
            output,
            syslog,
            sequence: AtomicU64::new(0),
            has_access_log: true,
        }
    }

    pub fn error(&self, message: impl Display) {
        self.write(LogLevel::Error, message);
    }

    pub fn warning(&self, message: impl Display) {
        self.write(LogLevel::Warning, message);
    }

    pub fn write(&self, level: LogLevel, message: impl Display) {
        let has_output = || self.syslog.is_some() || is_enabled(level);
        if level > self.level || !has_output() {
            return;
        }
        let record = LogRecord {
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed) + 1,
            time: ZonedDateTime::now(),
            level: level.name(),
            message: TruncatedMessage(message).to_string(),
        };
        if let Some((prefix, pattern)) = &self.output {
            emit(level, format_args!("{prefix}{}", pattern.format(&record)));
        }
        if let Some(syslog) = &self.syslog {
            syslog.send(&record);
        }
    }
}

/// The log for one layer. Each line has a prefix that names the layer and its endpoint or backend.
#[derive(Clone)]
pub struct PrefixedLog {
    log: Arc<GatewayLog>,
    prefix: Arc<str>,
}

impl PrefixedLog {
    /// `prefix` looks like `[ENDPOINT: /users][CEL]`.
    pub fn new(log: &Arc<GatewayLog>, prefix: impl Into<Arc<str>>) -> Self {
        let (log, prefix) = (log.clone(), prefix.into());
        PrefixedLog { log, prefix }
    }

    pub fn error(&self, message: impl Display) {
        self.write(LogLevel::Error, message);
    }

    pub fn warning(&self, message: impl Display) {
        self.write(LogLevel::Warning, message);
    }

    pub fn info(&self, message: impl Display) {
        self.write(LogLevel::Info, message);
    }

    pub fn debug(&self, message: impl Display) {
        self.write(LogLevel::Debug, message);
    }

    fn write(&self, level: LogLevel, message: impl Display) {
        let line = format_args!("{} {message}", self.prefix);
        self.log.write(level, line);
    }
}

/// Whether a subscriber would record the lines that [`emit`] writes at this level.
fn is_enabled(level: LogLevel) -> bool {
    match level {
        LogLevel::Critical | LogLevel::Error => enabled!(target: LOG_TARGET, tracing::Level::ERROR),
        LogLevel::Warning => enabled!(target: LOG_TARGET, tracing::Level::WARN),
        LogLevel::Notice | LogLevel::Info => enabled!(target: LOG_TARGET, tracing::Level::INFO),
        LogLevel::Debug => enabled!(target: LOG_TARGET, tracing::Level::DEBUG),
    }
}

pub fn is_access_log_enabled() -> bool {
    is_enabled(LogLevel::Info)
}

pub fn write_access_line(line: impl Display) {
    tracing::info!(name: krakend_log::ACCESS_LINE_EVENT, target: LOG_TARGET, "{line}");
}

fn emit(level: LogLevel, line: fmt::Arguments<'_>) {
    match level {
        LogLevel::Critical | LogLevel::Error => tracing::error!(target: LOG_TARGET, "{line}"),
        LogLevel::Warning => tracing::warn!(target: LOG_TARGET, "{line}"),
        LogLevel::Notice | LogLevel::Info => tracing::info!(target: LOG_TARGET, "{line}"),
        LogLevel::Debug => tracing::debug!(target: LOG_TARGET, "{line}"),
    }
}

struct LoggingOptions {
    level: LogLevel,
    prefix: String,
    has_prefix: bool,
    stdout: bool,
    /// The name of the syslog facility, or `None` if syslog is disabled.
    syslog: Option<String>,
    pattern: LogPattern,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse_options(options, diagnostics);
    super::access_format::check(options, diagnostics);
}

pub fn check_logstash(_: &Value, _: &mut Diagnostics) {}

/// Adds no layer, because the other layers get the log from their build context.
pub fn wrap(
    _: &Value,
    next: NextResponder,
    _: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    Ok(next)
}

/// Returns `None` if KrakenD would fall back to its default log.
fn parse_options(options: &Value, diagnostics: &mut Diagnostics) -> Option<LoggingOptions> {
    let mut flag = |name: &str| {
        let value = options.get(name);
        if value.is_some_and(|value| !value.is_boolean()) {
            let message = format!("{name} must be true or false: KrakenD exits on anything else");
            diagnostics.error(format!("/{name}"), message);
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
        "logstash" => LOGSTASH_PATTERN,
        "custom" => text("custom_format"),
        _ => DEFAULT_PATTERN,
    };
    let pattern = match LogPattern::parse(pattern) {
        Ok(pattern) => pattern,
        Err(reason) => {
            let message = format!(
                "KrakenD crashes at startup: {reason}; use a value like \"%{{time:2006/01/02 15:04:05}} %{{level}} %{{message}}\""
            );
            diagnostics.error("/custom_format", message);
            return None;
        }
    };
    let Some(level) = LogLevel::from_name(text("level")) else {
        // KrakenD validates the level only if at least one output is enabled.
        if stdout || syslog {
            let message = "level must be DEBUG, INFO, WARNING, ERROR or CRITICAL; otherwise KrakenD ignores all these options and logs everything";
            diagnostics.warn("", message);
            return None;
        }
        return Some(LoggingOptions {
            level: LogLevel::Critical,
            prefix: String::new(),
            has_prefix: false,
            stdout,
            syslog: None,
            pattern,
        });
    };
    Some(LoggingOptions {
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
                Some(LogLevel::Warning),
                true,
            ),
            (
                json!({"level": "ERROR", "stdout": false}),
                Some(LogLevel::Error),
                false,
            ),
            (json!({"level": "loud", "stdout": true}), None, true),
            (json!({"stdout": true}), None, true),
        ] {
            let mut diagnostics = Diagnostics::default();
            let parsed = parse_options(&options, &mut diagnostics);
            assert!(diagnostics.ensure_no_errors().is_ok(), "{options}");
            assert_eq!(parsed.as_ref().map(|it| it.level), level, "{options}");
            assert_eq!(parsed.is_none_or(|it| it.stdout), stdout, "{options}");
        }
        for options in [
            json!({"level": "ERROR", "stdout": "yes"}),
            json!({"level": "ERROR", "format": "custom"}),
            json!({"level": "ERROR", "format": "custom", "custom_format": "%{text}"}),
        ] {
            let mut diagnostics = Diagnostics::default();
            parse_options(&options, &mut diagnostics);
            assert!(diagnostics.ensure_no_errors().is_err(), "{options}");
        }
    }
}
