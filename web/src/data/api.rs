//! Requests to the manager that served the page.

use super::model::AsyncAction;
use crate::pure::format;
use gloo_net::http::{Method, RequestBuilder, Response};
use krakend_api::{PROBLEM_CONTENT_TYPE, Problem, Session};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::sync::Arc;
use web_sys::{RequestCache, RequestCredentials};

/// Why a request gave no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// 401: the session is over or was never there.
    SignedOut(String),
    /// The manager answered something else.
    Status {
        status: u16,
        detail: String,
        /// All of the answer, where it is a problem document.
        problem: Box<Problem>,
    },
    /// No answer.
    NoResponse,
    /// An answer that is not what the API promises.
    InvalidResponse,
}

impl RequestError {
    /// The problem document of the answer, if it was one.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Status { problem, .. } => Some(problem),
            _ => None,
        }
    }

    /// True where the reader's role does not allow it: asking again would not help.
    #[must_use]
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Status { status: 403, .. })
    }

    /// True where the manager knows nothing by that name.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Status { status: 404, .. })
    }

    /// One line for people.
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
                if let Some(newer) = &problem.current {
                    return format!(
                        "{} published v{} in the meantime.",
                        newer.author, newer.number
                    );
                }
                let mut message = match detail.is_empty() {
                    true => format!("The manager answered with status {status}"),
                    false => format::capitalize(detail),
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

/// Reads a resource.
///
/// # Errors
/// See [`Failure`].
pub async fn get<T: DeserializeOwned>(path: &str) -> Result<T, RequestError> {
    parse(&send(Method::GET, path, None, &[]).await?)
}

/// Reads a resource as text.
///
/// # Errors
/// See [`Failure`].
pub async fn get_text(path: &str) -> Result<String, RequestError> {
    send(Method::GET, path, None, &[]).await
}

/// Changes something; the answer as text, empty where it has no body. The same key makes a repetition harmless.
///
/// # Errors
/// See [`Failure`].
pub async fn write(
    method: Method,
    path: &str,
    body: Option<&str>,
    headers: &[(&str, &str)],
) -> Result<String, RequestError> {
    let key = super::browser::idempotency_key();
    let mut all_headers = vec![("Idempotency-Key", key.as_str())];
    all_headers.extend_from_slice(headers);
    send(method, path, body, &all_headers).await
}

/// A change whose answer tells nothing; `done` is what is said afterwards.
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

/// Sends a body and reads the answer.
///
/// # Errors
/// See [`Failure`].
pub async fn post<T: DeserializeOwned>(path: &str, body: &str) -> Result<T, RequestError> {
    parse(&send(Method::POST, path, Some(body), &[]).await?)
}

/// Exchanges an access token, or a ticket from another manager, for this host's session.
///
/// # Errors
/// See [`Failure`].
pub async fn sign_in(token: &str) -> Result<Session, RequestError> {
    let body = json!({ "token": token });
    post("/v1/session", &body.to_string()).await
}

/// Deletes a resource; the answer has no body.
///
/// # Errors
/// See [`Failure`].
pub async fn delete(path: &str) -> Result<(), RequestError> {
    send(Method::DELETE, path, None, &[]).await.map(|_| ())
}

/// Asks whether the manager is ready, which it tells without a session: it has a leader then.
///
/// # Errors
/// Only when it does not answer at all.
pub async fn ready() -> Result<bool, RequestError> {
    Ok(fetch(Method::GET, "/readyz", None, &[]).await?.ok())
}

/// Sends a request and gives the answer's text.
async fn send(
    method: Method,
    path: &str,
    body: Option<&str>,
    headers: &[(&str, &str)],
) -> Result<String, RequestError> {
    let response = fetch(method, path, body, headers).await?;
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
        // A page of another site cannot set this header without the manager's leave.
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

/// Reads a value out of text.
///
/// # Errors
/// It is not what the API promises.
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
