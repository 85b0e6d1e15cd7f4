use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_domain::{Command, CommandOutput, LicenseRecord, WatchTopic};
use krakend_raft::ProposeError;
use serde::Deserialize;
use utoipa::ToSchema;

use super::{
    Api,
    access::{Admin, Viewer},
    deadline::deadline,
    openapi::common,
    present,
    problem::Failure,
    read::{Read, answer, view},
    write,
};
use crate::{
    clock,
    licensing::{self, Refusal},
};

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Install {
    /// The licence as it was issued: a compact JWS
    token: String,
}

/// The licence and the seats
#[utoipa::path(
    get,
    path = "/v1/license",
    operation_id = "get_license",
    params(common::Read),
    responses((status = 200, body = krakend_api::License)),
    security(("bearer" = ["viewer"])),
)]
pub async fn show(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    read: Read,
) -> Result<Response, Failure> {
    let view = view(
        &api,
        &read,
        &[WatchTopic::License, WatchTopic::Nodes, WatchTopic::Clock],
    )
    .await?;
    let body = krakend_api::License {
        signed_with: licensing::signed_with(&api.licensing, &view.state),
        ..present::license(&view.state, clock::decide_ms(&view.state))
    };
    Ok(answer(&view, body))
}

/// Install a licence
// Verified by the managers before it is proposed: no replica decides by a key that only it has.
#[utoipa::path(
    put,
    path = "/v1/license",
    operation_id = "put_license",
    params(common::Write),
    request_body(content = inline(Install), description = "Compact JWS"),
    responses((status = 200, body = krakend_api::License)),
    security(("bearer" = ["admin"])),
)]
pub async fn install(
    State(api): State<Arc<Api>>,
    Admin(caller): Admin,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let install = parse(&body)?;
    let request: [&[u8]; 2] = [b"PUT license", &body];
    let judged = match licensing::judge(&api.licensing, &install.token).await {
        Ok(judged) => judged,
        Err(refusal) => {
            // A retry of what was installed is answered even when the licence has run out meanwhile.
            let first = write::first(&api, &caller, &headers, &request).await;
            return installed(&first.ok_or_else(|| not_installed(&api, &refusal))??);
        }
    };
    if let Some(to) = judged.successor {
        let until = deadline(&headers)?;
        api.group.transfer_leadership(to, until).await?;
    }
    let command = Command::InstallLicense(LicenseRecord {
        claims: judged.license.claims,
        token: install.token.trim().into(),
        installed_by: caller.name.clone(),
        installed_ms: 0,
    });
    installed(&write::propose(&api, &caller, &headers, &request, command).await?)
}

/// What installing a licence would say, without installing it
#[utoipa::path(
    post,
    path = "/v1/license/verify",
    operation_id = "post_license_verify",
    request_body(content = inline(Install), description = "Compact JWS"),
    responses((status = 200, body = krakend_api::License)),
    security(("bearer" = ["viewer"])),
)]
pub async fn check(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    body: Bytes,
) -> Result<Response, Failure> {
    let asked = parse(&body)?;
    let judged = licensing::judge(&api.licensing, &asked.token).await;
    let license = judged.map_err(|refusal| refused(&refusal))?.license;
    let state = api.group.stale().state;
    let now_ms = clock::decide_ms(&state);
    let used = state.seats_used(now_ms);
    let shown = present::license_of(Some(&license.claims), used, state.decision_time(now_ms));
    let body = krakend_api::License {
        group: license.named_group(),
        ..shown
    };
    Ok(Json(body).into_response())
}

fn parse(body: &[u8]) -> Result<Install, Failure> {
    serde_json::from_slice(body).map_err(|error| {
        Failure::bad_request(
            "malformed",
            format!("the body must be {{\"token\": JWS}}: {error}"),
        )
    })
}

/// Without a leader this manager has not asked enough others to refuse anything.
fn not_installed(api: &Api, refusal: &Refusal) -> Failure {
    match api.group.stale().leader {
        Some(_) => refused(refusal),
        None => ProposeError::NoLeader.into(),
    }
}

fn refused(refusal: &Refusal) -> Failure {
    Failure::new(
        StatusCode::UNPROCESSABLE_ENTITY,
        &refusal.kind,
        refusal.text.as_str(),
    )
}

/// As it was when it was installed, so that a retry gets the same answer.
fn installed(written: &write::Written) -> Result<Response, Failure> {
    let CommandOutput::LicenseInstalled {
        claims,
        at_ms,
        seats_used,
    } = &written.applied
    else {
        return Err(Failure::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "unexpected",
            "unexpected result of a licence installation",
        ));
    };
    let body = present::license_of(Some(claims), *seats_used, *at_ms);
    Ok(written.label(Json(body).into_response()))
}

/// Remove the licence
#[utoipa::path(
    delete,
    path = "/v1/license",
    operation_id = "delete_license",
    params(common::Write),
    responses((status = 204)),
    security(("bearer" = ["admin"])),
)]
pub async fn remove(
    State(api): State<Arc<Api>>,
    Admin(caller): Admin,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let command = Command::RemoveLicense {
        by: caller.name.clone(),
    };
    let written = write::propose(&api, &caller, &headers, &[b"DELETE license"], command).await?;
    Ok(written.no_content())
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, LicenseClaims};

    use super::*;
    use crate::tested::{Group, START};

    #[test]
    fn who_installed_a_licence_is_shown_with_it() {
        let mut group = Group::begun(GatewayKind::Embedded);
        assert_eq!(present::license(&group.state, START).installed_by, None);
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
        let shown = present::license(&group.state, START);
        assert_eq!(shown.installed_by.as_deref(), Some("lena"));
        assert_eq!(shown.installed_at, Some(clock::rfc3339(START)));
    }
}
