//! Handlers that enforce a fleet's policy.

use axum::{body::Bytes, response::Response};
use krakend_api as api;
use krakend_domain::{ClusterState, Edit, PolicyEnforcement, ResourceKey};

use crate::http::{
    kind::{FLEET, Kind, KindRead, KindWrite, ResourceId, ViewContext},
    openapi::common,
    problem::ApiError,
};

pub struct EnforcementKind;

impl Kind for EnforcementKind {
    type Spec = api::Enforcement;
    type View = api::Enforcement;

    const PLACE: &'static [&'static str] = &["fleets", FLEET, "enforcement"];

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::Enforcement(id.fleet)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        let enforcement = state.enforcement(&id.fleet)?;
        Some(api::Enforcement {
            second_person: enforcement.needs_second_person,
            allow_trials: enforcement.allows_trials,
        })
    }

    fn edit(_: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        let enforcement = PolicyEnforcement {
            needs_second_person: spec.second_person,
            allows_trials: spec.allow_trials,
        };
        Ok(Edit::Enforcement(id.fleet, enforcement))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        Self::stored(&context.state, &context.id)
    }
}

/// Get how a fleet's policy is enforced
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/policy/enforcement",
    operation_id = "get_enforcement",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::Enforcement)),
)]
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<EnforcementKind>().await
}

/// Enforce a fleet's policy
///
/// A request that would weaken the policy then gets 403 `policy-enforced`, unless an admin gives a reason in `override`. Aborting,
/// and rolling back to the previous version, always work at once.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy/enforcement",
    operation_id = "set_enforcement",
    params(common::Fleet, common::Update),
    request_body(content = api::Enforcement),
    responses((status = 200, body = api::Enforcement)),
)]
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<EnforcementKind>(&body).await
}

/// Stop enforcing a fleet's policy
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/policy/enforcement",
    operation_id = "remove_enforcement",
    params(common::Fleet, common::Update),
    responses((status = 204, description = "The policy is not enforced")),
)]
pub async fn remove(write: KindWrite) -> Result<Response, ApiError> {
    write.remove::<EnforcementKind>().await
}
