//! Handlers for a fleet's external checks. Only admins may set them, because the leader sends requests to whatever URL a check
//! names.

use axum::{body::Bytes, extract::Query, http::Uri, response::Response};
use krakend_api as api;
use krakend_domain::{CheckKind, Command, ExternalCheck, ResourceKey, is_label_key};

use super::options::bad_policy;
use crate::{
    external_check,
    http::{
        body::parse_json_object,
        handlers::retain::RetainQuery,
        openapi::common,
        path::FleetItemPath,
        problem::ApiError,
        resource::{ResourceRead, WriteRequest},
    },
};

pub fn to_api_check(name: &str, check: &ExternalCheck) -> api::ExternalCheck {
    let origin = || {
        let uri: Uri = check.url.parse().ok()?;
        Some(format!("{}://{}", uri.scheme_str()?, uri.authority()?))
    };
    let (kind, query, min, max) = match &check.kind {
        CheckKind::Prometheus { query, min, max } => {
            ("prometheus", Some(query.clone()), *min, *max)
        }
        CheckKind::Webhook => ("webhook", None, None, None),
    };
    api::ExternalCheck {
        name: name.into(),
        kind: kind.into(),
        url: origin().unwrap_or_default(),
        query,
        min,
        max,
        has_authorization: check.authorization.is_some(),
        headers: check.headers.keys().cloned().collect(),
        reject_warnings: check.rejects_warnings,
    }
}

fn retain_hidden(request: &mut api::ExternalCheckRequest, stored: &ExternalCheck) {
    request.ca_pem = request.ca_pem.take().or_else(|| stored.ca_pem.clone());
    // Another server must not get this one's credentials.
    if !external_check::validate(request.clone()).is_ok_and(|check| check.url == stored.url) {
        return;
    }
    if let Some(authorization) = &stored.authorization {
        request
            .authorization
            .get_or_insert_with(|| authorization.0.clone());
    }
    for (name, value) in &stored.headers {
        if !request
            .headers
            .keys()
            .any(|given| given.trim().eq_ignore_ascii_case(name))
        {
            request.headers.insert(name.clone(), value.0.clone());
        }
    }
}

/// Add or replace an external check
///
/// The leader runs the check during each verification window of the fleet's staged rollouts, including one that is in progress.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy/checks/{name}",
    operation_id = "set_external_check",
    params(common::Fleet, ("name" = String, Path, example = "payments"), RetainQuery, common::Update),
    request_body(content = api::ExternalCheckRequest),
    responses((status = 204, description = "The check is stored")),
)]
pub async fn set(
    FleetItemPath(fleet, name): FleetItemPath,
    Query(query): Query<RetainQuery>,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    if !is_label_key(&name) {
        let text = "a check's name has 1 to 63 letters, digits, dots, hyphens or underscores";
        return Err(bad_policy(text));
    }
    let expected_shape = "{\"prometheus\", \"query\", \"min\"?, \"max\"?} or {\"webhook\"}";
    let mut request = parse_json_object(&body, expected_shape)?;
    if query.retain {
        let state = write.view().await?.state;
        if let Some(stored) = state.fleet_judge(&fleet).checks.get(&name) {
            retain_hidden(&mut request, stored);
        }
    }
    let check = external_check::validate(request).map_err(|error| bad_policy(error.to_string()))?;
    let command = Command::SetExternalCheck {
        fleet: fleet.clone(),
        name: name.clone(),
        check: Some(Box::new(check)),
        by: write.author(),
    };
    let written = write
        .set(ResourceKey::Check(fleet, name), &body, command)
        .await?;
    Ok(written.no_content())
}

/// Remove an external check
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/policy/checks/{name}",
    operation_id = "remove_external_check",
    params(common::Fleet, ("name" = String, Path, example = "payments"), common::Update, common::ConfirmRemoval),
    responses((status = 204, description = "The check is removed, or did not exist")),
)]
pub async fn remove(
    FleetItemPath(fleet, name): FleetItemPath,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    let command = Command::SetExternalCheck {
        fleet: fleet.clone(),
        name: name.clone(),
        check: None,
        by: write.author(),
    };
    write.remove(ResourceKey::Check(fleet, name), command).await
}

/// Get an external check, without its secrets
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/policy/checks/{name}",
    operation_id = "get_external_check",
    params(common::Fleet, ("name" = String, Path, example = "payments"), common::Read),
    responses((status = 200, body = api::ExternalCheck)),
)]
pub async fn show(
    FleetItemPath(fleet, name): FleetItemPath,
    read: ResourceRead,
) -> Result<Response, ApiError> {
    read.show(ResourceKey::Check(fleet.clone(), name.clone()), |state| {
        let check = state.fleet_judge(&fleet).checks.get(&name)?;
        Some(to_api_check(&name, check))
    })
    .await
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn request(body: Value) -> api::ExternalCheckRequest {
        serde_json::from_value(body).expect("a request")
    }

    #[test]
    fn credentials_are_retained_only_for_their_url_and_the_authority_always() {
        let body = json!({"webhook": "https://a/", "authorization": "t", "headers": {"x-a": "1", "x-b": "2"}});
        let mut stored = external_check::validate(request(body)).expect("a check");
        let mut same = request(json!({"webhook": "https://a/", "headers": {"X-B": "3"}}));
        retain_hidden(&mut same, &stored);
        assert_eq!(same.authorization.as_deref(), Some("Bearer t"));
        assert_eq!(json!(same.headers), json!({"x-a": "1", "X-B": "3"}));

        let mut other = request(json!({"webhook": "https://b/"}));
        retain_hidden(&mut other, &stored);
        assert!(other.authorization.is_none() && other.headers.is_empty());

        stored.ca_pem = Some("pinned".into());
        retain_hidden(&mut other, &stored);
        assert_eq!(other.ca_pem, stored.ca_pem);
    }
}
