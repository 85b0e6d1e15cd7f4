//! Explains the errors of a manager that is older than this program.

use http::StatusCode;

use crate::client::{ApiClient, ApiRequest};
use crate::response_error::ApiResponseError;

const OWN_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Adds the manager's version to an error that may mean a path, field or value that it lacks.
pub async fn explain(client: &ApiClient, mut error: anyhow::Error) -> anyhow::Error {
    if let Some(response) = error.downcast_mut::<ApiResponseError>()
        && (response.is_unknown_route() || response.status == StatusCode::BAD_REQUEST)
        && let Some(version) = manager_version(client).await
        && is_older(&version, OWN_VERSION)
    {
        response.problem.detail += &format!(
            "\nThe manager has version {version}, and this program {OWN_VERSION}: if the command or flag is new, upgrade the managers"
        );
    }
    error
}

/// Whether the manager has the release before this program's.
pub async fn is_previous_release(client: &ApiClient) -> bool {
    let version = manager_version(client).await;
    version.is_some_and(|version| is_older(&version, OWN_VERSION))
}

async fn manager_version(client: &ApiClient) -> Option<String> {
    let request = ApiRequest {
        path: "/v1/openapi.json".into(),
        ..ApiRequest::default()
    };
    let token = client.token().await.ok()?;
    let body = client.send_with_failover(&request, token.as_deref()).await;
    let description: serde_json::Value = serde_json::from_slice(&body.ok()?).ok()?;
    Some(description["info"]["version"].as_str()?.to_owned())
}

fn is_older(version: &str, other: &str) -> bool {
    let numbers = |version: &str| -> Option<Vec<u64>> {
        let parts = version.split('.').take(2);
        parts.map(|part| part.parse().ok()).collect()
    };
    matches!((numbers(version), numbers(other)), (Some(first), Some(second)) if first < second)
}
