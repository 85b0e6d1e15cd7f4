//! Changes a resource that the API replaces as a whole, so that a command retains the settings that
//! it does not name. The write is conditional, so that it does not undo a concurrent change either.

use anyhow::Context;
use http::{Method, StatusCode, header::ETAG};
use http_body_util::BodyExt;

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    client::{ApiClient, ApiRequest},
    removal::RemovalConfirmation,
    response_error::{ApiResponseError, has_status},
};

/// Each conflict means that another writer has succeeded, so a few attempts suffice.
const MAX_ATTEMPTS: u32 = 5;

pub struct StoredResource<T> {
    pub value: Option<T>,
    /// The header that lets a write pass only while the resource is unchanged.
    precondition: Option<(&'static str, String)>,
}

/// Replaces the resource at `path` with what `change` makes of it, and returns the response's body.
pub async fn update<T: DeserializeOwned, B: Serialize>(
    client: &ApiClient,
    path: &str,
    change: impl Fn(Option<T>) -> anyhow::Result<B>,
) -> anyhow::Result<Vec<u8>> {
    update_with(client, path, HiddenSettings::Reset, change).await
}

/// The treatment of settings that no GET shows, such as CA certificates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HiddenSettings {
    Retain,
    Reset,
}

/// Like [`update`], for a resource with hidden settings.
pub async fn update_with<T: DeserializeOwned, B: Serialize>(
    client: &ApiClient,
    path: &str,
    hidden: HiddenSettings,
    change: impl Fn(Option<T>) -> anyhow::Result<B>,
) -> anyhow::Result<Vec<u8>> {
    replace(client, path, hidden, RemovalConfirmation::default(), change).await
}

/// Like [`update`], for a change that can remove a part of the resource.
pub async fn update_confirmed<T: DeserializeOwned, B: Serialize>(
    client: &ApiClient,
    path: &str,
    confirmation: RemovalConfirmation,
    change: impl Fn(Option<T>) -> anyhow::Result<B>,
) -> anyhow::Result<Vec<u8>> {
    replace(client, path, HiddenSettings::Reset, confirmation, change).await
}

async fn replace<T: DeserializeOwned, B: Serialize>(
    client: &ApiClient,
    path: &str,
    hidden: HiddenSettings,
    confirmation: RemovalConfirmation,
    change: impl Fn(Option<T>) -> anyhow::Result<B>,
) -> anyhow::Result<Vec<u8>> {
    let mut attempt = 1;
    loop {
        let stored = read(client, path).await?;
        let retains = hidden == HiddenSettings::Retain && stored.value.is_some();
        let query = if retains { "?retain=true" } else { "" };
        let body = serde_json::to_value(change(stored.value)?)?;
        let put = || ApiRequest {
            method: Method::PUT,
            ..ApiRequest::post(format!("{path}{query}"), &body)
        };
        let conditional = || {
            let mut request = put();
            request.headers.extend(stored.precondition.clone());
            request
        };
        match confirmation.send(client, conditional).await {
            Err(error) if has_kind(&error, "stale-resource") && attempt < MAX_ATTEMPTS => {
                attempt += 1
            }
            result => return result,
        }
    }
}

pub async fn read<T: DeserializeOwned>(
    client: &ApiClient,
    path: &str,
) -> anyhow::Result<StoredResource<T>> {
    let absent = StoredResource {
        value: None,
        precondition: Some(("if-none-match", "*".into())),
    };
    let request = ApiRequest {
        path: path.into(),
        ..ApiRequest::default()
    };
    let response = match client.open_stream(&request).await {
        Ok(response) => response,
        Err(error) if has_status(&error, StatusCode::NOT_FOUND) => return Ok(absent),
        Err(error) => return Err(error),
    };
    let etag = response
        .headers()
        .get(ETAG)
        .and_then(|etag| etag.to_str().ok());
    let precondition = etag.map(|etag| ("if-match", etag.to_owned()));
    let read_body = async {
        let body = tokio::time::timeout(request.timeout, response.into_body().collect()).await??;
        anyhow::Ok(serde_json::from_slice::<T>(&body.to_bytes())?)
    };
    let value = read_body
        .await
        .with_context(|| format!("reading {path} failed, so nothing was changed"))?;

    Ok(StoredResource {
        value: Some(value),
        precondition,
    })
}

fn has_kind(error: &anyhow::Error, kind: &str) -> bool {
    let response = error.downcast_ref::<ApiResponseError>();
    response.is_some_and(|response| response.kind() == kind)
}

#[cfg(test)]
mod tests {
    use krakend_api as api;
    use serde_json::json;

    use super::*;
    use crate::test_support::recording_manager;

    fn conflict(kind: &str) -> (&'static str, String) {
        let problem =
            json!({"type": format!("urn:x:{kind}"), "title": "", "status": 409, "detail": ""});
        ("409 Conflict", problem.to_string())
    }

    /// Allows trials, and returns the requests.
    async fn allow_trials(responses: Vec<(&'static str, String)>) -> Vec<String> {
        let (client, requests) = recording_manager(responses, str::to_owned).await;
        let change = |stored: Option<api::Enforcement>| {
            Ok(api::Enforcement {
                allow_trials: true,
                ..stored.unwrap_or_default()
            })
        };
        update_with(&client, "/e", HiddenSettings::Retain, change)
            .await
            .expect("updated");
        requests.try_iter().collect()
    }

    #[tokio::test]
    async fn a_concurrent_change_is_read_again_and_retained() {
        let requests = allow_trials(vec![
            ("404 Not Found", String::new()),
            conflict("stale-resource"),
            ("200 OK\r\netag: \"b\"", r#"{"second_person": true}"#.into()),
            ("200 OK", String::new()),
        ])
        .await;
        assert!(requests[1].contains("if-none-match: *"), "{requests:?}");
        assert!(requests[3].contains("if-match: \"b\""), "{requests:?}");
        assert!(
            requests[3].contains(r#""second_person":true"#),
            "{requests:?}"
        );
    }
}
