use std::{fmt, path::PathBuf};

/// One setting that cannot hold, or a source that cannot be read.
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

/// All that was found wrong, one on each line. A program ends with 78.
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

/// What came up while settings were read. Reading goes on behind an error, so that all are told at once.
#[derive(Debug, Default)]
pub struct SettingsDiagnostics {
    pub errors: Vec<SettingsError>,
    /// Nothing to stop for.
    pub warnings: Vec<String>,
}

impl SettingsDiagnostics {
    /// A value, or what stands in for one that cannot hold.
    pub fn value_or_default<T: Default>(&mut self, result: Result<T, SettingsError>) -> T {
        result.unwrap_or_else(|error| {
            self.errors.push(error);
            T::default()
        })
    }

    /// The settings if nothing is wrong with them.
    ///
    /// # Errors
    /// All that is.
    pub fn finish<T>(self, settings: T) -> Result<T, InvalidSettingsError> {
        match self.errors.is_empty() {
            true => Ok(settings),
            false => Err(InvalidSettingsError(self.errors)),
        }
    }
}
