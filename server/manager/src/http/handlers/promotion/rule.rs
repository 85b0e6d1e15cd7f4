//! Handlers for the rule that sources must have served in another fleet first.

use axum::{body::Bytes, http::StatusCode, response::Response};
use krakend_api as api;
use krakend_domain::{ClusterState, Edit, FleetName, PromotionRule, ResourceKey};

use crate::http::{
    auth::caller::ApiCaller,
    kind::{FLEET, Kind, KindRead, KindWrite, ResourceId, ViewContext},
    openapi::common,
    path::parse_fleet_name,
    problem::ApiError,
};

pub struct PromotionRuleKind;

impl Kind for PromotionRuleKind {
    type Spec = api::PromotionRule;
    type View = api::PromotionRule;

    const PLACE: &'static [&'static str] = &["fleets", FLEET, "promotion"];

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::PromotionRule(id.fleet)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        stored_rule(state, &id.fleet)
    }

    fn edit(_: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        if spec.min_served_s > MAX_SERVED_S {
            let detail = "a source cannot be required to serve for more than 30 days";
            return Err(ApiError::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "bad-policy",
                detail,
            ));
        }
        let rule = PromotionRule {
            from: parse_fleet_name(&spec.from)?,
            min_served_ms: spec.min_served_s * 1_000,
            accepts_specs: spec.accept_specs,
        };
        Ok(Edit::PromotionRule(id.fleet, rule))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        Self::stored(&context.state, &context.id)
    }

    /// The rule's refusals tell how the other fleet's sources have fared.
    fn authorize(caller: &mut ApiCaller, _: &ClusterState, edit: &Edit) -> Result<(), ApiError> {
        match edit {
            Edit::PromotionRule(_, rule) => {
                caller.with_all_grants().require_in_scope(Some(&rule.from))
            }
            _ => Ok(()),
        }
    }
}

const MAX_SERVED_S: u64 = 30 * 24 * 3_600;

pub fn stored_rule(state: &ClusterState, fleet: &FleetName) -> Option<api::PromotionRule> {
    let rule = state.promotion_rule(fleet)?;
    Some(api::PromotionRule {
        from: rule.from.to_string(),
        min_served_s: rule.min_served_ms / 1_000,
        accept_specs: rule.accepts_specs,
    })
}

/// Get the fleet in which sources must have served first
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/policy/promotion",
    operation_id = "get_promotion_rule",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::PromotionRule)),
)]
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<PromotionRuleKind>().await
}

/// Admit only sources that have served in another fleet
///
/// Any other publication gets 409 `unproven-source`. Going back, `now` and `override` are exempt.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy/promotion",
    operation_id = "set_promotion_rule",
    params(common::Fleet, common::Update),
    request_body(content = api::PromotionRule),
    responses((status = 200, body = api::PromotionRule)),
)]
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<PromotionRuleKind>(&body).await
}

/// Admit sources that have not served in another fleet
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/policy/promotion",
    operation_id = "remove_promotion_rule",
    params(common::Fleet, common::Update),
    responses((status = 204, description = "The fleet has no such rule")),
)]
pub async fn remove(write: KindWrite) -> Result<Response, ApiError> {
    write.remove::<PromotionRuleKind>().await
}
