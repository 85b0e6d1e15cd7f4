//! `backend/http`: what becomes of a backend's answer that is neither 200 nor 201.

use bytes::Bytes;
use http::{HeaderMap, StatusCode, header};
use serde_json::Value;

use super::{Notes, Options};
use crate::config::Backend;
use crate::engine::{Answer, CallError, Refusal, error_details};

const NAMESPACE: &str = "backend/http";
const DETAILS: &str = "return_error_details";
const CODE: &str = "return_error_code";

/// What is told of a backend's error.
#[derive(Debug, PartialEq, Eq)]
pub enum OnError {
    /// Nothing but that there was one.
    Hide,
    /// The client gets the backend's status, and its text where the router returns errors.
    Code,
    /// A member of the answer that is named after the backend holds status and text.
    Details(String),
}

pub fn check(options: &Value, notes: &mut Notes) {
    let mut options = Options::new(options, notes);
    let details = options.text(DETAILS);
    if options.flag(CODE) && !details.is_empty() {
        let message =
            "return_error_code has no effect together with return_error_details; remove one";
        options.warn(CODE, message);
    }
    options.end();
}

impl OnError {
    pub fn of(backend: &Backend) -> Self {
        let Some(options) = backend.extra.get(NAMESPACE) else {
            return OnError::Hide;
        };
        match (options.get(DETAILS), options.get(CODE)) {
            (Some(Value::String(name)), _) if !name.is_empty() => OnError::Details(name.clone()),
            (None, Some(Value::Bool(true))) => OnError::Code,
            _ => OnError::Hide,
        }
    }

    /// What the endpoint gets. `asked` says which request it was.
    pub fn answer(
        &self,
        (status, headers): (StatusCode, &HeaderMap),
        body: &Bytes,
        asked: impl FnOnce() -> String,
    ) -> Result<Answer, CallError> {
        let content_type = headers.get(header::CONTENT_TYPE);
        let text = || String::from_utf8_lossy(body);
        match self {
            OnError::Hide => Err(CallError::Status {
                status,
                asked: asked(),
            }),
            OnError::Code => {
                let mut refusal = Refusal::new(status, text().into_owned());
                refusal.content_type = content_type.cloned();
                Err(CallError::Refused(Box::new(refusal)))
            }
            OnError::Details(name) => {
                let encoding = content_type.map_or(&b""[..], |it| it.as_bytes());
                let details = error_details::member(name, status, body, encoding);
                let mut answer = Answer::of(details);
                answer.is_complete = false;
                Ok(answer)
            }
        }
    }
}
