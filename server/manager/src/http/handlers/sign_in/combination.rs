//! Handlers for whether the rights of several sign-in rules add up.

use axum::{body::Bytes, response::Response};
use krakend_api as api;
use krakend_domain::{ClusterState, Edit, ResourceKey, RuleCombination};
use serde_json::{Value, json};

use crate::{
    http::{
        kind::{Kind, KindRead, KindWrite, ResourceId, ViewContext, WriteBack},
        openapi::common,
        problem::ApiError,
        to_api::scoped_grant,
    },
    sign_in::{missing_grants, outranked_rules},
};

pub struct RuleCombinationKind;

impl Kind for RuleCombinationKind {
    type Spec = api::RuleCombinationRequest;
    type View = api::RuleCombination;

    const PLACE: &'static [&'static str] = &["combine_sign_in_rules"];
    const WRITE_BACK: Option<WriteBack<Self::View>> = Some(WriteBack {
        marker: "rules",
        fixed: &[],
        edits: |state, _, view| {
            if view.combined == state.combines_rules() {
                return Ok(Vec::new());
            }
            Ok(vec![Edit::RuleCombination(view.combined)])
        },
    });
    const HAS_SLOW_VIEW: bool = true;

    fn key(_: ResourceId) -> ResourceKey {
        ResourceKey::RuleCombination
    }

    fn stored(state: &ClusterState, _: &ResourceId) -> Option<Self::Spec> {
        match state.rule_combination() {
            RuleCombination::Chosen { is_combined } => Some(api::RuleCombinationRequest {
                combined: is_combined,
            }),
            RuleCombination::Initial | RuleCombination::Upgraded => None,
        }
    }

    fn edit(_: &ClusterState, _: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        Ok(Edit::RuleCombination(spec.combined))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        Some(describe(&context.state))
    }

    fn spec_of_entry(entry: &Value) -> Value {
        json!({ "combined": entry })
    }

    fn entry_of_spec(mut spec: Value) -> Value {
        spec["combined"].take()
    }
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
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<RuleCombinationKind>().await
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
    responses((status = 200, body = api::RuleCombination)),
)]
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<RuleCombinationKind>(&body).await
}
