//! The errors of resolving a version on a node, and of reversing that for an edited copy.

use std::collections::BTreeMap;

use crate::{FlexibleConfigError, redact_secrets};

/// Why a node cannot resolve a version. A list of problems has one on each line.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("cannot read {file}: {reason}")]
    UnreadableTemplate { file: String, reason: String },
    #[error(transparent)]
    Template(#[from] FlexibleConfigError),
    #[error("{0}")]
    UnusableVariables(String),
    #[error("{0}")]
    MissingInputs(String),
    #[error("{0}")]
    InvalidRendering(String),
    #[error("{0}")]
    MissingProtections(String),
}

impl ResolveError {
    /// Redacts `secrets` in the messages that may quote a rendered document.
    pub(crate) fn redacted(mut self, secrets: &BTreeMap<String, String>) -> Self {
        match &mut self {
            Self::UnusableVariables(text)
            | Self::MissingInputs(text)
            | Self::InvalidRendering(text)
            | Self::MissingProtections(text) => {
                *text = redact_secrets(std::mem::take(text), secrets);
            }
            Self::Json(_) | Self::UnreadableTemplate { .. } | Self::Template(_) => {}
        }
        self
    }
}

/// Why an edited document cannot be turned back into a version's document.
#[derive(Debug, thiserror::Error)]
pub enum RestoreReferencesError {
    #[error(
        "this node rendered its file from the version's template, so the edit cannot be adopted: make it in the template (`config export --dir DIR`), and publish that"
    )]
    RenderedOnNode,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}
