//! The errors of loading a script, before it runs.

/// The reason why a script cannot be read or compiled.
#[derive(Debug, thiserror::Error)]
pub enum ScriptLoadError {
    #[error("the script {file:?} cannot be read: {error}")]
    Unreadable { file: String, error: std::io::Error },
    #[error("the md5 of {file:?} is {actual}, not {expected}")]
    Checksum {
        file: String,
        actual: String,
        expected: String,
    },
    #[error("{section} is not valid Lua: {message}")]
    Syntax { section: String, message: String },
    #[error("{0}")]
    VmCreation(String),
}
