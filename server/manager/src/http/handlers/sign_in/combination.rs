//! Handlers for whether the rights of several sign-in rules add up.

use axum::{body::Bytes, response::Response};
use krakend_api as api;
use krakend_domain::{ClusterState, Command, IdentityCommand, ResourceKey};

use super::identity_command;
use crate::{
    http::{
        body::parse_json_object,
        openapi::common,
        problem::ApiError,
        resource::{ResourceRead, WriteRequest},
        server::workers::run_blocking,
        to_api::scoped_grant,
    },
    sign_in::{missing_grants, outranked_rules},
};

pub fn set_command(is_combined: bool) -> Command {
    identity_command(IdentityCommand::CombineRules(is_combined))
}

fn describe(state: &ClusterState) -> api::RuleCombination {
    let rules = outranked_rules(&Vec::from_iter(state.sign_in_rules()));
    let rules = rules.into_iter().map(|rule| api::OutrankedRule {
        name: rule.name,
        grant: scoped_grant(&rule.grant),
        outranked_by: rule.outranked_by,
    });
    let people = missing_grants(state)
        .into_iter()
        .map(|(name, grants)| api::PersonGain {
            name,
            gains: grants.iter().map(scoped_grant).collect(),
        });
    api::RuleCombination {
        combined: state.combines_rules(),
        rules: rules.collect(),
        people: people.collect(),
    }
}

/// Get whether the rights of sign-in rules add up, and who gains from that
///
/// They do, except in a group that had rules before feature level 14.
#[utoipa::path(
    get,
    path = "/v1/sign-in/rule-combination",
    operation_id = "get_rule_combination",
    params(common::Read),
    responses((status = 200, body = api::RuleCombination), (status = 500)),
)]
pub async fn show(read: ResourceRead) -> Result<Response, ApiError> {
    let resource = ResourceKey::RuleCombination;
    let view = read.view(&resource).await?;
    let state = view.state.clone();
    let body = run_blocking(move || describe(&state)).await?;
    Ok(read.respond(&view, &resource, body))
}

/// Set whether the rights of sign-in rules add up
///
/// People gain rights at their next sign-in, and lose them at once.
#[utoipa::path(
    put,
    path = "/v1/sign-in/rule-combination",
    operation_id = "set_rule_combination",
    params(common::Update),
    request_body(content = api::RuleCombinationRequest),
    responses((status = 204, description = "The setting is stored")),
)]
pub async fn set(write: WriteRequest, body: Bytes) -> Result<Response, ApiError> {
    let request: api::RuleCombinationRequest = parse_json_object(&body, "{\"combined\"}")?;
    let written = write
        .set(
            ResourceKey::RuleCombination,
            &body,
            set_command(request.combined),
        )
        .await?;
    Ok(written.no_content())
}
