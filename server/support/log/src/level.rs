//! Parses log levels, and changes the level while the process runs.

use parking_lot::Mutex;
use tracing_subscriber::{EnvFilter, Registry, filter::LevelFilter, reload};

/// The maximum length of a level, or of a list of `target=level`.
const MAX_LEVEL_BYTES: usize = 1_000;

/// The hint in the error for an unknown level, which lists the valid values.
const ADVICE: &str =
    "use error, warn, info, debug, trace, KrakenD's level names, or a list of target=level";

/// The reason why a log level cannot be set. The current level stays in effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogLevelError {
    #[error("{0:?} is not a log level: {ADVICE}")]
    Unknown(String),
    #[error("this program does not write a log yet")]
    NotStarted,
}

impl LogLevelError {
    /// Advice on how to fix the error. It does not repeat the rejected level.
    pub fn advice(&self) -> String {
        match self {
            Self::Unknown(_) => ADVICE.into(),
            Self::NotStarted => self.to_string(),
        }
    }
}

/// Holds the current and the configured log level, and reloads the filter when the level changes.
pub struct LogLevelControl {
    directives: fn(&str) -> String,
    configured: String,
    current: Mutex<String>,
    handle: reload::Handle<EnvFilter, Registry>,
}

impl LogLevelControl {
    pub fn new(
        directives: fn(&str) -> String,
        level: &str,
        handle: reload::Handle<EnvFilter, Registry>,
    ) -> Self {
        Self {
            directives,
            configured: level.to_owned(),
            current: Mutex::new(level.to_owned()),
            handle,
        }
    }

    pub fn current(&self) -> String {
        let current = self.current.lock();
        current.clone()
    }

    pub fn set(&self, level: &str) -> Result<String, LogLevelError> {
        let level = match level.trim() {
            "" => self.configured.as_str(),
            level => level,
        };
        let level = parse_level(level)?;
        let filter = filter(self.directives, &level)?;
        let mut current = self.current.lock();
        self.handle
            .reload(filter)
            .map_err(|_| LogLevelError::NotStarted)?;
        current.clone_from(&level);
        Ok(level)
    }
}

/// Normalises a level or a list of `target=level` to the names that `tracing` uses. Also accepts upper case, and KrakenD's names
/// such as `WARNING` and `CRITICAL`.
///
/// # Errors
/// The text is neither a level nor such a list.
pub fn parse_level(text: &str) -> Result<String, LogLevelError> {
    let unknown = || LogLevelError::Unknown(text.chars().take(100).collect());
    if text.len() > MAX_LEVEL_BYTES {
        return Err(unknown());
    }
    // Validate every part, because `EnvFilter` would treat a misspelt level as a target for which everything is logged.
    let parts = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let parts = parts.map(|part| match part.rsplit_once('=') {
        Some((target, _)) if target.trim().is_empty() => None,
        Some((target, level)) => Some(format!("{}={}", target.trim(), parse_level_name(level)?)),
        None => parse_level_name(part),
    });
    let parts: Option<Vec<String>> = parts.collect();
    let parts = parts.filter(|it| !it.is_empty());
    Ok(parts.ok_or_else(unknown)?.join(","))
}

fn parse_level_name(name: &str) -> Option<String> {
    let name = name.trim().to_lowercase();
    Some(match name.as_str() {
        "critical" | "fatal" | "panic" | "err" => "error".into(),
        "warning" => "warn".into(),
        "notice" => "info".into(),
        // `LevelFilter` would parse an empty string as `error`.
        "" => return None,
        _ => name.parse::<LevelFilter>().ok()?.to_string(),
    })
}

/// Builds the filter. A plain level applies to the binary's own crates, through `directives`, because libraries log their
/// internals at `info`.
pub fn filter(directives: fn(&str) -> String, level: &str) -> Result<EnvFilter, LogLevelError> {
    let text = if level.contains([',', '=']) {
        level.to_owned()
    } else {
        directives(level)
    };
    EnvFilter::try_new(&text).map_err(|_| LogLevelError::Unknown(level.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test_directives(level: &str) -> String {
        format!("warn,own={level}")
    }

    #[test]
    fn a_level_and_a_list_are_taken_in_krakends_words_too_and_a_typing_error_is_refused() {
        for (level, expected) in [
            ("error", "error"),
            ("WARN", "warn"),
            ("WARNING", "warn"),
            ("CRITICAL", "error"),
            ("NOTICE", "info"),
            ("DEBUG", "debug"),
            (" info ", "info"),
            ("trace", "trace"),
            ("off", "off"),
            ("a=DEBUG, warning,", "a=debug,warn"),
            ("a::b=info", "a::b=info"),
        ] {
            assert_eq!(parse_level(level).as_deref(), Ok(expected), "{level}");
            assert!(filter(test_directives, expected).is_ok(), "{level}");
        }
        for level in ["debgu", "", ",", "a=debgu", "=debug", "info,debgu", "a="] {
            let error = parse_level(level).expect_err(level);
            assert!(error.to_string().contains("error, warn, info, debug"));
        }
    }

    #[test]
    fn a_level_changes_while_the_program_runs_and_back_to_the_settings() {
        let (_layer, handle) = reload::Layer::<EnvFilter, Registry>::new(EnvFilter::new("info"));
        let levels = LogLevelControl::new(test_directives, "info", handle.clone());
        assert_eq!(levels.set("debug"), Ok("debug".into()));
        let text = handle.with_current(ToString::to_string).expect("alive");
        assert!(text.contains("own=debug"), "{text}");
        assert!(levels.set("debgu").is_err());
        assert_eq!(levels.current(), "debug", "a refused one changes nothing");
        assert_eq!(levels.set("WARNING"), Ok("warn".into()));
        assert_eq!(levels.set(" "), Ok("info".into()));
        assert_eq!(levels.current(), "info");
    }
}
