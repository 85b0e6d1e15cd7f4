//! `modifier/martian`: changes to the request to a backend and to its answer, before that is decoded.
//!
//! The modifiers run where the backend is asked. What is not here is refused by its name.

mod apply;
mod parse;

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};
use regex::Regex;
use serde_json::Value;

use super::{BuildContext, Diagnostics};
use crate::engine::NextProxy;
use parse::ModifierError;

/// One modifier, with what it works on.
#[derive(Debug)]
pub struct MartianModifier {
    on_request: bool,
    on_response: bool,
    action: ModifierAction,
}

#[derive(Debug)]
enum ModifierAction {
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
    Group(Vec<MartianModifier>),
    /// The first where the condition holds, else the second.
    Filter(
        FilterCondition,
        Box<MartianModifier>,
        Option<Box<MartianModifier>>,
    ),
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
enum FilterCondition {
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
pub struct BackendRequestHead {
    url: Uri,
    headers: HeaderMap,
}

/// What an answer's body becomes.
#[derive(Clone, Debug)]
pub struct ReplacementBody(pub Bytes);

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    match MartianModifier::parse(options) {
        Ok(_) => {}
        Err(ModifierError::Invalid(reason)) => diagnostics.ignored(
            "",
            format!("KrakenD applies none of these modifiers: {reason}"),
        ),
        Err(ModifierError::Unsupported(reason)) => diagnostics.error("", reason),
    }
}

/// The modifiers are no layer: see [`Modifier::of`].
pub fn wrap(options: &Value, next: NextProxy, _: &BuildContext<'_>) -> Result<NextProxy, String> {
    match MartianModifier::parse(options) {
        Err(ModifierError::Unsupported(reason)) => Err(reason),
        Ok(_) | Err(ModifierError::Invalid(_)) => Ok(next),
    }
}

impl MartianModifier {
    /// What a backend's configuration asks for.
    pub fn for_backend(backend: &crate::config::BackendConfig) -> Option<Arc<Self>> {
        let options = backend.extra.get("modifier/martian")?;
        Self::parse(options).ok().map(Arc::new)
    }
}
