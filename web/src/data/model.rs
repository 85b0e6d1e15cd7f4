//! What the signals hold.

use std::pin::Pin;
use std::sync::Arc;

use krakend_api::{RolloutProgress, Session};
use serde::Deserialize;

use super::api::RequestError;

/// Who is signed in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginState {
    /// Not asked yet.
    Unknown,
    SignedOut,
    SignedIn(Session),
}

/// The state of the event stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventStreamState {
    Connecting,
    Live,
    /// Since when nothing was heard, on the manager's clock.
    Reconnecting {
        last_message_ms: i64,
    },
}

/// A value from the manager, and why its newest reading failed.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteData<T> {
    pub value: Option<T>,
    pub failure: Option<RequestError>,
}

impl<T> RemoteData<T> {
    /// Why there is nothing to show. Old data stays, so there is none while there is a value.
    pub fn load_error(&self) -> Option<&RequestError> {
        self.failure.as_ref().filter(|_| self.value.is_none())
    }

    /// A value that has just come.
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

/// A question before something that matters.
#[derive(Clone)]
pub struct ConfirmPrompt {
    pub title: String,
    /// What follows: the part in bold, then the rest.
    pub consequences: Vec<(String, String)>,
    /// What must be typed, for what cannot be undone.
    pub required_input: Option<String>,
    pub cancel_label: String,
    pub confirm_label: String,
    /// False for what is only a decision.
    pub dangerous: bool,
    pub run: AsyncAction,
}

/// Does it; the sentence for the toast.
pub type AsyncAction =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Result<String, RequestError>>>> + Send + Sync>;

/// Another manager that answers while the page's own does not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailoverTarget {
    pub name: String,
    /// Of the same page.
    pub url: String,
}

/// A short message at the bottom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToastMessage {
    pub text: String,
    pub failed: bool,
}
