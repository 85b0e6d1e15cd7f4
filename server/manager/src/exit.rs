//! Errors that make the manager exit with a specific code, or restart.

/// A setting turned out to be invalid when it was used. The process exits with code 78.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StartupSettingsError(pub String);

/// This manager's files are damaged and no peer can restore their content. The process exits with code 74.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct DamagedFilesError(pub String);

/// The manager stopped cleanly and must restart. The process re-executes itself.
#[derive(Debug, thiserror::Error)]
#[error("this manager must restart")]
pub struct RestartRequiredError;
