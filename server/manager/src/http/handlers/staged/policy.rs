//! Handlers for a fleet's rollout policy, and for freezing and unfreezing the fleet.

use axum::{body::Bytes, response::Response};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Edit, ResourceKey, RolloutChange, RolloutOptions, RolloutPolicy, plan_batches,
};

use super::{
    checks::to_api_check, enforcement::EnforcementKind, judge::JudgeKind, options, rollout_view,
};
use crate::http::{
    auth::caller::ApiCaller,
    handlers::{configuration::MAX_MESSAGE_CHARS, promotion::rule::PromotionRuleKind},
    kind::{FLEET, Kind, KindRead, KindWrite, ResourceId, ViewContext, WriteBack},
    openapi::common,
    problem::ApiError,
};

pub struct PolicyKind;

impl Kind for PolicyKind {
    type Spec = api::RolloutPolicy;
    type View = api::FleetPolicy;

    const PLACE: &'static [&'static str] = &["fleets", FLEET, "policy"];
    const WRITE_BACK: Option<WriteBack<Self::View>> = Some(WriteBack {
        marker: "fleet",
        fixed: &["checks", "enforcement", "freeze"],
        edits: |state, id, view| {
            let judge = view
                .judge
                .filter(|judge| *judge != api::JudgeSettings::default());
            let edits = [
                edit_if_changed::<Self>(state, &id, view.policy)?,
                edit_if_changed::<JudgeKind>(state, &id, judge)?,
                edit_if_changed::<PromotionRuleKind>(state, &id, view.promotion)?,
            ];
            Ok(edits.into_iter().flatten().collect())
        },
    });

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::Policy(id.fleet)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        state.policy(&id.fleet).map(options::to_api_policy)
    }

    fn edit(_: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        Ok(Edit::Policy(
            id.fleet,
            Box::new(options::parse_policy(spec)?),
        ))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        Some(fleet_policy(context))
    }

    fn authorize(
        caller: &mut ApiCaller,
        state: &ClusterState,
        edit: &Edit,
    ) -> Result<(), ApiError> {
        PromotionRuleKind::authorize(caller, state, edit)
    }
}

pub struct FreezeKind;

impl Kind for FreezeKind {
    type Spec = api::FreezeRequest;
    type View = api::Freeze;

    const PLACE: &'static [&'static str] = &[];
    const WRITE_BACK: Option<WriteBack<Self::View>> = Some(WriteBack {
        marker: "since",
        fixed: &[],
        edits: |state, id, view| {
            let reason = view.reason;
            Ok(vec![Self::edit(state, id, api::FreezeRequest { reason })?])
        },
    });

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::Freeze(id.fleet)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        let reason = state.freeze(&id.fleet)?.reason.clone();
        Some(api::FreezeRequest { reason })
    }

    fn edit(_: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        if spec.reason.chars().count() > MAX_MESSAGE_CHARS {
            let text = format!("the reason is longer than {MAX_MESSAGE_CHARS} characters");
            return Err(ApiError::bad_request("message-too-long", text));
        }
        Ok(Edit::Freeze(id.fleet, spec.reason.trim().into()))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        let ViewContext { state, id, .. } = context;
        state.freeze(&id.fleet).map(rollout_view::freeze)
    }
}

/// The edit that gives a resource this spec, unless it has that.
fn edit_if_changed<K: Kind<Spec: PartialEq>>(
    state: &ClusterState,
    id: &ResourceId,
    spec: Option<K::Spec>,
) -> Result<Option<Edit>, ApiError> {
    if K::stored(state, id) == spec {
        return Ok(None);
    }
    match spec {
        Some(spec) => K::edit(state, id.clone(), spec).map(Some),
        None => Ok(Some(Edit::Remove(K::key(id.clone())))),
    }
}

fn fleet_policy(context: &ViewContext) -> api::FleetPolicy {
    let ViewContext { state, id, .. } = context;
    let fleet = &id.fleet;
    let checks = state.fleet_judge(fleet).checks.iter();
    let mut default_policy = None;
    if state.has_default_policy(fleet) {
        default_policy = Some(options::to_api_policy(&RolloutPolicy::fleet_default()));
    }
    let plan = state.current_policy(fleet).map(|_| {
        plan_batches(
            state,
            fleet,
            RolloutChange::Version,
            &RolloutOptions::default(),
            &[],
        )
    });
    api::FleetPolicy {
        fleet: fleet.to_string(),
        policy: PolicyKind::stored(state, id),
        default_policy,
        judge: JudgeKind::view(context),
        checks: checks.map(|(name, it)| to_api_check(name, it)).collect(),
        enforcement: EnforcementKind::view(context),
        promotion: PromotionRuleKind::view(context),
        freeze: FreezeKind::view(context),
        preview: plan.map(|plan| api::RolloutPreview {
            rules: options::to_api_rules(&plan.rules),
            batches: plan
                .batches
                .iter()
                .map(|it| it.members.len() as u32)
                .collect(),
            duration_s: plan.duration_ms() / 1_000,
        }),
    }
}

/// Get a fleet's rollout policy, and the plan that a rollout would follow
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/policy",
    operation_id = "show_policy",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::FleetPolicy)),
)]
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<PolicyKind>().await
}

/// Replace a fleet's rollout policy
///
/// `{"canary": "0", "batches": "rest", "verify_s": 0}` sends versions to all nodes at once. A rollout in progress keeps its rules.
/// In the form that the GET returns, the body replaces `policy`, `judge` and `promotion` together.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy",
    operation_id = "set_policy",
    params(common::Fleet, common::Update),
    request_body(content = api::RolloutPolicy),
    responses((status = 200, body = api::FleetPolicy)),
)]
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<PolicyKind>(&body).await
}

/// Remove a fleet's rollout policy
///
/// The default policy then applies: one canary for one minute. Below feature level 15, versions go to all nodes at once.
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/policy",
    operation_id = "remove_policy",
    params(common::Fleet, common::Update),
    responses((status = 204, description = "The fleet has no policy of its own")),
)]
pub async fn remove(write: KindWrite) -> Result<Response, ApiError> {
    write.remove::<PolicyKind>().await
}

/// Freeze a fleet
///
/// Publications, restarts and gateway changes are rejected with 409 `frozen`, unless they come from a browser session or set
/// `attended` or `now`. Rollbacks are always allowed, and a rollout in progress continues.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/freeze",
    operation_id = "freeze_fleet",
    params(common::Fleet, common::Update),
    request_body(content = api::FreezeRequest),
    responses((status = 200, body = api::Freeze)),
)]
pub async fn freeze(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<FreezeKind>(&body).await
}

/// Unfreeze a fleet
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/freeze",
    operation_id = "unfreeze_fleet",
    params(common::Fleet, common::Update),
    responses((status = 204, description = "The fleet is not frozen")),
)]
pub async fn unfreeze(write: KindWrite) -> Result<Response, ApiError> {
    write.remove::<FreezeKind>().await
}

/// Get a fleet's freeze
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/freeze",
    operation_id = "get_freeze",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::Freeze)),
)]
pub async fn show_freeze(read: KindRead) -> Result<Response, ApiError> {
    read.show::<FreezeKind>().await
}
