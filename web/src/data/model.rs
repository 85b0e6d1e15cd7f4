//! The types of the values in the store's signals.

use std::pin::Pin;
use std::sync::Arc;

use krakend_api::{RolloutProgress, Session};
use serde::Deserialize;

use super::api::RequestError;

/// Whether the user is signed in, and with which session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginState {
    /// The session has not been checked yet.
    Unknown,
    SignedOut,
    SignedIn(Session),
}

/// The state of the event stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventStreamState {
    Connecting,
    Live,
    /// The stream is interrupted. `last_message_ms` is the time of its last message, on the manager's clock.
    Reconnecting {
        last_message_ms: i64,
    },
}

/// A value fetched from the manager, and the error if the latest fetch failed.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteData<T> {
    pub value: Option<T>,
    pub failure: Option<RequestError>,
}

impl<T> RemoteData<T> {
    /// Returns the error only if there is no value to show. A stale value takes precedence over an error.
    pub fn load_error(&self) -> Option<&RequestError> {
        self.failure.as_ref().filter(|_| self.value.is_none())
    }

    /// Wraps a value that was just fetched successfully.
    pub const fn loaded(value: T) -> Self {
        Self {
            value: Some(value),
            failure: None,
        }
    }
}

impl<T> Default for RemoteData<T> {
    fn default() -> Self {
        Self {
            value: None,
            failure: None,
        }
    }
}

/// The newest version without its document.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct NewestVersion {
    pub number: u64,
    pub digest: String,
    pub author: String,
    pub message: String,
    pub published_at: String,
    pub rollout: RolloutProgress,
}

/// The content of a confirmation dialog, and the action that it guards.
#[derive(Clone)]
pub struct ConfirmPrompt {
    pub title: String,
    /// The paragraphs that describe the effects, each as a bold lead and the remaining text.
    pub consequences: Vec<(String, String)>,
    /// The text that the user must type to confirm an irreversible action.
    pub required_input: Option<String>,
    pub cancel_label: String,
    pub confirm_label: String,
    /// Whether the dialog is styled as a warning. False for a harmless decision.
    pub dangerous: bool,
    pub run: AsyncAction,
}

/// An action that the user triggers. On success it yields the message for the toast.
pub type AsyncAction =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Result<String, RequestError>>>> + Send + Sync>;

/// Another manager that responds while the one that served the page does not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailoverTarget {
    pub name: String,
    /// The URL of the current page at that manager.
    pub url: String,
}

/// A short notification at the bottom of the screen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToastMessage {
    pub text: String,
    pub failed: bool,
}
