//! Handlers that show, verify, install and remove the licence.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use krakend_domain::{Command, CommandOutput, LicenseRecord, ResourceKey};
use krakend_raft::ProposeError;
use serde::Deserialize;
use utoipa::ToSchema;

use crate::{
    clock,
    http::{
        ApiContext,
        middleware::deadline::request_deadline,
        openapi::common,
        problem::ApiError,
        resource::{ResourceRead, WriteRequest},
        to_api, write,
    },
    licensing::{self, LicenseVoteError},
};

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct InstallLicenseRequest {
    /// The licence as it was issued: a compact JWS
    token: String,
}

/// Get the licence and the seat usage
#[utoipa::path(
    get,
    path = "/v1/license",
    operation_id = "get_license",
    params(common::Read),
    responses((status = 200, body = krakend_api::License)),
)]
pub async fn show(read: ResourceRead) -> Result<Response, ApiError> {
    read.show(ResourceKey::License, |state| {
        Some(krakend_api::License {
            signed_with: licensing::signed_with(&read.api.licensing, state),
            ..to_api::license(state, clock::group_time_ms(state))
        })
    })
    .await
}

/// Install a licence
// The managers verify the licence before it is proposed, so that applying the entry never depends on a key that only some
// replicas have.
#[utoipa::path(
    put,
    path = "/v1/license",
    operation_id = "put_license",
    params(common::Update),
    request_body(content = inline(InstallLicenseRequest), description = "Compact JWS"),
    responses((status = 200, body = krakend_api::License)),
)]
pub async fn install(write: WriteRequest, body: Bytes) -> Result<Response, ApiError> {
    let WriteRequest {
        api,
        caller,
        headers,
        ..
    } = &write;
    let install = parse_body(&body)?;
    let verified = match licensing::collect_votes(&api.licensing, &install.token).await {
        Ok(verified) => verified,
        Err(error) => {
            // A retry of a successful installation gets its original response, even if the licence has since expired.
            let replayed =
                write::previous_result(api, caller, headers, &[b"PUT license", &body]).await;
            return installed_response(&replayed.ok_or_else(|| install_error(api, &error))??);
        }
    };
    if let Some(to) = verified.successor {
        let deadline = request_deadline(headers)?;
        api.group.transfer_leadership(to, deadline).await?;
    }
    let command = Command::InstallLicense(LicenseRecord {
        claims: verified.license.claims,
        token: install.token.trim().into(),
        installed_by: write.author(),
        installed_ms: 0,
    });
    installed_response(
        &write
            .update("PUT", ResourceKey::License, &body, command)
            .await?,
    )
}

/// Check whether a licence would be accepted, without installing it
#[utoipa::path(
    post,
    path = "/v1/license/verify",
    operation_id = "post_license_verify",
    request_body(content = inline(InstallLicenseRequest), description = "Compact JWS"),
    responses((status = 200, body = krakend_api::License)),
)]
pub async fn check(State(api): State<Arc<ApiContext>>, body: Bytes) -> Result<Response, ApiError> {
    let params = parse_body(&body)?;
    let verified = licensing::collect_votes(&api.licensing, &params.token).await;
    let license = verified
        .map_err(|error| invalid_license_error(&error))?
        .license;
    let state = api.group.stale().state;
    let now_ms = clock::group_time_ms(&state);
    let seats_used = state.seats_used(now_ms);
    let api_license = to_api::license_from_claims(
        Some(&license.claims),
        seats_used,
        state.decision_time(now_ms),
    );
    let body = krakend_api::License {
        group: license.named_group(),
        ..api_license
    };
    Ok(Json(body).into_response())
}

fn parse_body(body: &[u8]) -> Result<InstallLicenseRequest, ApiError> {
    serde_json::from_slice(body).map_err(|error| {
        ApiError::bad_request(
            "malformed",
            format!("the body must be {{\"token\": JWS}}: {error}"),
        )
    })
}

/// The error for a failed verification. Without a leader, this manager cannot have consulted enough others to call the licence
/// invalid, so it reports the missing leader instead.
fn install_error(api: &ApiContext, error: &LicenseVoteError) -> ApiError {
    match api.group.stale().leader {
        Some(_) => invalid_license_error(error),
        None => ProposeError::NoLeader.into(),
    }
}

fn invalid_license_error(error: &LicenseVoteError) -> ApiError {
    ApiError::new(
        StatusCode::UNPROCESSABLE_ENTITY,
        &error.kind,
        error.text.as_str(),
    )
}

/// Describes the licence as of its installation, so that a retry gets the same response.
fn installed_response(written: &write::CommittedWrite) -> Result<Response, ApiError> {
    let CommandOutput::LicenseInstalled {
        claims,
        at_ms,
        seats_used,
    } = &written.output
    else {
        return Err(ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "unexpected",
            "unexpected result of a licence installation",
        ));
    };
    let body = to_api::license_from_claims(Some(claims), *seats_used, *at_ms);
    Ok(written.with_headers(Json(body).into_response()))
}

/// Remove the licence
#[utoipa::path(
    delete,
    path = "/v1/license",
    operation_id = "delete_license",
    params(common::Update),
    responses((status = 204)),
)]
pub async fn remove(write: WriteRequest) -> Result<Response, ApiError> {
    let command = Command::RemoveLicense { by: write.author() };
    let written = write
        .update("DELETE", ResourceKey::License, &[], command)
        .await?;
    Ok(written.no_content())
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, LicenseClaims};

    use super::*;
    use crate::test_support::{START, TestGroup};

    #[test]
    fn who_installed_a_licence_is_shown_with_it() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        assert_eq!(to_api::license(&group.state, START).installed_by, None);
        let claims = LicenseClaims {
            subscriber: "Acme".into(),
            level: "business".into(),
            max_nodes: 12,
            features: Vec::new(),
            not_before_ms: 0,
            expires_ms: 4_000_000_000_000,
            grace_days: None,
        };
        group.apply(Command::InstallLicense(LicenseRecord {
            claims,
            token: String::new(),
            installed_by: "lena".into(),
            installed_ms: 0,
        }));
        let api_license = to_api::license(&group.state, START);
        assert_eq!(api_license.installed_by.as_deref(), Some("lena"));
        assert_eq!(api_license.installed_at, Some(clock::rfc3339(START)));
    }
}
