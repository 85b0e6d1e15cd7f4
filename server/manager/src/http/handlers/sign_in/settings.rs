//! Handlers for the group-wide settings of tokens. Their one value is fixed.

use axum::{body::Bytes, http::StatusCode, response::Response};
use krakend_api as api;
use krakend_domain::{AccessSettings, ClusterState, Edit, ResourceKey};

use crate::http::{
    kind::{Kind, KindRead, KindWrite, ResourceId, ViewContext},
    openapi::common,
    problem::ApiError,
};

pub struct AccessSettingsKind;

impl Kind for AccessSettingsKind {
    type Spec = api::AccessSettings;
    type View = api::AccessSettings;

    const PLACE: &'static [&'static str] = &[];

    fn key(_: ResourceId) -> ResourceKey {
        ResourceKey::AccessSettings
    }

    fn stored(_: &ClusterState, _: &ResourceId) -> Option<Self::Spec> {
        Some(api::AccessSettings {
            isolate_fleet_tokens: true,
        })
    }

    fn edit(_: &ClusterState, _: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        validate(spec)?;
        Ok(Edit::AccessSettings(AccessSettings {
            isolates_fleet_tokens: true,
        }))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        Self::stored(&context.state, &context.id)
    }
}

pub fn validate(settings: api::AccessSettings) -> Result<(), ApiError> {
    if settings.isolate_fleet_tokens {
        return Ok(());
    }
    let detail = "`isolate_fleet_tokens` cannot be false: to let a token read all fleets, give it the grant viewer for all";
    Err(ApiError::new(
        StatusCode::UNPROCESSABLE_ENTITY,
        "bad-sign-in",
        detail,
    ))
}

/// Get the group-wide settings for tokens
#[utoipa::path(
    get,
    path = "/v1/access-settings",
    operation_id = "get_access_settings",
    params(common::Read),
    responses((status = 200, body = api::AccessSettings)),
)]
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<AccessSettingsKind>().await
}

/// Replace the group-wide settings for tokens
///
/// Only managers of 0.4.0 follow them.
#[utoipa::path(
    put,
    path = "/v1/access-settings",
    operation_id = "set_access_settings",
    params(common::Update),
    request_body(content = api::AccessSettings),
    responses((status = 200, body = api::AccessSettings)),
)]
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<AccessSettingsKind>(&body).await
}
