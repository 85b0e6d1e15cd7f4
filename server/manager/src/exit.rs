//! Reasons for which a manager ends in a special way.

/// Settings that turned out wrong once they were used: the process ends with 78.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StartupSettingsError(pub String);

/// Files of this manager are damaged and nobody can give back what they held: the process ends with 74.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct DamagedFilesError(pub String);

/// The manager stopped cleanly and is to begin anew: the program takes its own place.
#[derive(Debug, thiserror::Error)]
#[error("this manager must restart")]
pub struct RestartRequiredError;
