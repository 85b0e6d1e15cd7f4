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
pub struct WrongSettings(pub Vec<SettingsError>);

impl fmt::Display for WrongSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, error) in self.0.iter().enumerate() {
            let line_end = if at > 0 { "\n" } else { "" };
            write!(f, "{line_end}{error}")?;
        }
        Ok(())
    }
}

/// What came up while settings were read. Reading goes on behind an error, so that all are told at once.
#[derive(Debug, Default)]
pub struct Found {
    pub errors: Vec<SettingsError>,
    /// Nothing to stop for.
    pub warnings: Vec<String>,
}

impl Found {
    /// A value, or what stands in for one that cannot hold.
    pub fn take<T: Default>(&mut self, resolved: Result<T, SettingsError>) -> T {
        resolved.unwrap_or_else(|error| {
            self.errors.push(error);
            T::default()
        })
    }

    /// The settings if nothing is wrong with them.
    ///
    /// # Errors
    /// All that is.
    pub fn finish<T>(self, settings: T) -> Result<T, WrongSettings> {
        match self.errors.is_empty() {
            true => Ok(settings),
            false => Err(WrongSettings(self.errors)),
        }
    }
}
