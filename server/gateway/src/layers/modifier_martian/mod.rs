//! `modifier/martian`: changes to the request to a backend and to its answer, before that is decoded.
//!
//! The modifiers run where the backend is asked. What is not here is refused by its name.

mod apply;
mod read;

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};
use regex::Regex;
use serde_json::Value;

use super::{Notes, Place};
use crate::engine::NextProxy;
use read::ModifierError;

/// One modifier, with what it works on.
#[derive(Debug)]
pub struct Modifier {
    on_request: bool,
    on_answer: bool,
    step: Step,
}

#[derive(Debug)]
enum Step {
    SetHeader(HeaderName, HeaderValue),
    AddHeader(HeaderName, HeaderValue),
    CopyHeader {
        from: HeaderName,
        to: HeaderName,
    },
    DropHeaders(Vec<HeaderName>),
    /// Sets the header to a random UUID, unless it has a value.
    SetId(HeaderName),
    SetQuery(String, String),
    SetUrl(UrlParts),
    SetPort(u16),
    /// Keeps the address in a header.
    Stash(HeaderName),
    SetBody {
        content_type: HeaderValue,
        body: Bytes,
    },
    SetStatus(StatusCode),
    /// All of them, in this order.
    Group(Vec<Modifier>),
    /// The first where the condition holds, else the second.
    Filter(Condition, Box<Modifier>, Option<Box<Modifier>>),
}

/// Parts of an address; empty ones are not meant.
#[derive(Debug)]
struct UrlParts {
    scheme: String,
    host: String,
    path: String,
    query: String,
}

#[derive(Debug)]
enum Condition {
    Header(HeaderName, String),
    /// Of the request in any case.
    HeaderMatches(HeaderName, Regex),
    /// With any value where it is empty.
    Query(String, String),
    Url(UrlParts),
    UrlMatches(Regex),
}

/// What was sent: conditions for the answer ask about it.
#[derive(Clone, Debug)]
pub struct Sent {
    url: Uri,
    headers: HeaderMap,
}

/// What an answer's body becomes.
#[derive(Clone, Debug)]
pub struct NewBody(pub Bytes);

pub fn check(options: &Value, notes: &mut Notes) {
    match Modifier::read(options) {
        Ok(_) => {}
        Err(ModifierError::Invalid(why)) => notes.ignored(
            "",
            format!("KrakenD applies none of these modifiers: {why}"),
        ),
        Err(ModifierError::Unsupported(why)) => notes.error("", why),
    }
}

/// The modifiers are no layer: see [`Modifier::of`].
pub fn wrap(options: &Value, next: NextProxy, _: &Place<'_>) -> Result<NextProxy, String> {
    match Modifier::read(options) {
        Err(ModifierError::Unsupported(why)) => Err(why),
        Ok(_) | Err(ModifierError::Invalid(_)) => Ok(next),
    }
}

impl Modifier {
    /// What a backend's configuration asks for.
    pub fn of(backend: &crate::config::Backend) -> Option<Arc<Self>> {
        let options = backend.extra.get("modifier/martian")?;
        Self::read(options).ok().map(Arc::new)
    }
}
