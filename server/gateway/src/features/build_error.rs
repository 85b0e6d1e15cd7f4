//! The errors of building a layer from its options.

use super::auth::keys::{KeyError, KeySourceError};
use super::modifier::lua::ScriptLoadError;

/// The reason why a layer cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum LayerBuildError {
    #[error("{0}")]
    InvalidOptions(String),
    #[error("{0}")]
    InvalidRule(String),
    #[error("{0}")]
    InvalidSchema(String),
    #[error("{0}")]
    UnsupportedModifier(String),
    #[error("it has no algorithm")]
    NoAlgorithm,
    #[error("its file has no key {0:?}")]
    NoSigningKey(String),
    #[error("the query in {path} cannot be read: {error}")]
    UnreadableQuery { path: String, error: std::io::Error },
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    KeySource(#[from] KeySourceError),
    #[error(transparent)]
    Script(#[from] ScriptLoadError),
}

/// A [`LayerBuildError`] with the namespace of the feature that failed.
#[derive(Debug, thiserror::Error)]
#[error("{namespace}: {reason}")]
pub struct FeatureError {
    pub namespace: &'static str,
    pub reason: LayerBuildError,
}
