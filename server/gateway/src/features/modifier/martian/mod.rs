//! `modifier/martian`: modifies the request to a backend, and the backend's response before it is decoded.
//!
//! The modifiers run as part of the backend call. An unsupported modifier is rejected with an error that names it.

mod apply;
mod parse;

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};
use regex::Regex;
use serde_json::Value;

use crate::exchange::NextProxy;
use crate::features::{BuildContext, Diagnostics, LayerBuildError};
use parse::ModifierError;

/// One modifier, with its scope: requests, responses or both.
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
    /// Stores the request's URL in a header, and copies that header to the response.
    Stash(HeaderName),
    SetBody {
        content_type: HeaderValue,
        body: Bytes,
    },
    SetStatus(StatusCode),
    /// Applies all of these modifiers in order.
    Group(Vec<MartianModifier>),
    /// Applies the first modifier if the condition holds, and the second otherwise.
    Filter(
        FilterCondition,
        Box<MartianModifier>,
        Option<Box<MartianModifier>>,
    ),
}

/// Components of a URL to set or match. Empty components are ignored.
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
    /// Always matches against the request's header, even when a response is being modified.
    HeaderMatches(HeaderName, Regex),
    /// Matches a query parameter by name and value. An empty value matches any value.
    Query(String, String),
    Url(UrlParts),
    UrlMatches(Regex),
}

/// The URL and headers sent to the backend, which conditions also need when the response is modified.
#[derive(Clone, Debug)]
pub struct BackendRequestHead {
    url: Uri,
    headers: HeaderMap,
}

/// A response extension with the body that replaces the backend's.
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

/// Only rejects unsupported modifiers. It adds no layer, because the backend call applies the modifiers: see
/// [`MartianModifier::for_backend`].
pub fn wrap(
    options: &Value,
    next: NextProxy,
    _: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    match MartianModifier::parse(options) {
        Err(ModifierError::Unsupported(reason)) => {
            Err(LayerBuildError::UnsupportedModifier(reason))
        }
        Ok(_) | Err(ModifierError::Invalid(_)) => Ok(next),
    }
}

impl MartianModifier {
    /// Returns the modifier that a backend configures, if it has a valid one.
    pub fn for_backend(backend: &crate::config::BackendConfig) -> Option<Arc<Self>> {
        let options = backend.extra.get("modifier/martian")?;
        Self::parse(options).ok().map(Arc::new)
    }
}
