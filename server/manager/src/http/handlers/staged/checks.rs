//! Handlers for a fleet's external checks. Only admins may set them, because the leader sends requests to whatever URL a check
//! names.

use axum::{body::Bytes, http::Uri, response::Response};
use krakend_api as api;
use krakend_domain::{CheckKind, ClusterState, Edit, ExternalCheck, ResourceKey};

use super::options::bad_policy;
use crate::{
    external_check,
    http::{
        handlers::retain::RetainQuery,
        kind::{FLEET, Kind, KindRead, KindWrite, NAME, ResourceId, ViewContext, WriteBack},
        openapi::common,
        problem::ApiError,
    },
};

pub struct ExternalCheckKind;

impl Kind for ExternalCheckKind {
    type Spec = api::ExternalCheckRequest;
    type View = api::ExternalCheck;

    const PLACE: &'static [&'static str] = &["fleets", FLEET, "checks", NAME];
    const WRITE_BACK: Option<WriteBack<Self::View>> = Some(WriteBack {
        marker: "name",
        fixed: &["kind", "url", "has_authorization", "headers"],
        edits: |state, id, view| {
            let spec = api::ExternalCheckRequest {
                query: view.query,
                min: view.min,
                max: view.max,
                reject_warnings: view.reject_warnings,
                ..Self::stored(state, &id).unwrap_or_default()
            };
            Ok(vec![Self::edit(state, id, spec)?])
        },
    });

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::Check(id.fleet, id.name)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        let check = state.fleet_judge(&id.fleet).checks.get(&id.name)?;
        let headers = check.headers.iter();
        let mut spec = api::ExternalCheckRequest {
            authorization: check.authorization.as_ref().map(|secret| secret.0.clone()),
            ca_pem: check.ca_pem.clone(),
            headers: headers
                .map(|(name, value)| (name.clone(), value.0.clone()))
                .collect(),
            reject_warnings: check.rejects_warnings,
            ..api::ExternalCheckRequest::default()
        };
        match &check.kind {
            CheckKind::Webhook => spec.webhook = Some(check.url.clone()),
            CheckKind::Prometheus { query, min, max } => {
                spec.prometheus = Some(check.url.clone());
                spec.query = Some(query.clone());
                spec.min = *min;
                spec.max = *max;
            }
        }
        Some(spec)
    }

    fn edit(_: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        id.check_name("bad-policy")?;
        let check =
            external_check::validate(spec).map_err(|error| bad_policy(error.to_string()))?;
        Ok(Edit::Check(id.fleet, id.name, Box::new(check)))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        let ViewContext { state, id, .. } = context;
        let check = state.fleet_judge(&id.fleet).checks.get(&id.name)?;
        Some(to_api_check(&id.name, check))
    }

    fn complete(state: &ClusterState, id: &ResourceId, spec: &mut Self::Spec, retains: bool) {
        if retains && let Some(stored) = state.fleet_judge(&id.fleet).checks.get(&id.name) {
            retain_hidden(spec, stored);
        }
    }
}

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
    responses((status = 200, body = api::ExternalCheck)),
)]
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<ExternalCheckKind>(&body).await
}

/// Remove an external check
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/policy/checks/{name}",
    operation_id = "remove_external_check",
    params(common::Fleet, ("name" = String, Path, example = "payments"), common::Update, common::ConfirmRemoval),
    responses((status = 204, description = "The check is removed, or did not exist")),
)]
pub async fn remove(write: KindWrite) -> Result<Response, ApiError> {
    write.remove::<ExternalCheckKind>().await
}

/// Get an external check, without its secrets
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/policy/checks/{name}",
    operation_id = "get_external_check",
    params(common::Fleet, ("name" = String, Path, example = "payments"), common::Read),
    responses((status = 200, body = api::ExternalCheck)),
)]
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<ExternalCheckKind>().await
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
