//! Requests to the manager that served the page.

use super::model::AsyncAction;
use crate::pure::{format, precondition::ShownResource};
use gloo_net::http::{Method, RequestBuilder, Response};
use krakend_api::{CONFIRM_REMOVAL_HEADER, PROBLEM_CONTENT_TYPE, Problem, Session};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use web_sys::{RequestCache, RequestCredentials};

/// The header that accepts what a removal loses.
pub const REMOVAL_CONFIRMED: (&str, &str) = (CONFIRM_REMOVAL_HEADER, "true");

/// The reason why an API request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// Status 401: the session has expired or never existed.
    SignedOut(String),
    /// The manager responded with any other error status.
    Status {
        status: u16,
        detail: String,
        /// The full response body if it is a problem document, otherwise an empty default.
        problem: Box<Problem>,
    },
    /// No response was received.
    NoResponse,
    /// The response body does not match the API's schema.
    InvalidResponse,
}

impl RequestError {
    /// Returns the problem document of an error response.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Status { problem, .. } => Some(problem),
            _ => None,
        }
    }

    /// Whether the user's role forbids the request (403), so that retrying would not help.
    #[must_use]
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Status { status: 403, .. })
    }

    /// Whether the manager responded with 404.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Status { status: 404, .. })
    }

    /// Whether the manager has named the consequences of a removal, and awaits their confirmation.
    #[must_use]
    pub fn needs_confirmation(&self) -> bool {
        self.problem()
            .is_some_and(|problem| !problem.consequences.is_empty())
    }

    /// Returns a one-line error message for the user.
    #[must_use]
    pub fn message(&self) -> String {
        match self {
            Self::SignedOut(detail) if detail.is_empty() => "Your session has expired.".to_owned(),
            Self::SignedOut(detail) => detail.clone(),
            Self::Status {
                status,
                detail,
                problem,
            } => {
                if self.needs_confirmation() {
                    return format!(
                        "If you go ahead, {}. Press the button again to accept that.",
                        problem.consequences.join("; ")
                    );
                }
                if let Some(newer) = &problem.current {
                    return format!(
                        "{} published v{} in the meantime.",
                        newer.author, newer.number
                    );
                }
                if problem.kind.ends_with(":undeclared-loss") {
                    return "Tick each loss that you intend, or correct the draft.".to_owned();
                }
                let detail = problem.cause.as_ref().unwrap_or(detail);
                let mut message = if detail.is_empty() {
                    format!("The manager answered with status {status}")
                } else {
                    format::capitalize(detail)
                };
                if !message.ends_with(['.', '!', '?', ' ']) {
                    message.push('.');
                }
                message
            }
            Self::NoResponse => "No response from the manager.".to_owned(),
            Self::InvalidResponse => "Unexpected response from the manager.".to_owned(),
        }
    }
}

/// Fetches a resource and parses it as JSON.
///
/// # Errors
/// See [`RequestError`].
pub async fn get<T: DeserializeOwned>(path: &str) -> Result<T, RequestError> {
    parse(&send(Method::GET, path, None, &[]).await?)
}

/// Reads a resource as text.
///
/// # Errors
/// See [`RequestError`].
pub async fn get_text(path: &str) -> Result<String, RequestError> {
    send(Method::GET, path, None, &[]).await
}

/// Sends a write request and returns the response body, which may be empty. An idempotency key makes it harmless if the request
/// is resent.
///
/// # Errors
/// See [`RequestError`].
pub async fn write(
    method: Method,
    path: &str,
    body: Option<&str>,
    headers: &[(&str, &str)],
) -> Result<String, RequestError> {
    // Browsers resolve such a segment, even if it is escaped.
    if path
        .split(['/', '?'])
        .any(|segment| matches!(segment, "." | ".."))
    {
        return Err(RequestError::Status {
            status: 400,
            detail: "A name cannot be only dots. Choose another.".to_owned(),
            problem: Box::default(),
        });
    }
    let key = super::browser::idempotency_key();
    let mut all_headers = vec![("Idempotency-Key", key.as_str())];
    all_headers.extend_from_slice(headers);
    send(method, path, body, &all_headers).await
}

/// Like [`write`], for a form that replaces a resource. Lists have no ETags of their items, so this reads the resource again, and
/// makes the write conditional on that state.
///
/// # Errors
/// Also fails if the resource is no longer as the form has shown it.
pub async fn replace(
    method: Method,
    path: &str,
    body: Option<&str>,
    headers: &[(&str, &str)],
    shown: &ShownResource,
) -> Result<String, RequestError> {
    let response = fetch(Method::GET, path, None, &[]).await?;
    let etag = response.headers().get("etag");
    let stored = match read_body(response).await {
        Err(failure) if failure.is_not_found() => Value::Null,
        text => parse(&text?)?,
    };
    let Some(precondition) = shown.precondition(&stored, etag.as_deref()) else {
        return Err(RequestError::Status {
            status: 409,
            detail: "Somebody has changed this since you opened the form, so nothing was saved. Open it again.".to_owned(),
            problem: Box::default(),
        });
    };
    write(method, path, body, &[headers, &[precondition]].concat()).await
}

/// Returns an action that sends a write request, ignores the response body and yields `success_message` for the toast.
pub fn write_action(
    method: Method,
    path: String,
    body: Option<String>,
    success_message: String,
) -> AsyncAction {
    Arc::new(move || {
        let (method, path, body, success_message) = (
            method.clone(),
            path.clone(),
            body.clone(),
            success_message.clone(),
        );
        Box::pin(async move {
            write(method, &path, body.as_deref(), &[])
                .await
                .map(|_| success_message)
        })
    })
}

/// Whether the user has seen what a removal loses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Consequences {
    /// The prompt describes them.
    Shown,
    /// Only the manager knows them, so the first attempt fails with them, and the second accepts them.
    Unknown,
}

/// Like [`write_action`], for deleting a resource whose removal needs a confirmation.
pub fn removal_action(
    path: String,
    consequences: Consequences,
    success_message: String,
) -> AsyncAction {
    let is_confirmed = Arc::new(AtomicBool::new(consequences == Consequences::Shown));
    Arc::new(move || {
        let path = path.clone();
        let success_message = success_message.clone();
        let is_confirmed = is_confirmed.clone();
        Box::pin(async move {
            let confirmation = is_confirmed
                .load(Ordering::Relaxed)
                .then_some(REMOVAL_CONFIRMED);
            let response = write(Method::DELETE, &path, None, confirmation.as_slice()).await;
            if response
                .as_ref()
                .is_err_and(RequestError::needs_confirmation)
            {
                is_confirmed.store(true, Ordering::Relaxed);
            }
            response.map(|_| success_message)
        })
    })
}

/// Sends a POST request and parses the response as JSON.
///
/// # Errors
/// See [`RequestError`].
pub async fn post<T: DeserializeOwned>(path: &str, body: &str) -> Result<T, RequestError> {
    parse(&send(Method::POST, path, Some(body), &[]).await?)
}

/// Exchanges an access token, or a ticket from another manager, for this host's session.
///
/// # Errors
/// See [`RequestError`].
pub async fn sign_in(token: &str) -> Result<Session, RequestError> {
    let body = json!({ "token": token });
    post("/v1/session", &body.to_string()).await
}

/// Deletes a resource. The response has no body.
///
/// # Errors
/// See [`RequestError`].
pub async fn delete(path: &str) -> Result<(), RequestError> {
    send(Method::DELETE, path, None, &[]).await.map(|_| ())
}

/// Checks whether the manager is ready, which implies that it has a leader. This needs no session.
///
/// # Errors
/// The manager did not respond at all.
pub async fn ready() -> Result<bool, RequestError> {
    Ok(fetch(Method::GET, "/readyz", None, &[]).await?.ok())
}

/// Sends a request and returns the response body as text.
async fn send(
    method: Method,
    path: &str,
    body: Option<&str>,
    headers: &[(&str, &str)],
) -> Result<String, RequestError> {
    read_body(fetch(method, path, body, headers).await?).await
}

async fn read_body(response: Response) -> Result<String, RequestError> {
    if response.ok() {
        return response.text().await.map_err(|_| RequestError::NoResponse);
    }
    let problem = problem(&response).await.unwrap_or_default();
    let detail = problem.detail.clone();
    Err(match response.status() {
        401 => RequestError::SignedOut(detail),
        status => RequestError::Status {
            status,
            detail,
            problem: Box::new(problem),
        },
    })
}

async fn fetch(
    method: Method,
    path: &str,
    body: Option<&str>,
    headers: &[(&str, &str)],
) -> Result<Response, RequestError> {
    let mut request = RequestBuilder::new(path)
        .method(method)
        .credentials(RequestCredentials::SameOrigin)
        .cache(RequestCache::NoStore)
        // CSRF protection: a page from another origin cannot set this header unless the manager allows it.
        .header("X-Requested-With", "krakend-dashboard")
        .header("Accept", "application/json");
    for (name, value) in headers {
        request = request.header(name, value);
    }
    let request = match body {
        Some(body) => request
            .header("Content-Type", "application/json")
            .body(body),
        None => request.build(),
    };
    let request = request.map_err(|_| RequestError::NoResponse)?;
    request.send().await.map_err(|_| RequestError::NoResponse)
}

/// Parses a JSON response body.
///
/// # Errors
/// The body does not match the API's schema.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T, RequestError> {
    serde_json::from_str(text).map_err(|_| RequestError::InvalidResponse)
}

async fn problem(response: &Response) -> Option<Problem> {
    let content_type = response.headers().get("content-type")?;
    if !content_type.starts_with(PROBLEM_CONTENT_TYPE) {
        return None;
    }
    response.json().await.ok()
}
