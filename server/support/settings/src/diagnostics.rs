//! Collects the errors and warnings that occur while settings are read.

use std::{fmt, path::PathBuf};

/// One invalid setting, or a source of settings that cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("the settings file {} cannot be read: {source}", path.display())]
    Unreadable {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("the settings file {} is invalid: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("the environment variable {name} is invalid: {reason}")]
    Environment { name: String, reason: String },
    #[error("{key} is {value:?}: {reason}")]
    Value {
        key: &'static str,
        value: String,
        reason: String,
    },
}

/// All errors in the settings, displayed one per line. The process exits with status 78 (`EX_CONFIG`).
#[derive(Debug, thiserror::Error)]
pub struct InvalidSettingsError(pub Vec<SettingsError>);

impl fmt::Display for InvalidSettingsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.0.iter().enumerate() {
            let separator = if index > 0 { "\n" } else { "" };
            write!(f, "{separator}{error}")?;
        }
        Ok(())
    }
}

/// The errors and warnings from reading the settings. Reading continues after an error, so that all errors are reported at once.
#[derive(Debug, Default)]
pub struct SettingsDiagnostics {
    pub errors: Vec<SettingsError>,
    /// Problems that do not prevent the process from starting.
    pub warnings: Vec<String>,
}

impl SettingsDiagnostics {
    /// Returns the value, or records the error and returns the default as a placeholder.
    pub fn value_or_default<T: Default>(&mut self, result: Result<T, SettingsError>) -> T {
        result.unwrap_or_else(|error| {
            self.errors.push(error);
            T::default()
        })
    }

    /// Returns the settings if no error was recorded.
    ///
    /// # Errors
    /// Returns all recorded errors.
    pub fn finish<T>(self, settings: T) -> Result<T, InvalidSettingsError> {
        if self.errors.is_empty() {
            Ok(settings)
        } else {
            Err(InvalidSettingsError(self.errors))
        }
    }
}
