//! Handlers for the rule that sources must have served in another fleet first.

use axum::{body::Bytes, http::StatusCode, response::Response};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Command, FleetName, PromotionCommand, PromotionRule, ResourceKey,
};

use crate::http::{
    body::parse_json_object,
    openapi::common,
    path::{FleetPath, parse_fleet_name},
    problem::ApiError,
    resource::{ResourceRead, WriteRequest},
};

const MAX_SERVED_S: u64 = 30 * 24 * 3_600;

pub fn stored_rule(state: &ClusterState, fleet: &FleetName) -> Option<api::PromotionRule> {
    let rule = state.promotion_rule(fleet)?;
    Some(api::PromotionRule {
        from: rule.from.to_string(),
        min_served_s: rule.min_served_ms / 1_000,
        accept_specs: rule.accepts_specs,
    })
}

pub fn parse(rule: &api::PromotionRule) -> Result<PromotionRule, ApiError> {
    if rule.min_served_s > MAX_SERVED_S {
        let detail = "a source cannot be required to serve for more than 30 days";
        return Err(ApiError::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "bad-policy",
            detail,
        ));
    }
    Ok(PromotionRule {
        from: parse_fleet_name(&rule.from)?,
        min_served_ms: rule.min_served_s * 1_000,
        accepts_specs: rule.accept_specs,
    })
}

pub fn set_command(fleet: &FleetName, rule: Option<PromotionRule>, by: &str) -> Command {
    let by = by.into();
    PromotionCommand::SetRule { rule, by }.in_fleet(fleet)
}

/// Get the fleet in which sources must have served first
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/policy/promotion",
    operation_id = "get_promotion_rule",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::PromotionRule)),
)]
pub async fn show(FleetPath(fleet): FleetPath, read: ResourceRead) -> Result<Response, ApiError> {
    read.show(ResourceKey::PromotionRule(fleet.clone()), |state| {
        stored_rule(state, &fleet)
    })
    .await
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
    responses((status = 204, description = "The rule is stored")),
)]
pub async fn set(
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let shape = "{\"from\": fleet, \"min_served_s\"?, \"accept_specs\"?}";
    let rule = parse(&parse_json_object(&body, shape)?)?;
    // The rule's refusals tell how that fleet's sources have fared.
    write
        .caller
        .with_all_grants()
        .require_in_scope(Some(&rule.from))?;
    let command = set_command(&fleet, Some(rule), &write.caller.name);
    let written = write
        .set(ResourceKey::PromotionRule(fleet), &body, command)
        .await?;
    Ok(written.no_content())
}

/// Admit sources that have not served in another fleet
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/policy/promotion",
    operation_id = "remove_promotion_rule",
    params(common::Fleet, common::Update),
    responses((status = 204, description = "The fleet has no such rule")),
)]
pub async fn remove(
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    let command = set_command(&fleet, None, &write.caller.name);
    write
        .remove(ResourceKey::PromotionRule(fleet), command)
        .await
}
